package store_test

import (
	"testing"
	"time"

	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// TestResultsCursorAfterRetention: the cursor after the last page covers
// everything so far, including results purged or dropped before it. So the next
// page does not report that something was missed.
func TestResultsCursorAfterRetention(t *testing.T) {
	for name, dropFirst := range map[string]bool{"dropped_before": true, "purged_before_and_dropped_after": false} {
		t.Run(name, func(t *testing.T) {
			s := open(t, store.Options{})
			batch := storetest.HashJobs(t, 5, 1)
			mustEnqueue(t, s, batch)
			mustPurge(t, s, batch[4].ID)
			want := 4
			drop := func() {
				t.Helper()
				if n := expire(t, s, time.Now().Add(time.Hour)); n != 5 {
					t.Fatalf("Expire() = %d, want 5", n)
				}
			}
			if dropFirst {
				want = 0
				drop()
			}
			got, cursor, restarted := follow(t, s, "", 3)
			if len(got) != want || restarted {
				t.Errorf("from the beginning: %d results, restarted %v, want %d", len(got), restarted, want)
			}
			if !dropFirst {
				drop()
			}
			if got, _, restarted := follow(t, s, cursor, 3); len(got) != 0 || restarted {
				t.Errorf("behind all there was: %d results, restarted %v, want none and no word", len(got), restarted)
			}
			mustEnqueue(t, s, storetest.HashJobs(t, 2, 1))
			if got, _, restarted := follow(t, s, cursor, 3); len(got) != 2 || restarted {
				t.Errorf("after two more: %d results, restarted %v, want the two", len(got), restarted)
			}
		})
	}
}
