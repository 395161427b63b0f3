package sync

import (
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
)

// A pull calls HasRow. Waiting for a backfill would delay each pull, and the timeouts would end sync for new writes too.
func TestHasRow_doesNotWaitForBackfill(t *testing.T) {
	for _, tc := range []struct {
		name   string
		lseq   jobs.LSeq
		took   time.Duration
		reason string
	}{
		{"backfilled", 49, 0, ""},
		{"first_of_backfill", 50, 0, reasonCatchup},
		{"last_of_backfill", 100, 0, reasonCatchup},
		{"above_backfill", 101, 0, ""},
		{"above_cursor", 121, AckTimeout, reasonTimeout},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newShelved("a", 1, time.Now)
				for n := range 120 {
					x.s.put(newJob(n, "a"))
				}
				x.up(t)
				cursor := jobs.Cursor{Boot: x.s.boot, At: 120, SeenHead: 120, BackAt: 49, BackTo: 100}
				x.ask(t, cursor)

				began := time.Now()
				done := make(chan jobs.Durability, 1)
				go func() { done <- x.HasRow(t.Context(), waitID, tc.lseq) }()
				synctest.Wait()
				x.ask(t, cursor)

				want := jobs.Durability{Both: tc.reason == "", Reason: tc.reason}
				if got := <-done; got != want || time.Since(began) != tc.took {
					t.Errorf("got %#v after %v, want %#v after %v", got, time.Since(began), want, tc.took)
				}
			})
		})
	}
}
