package workloop

import (
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
)

func TestRotation_refusedListFallsBackForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRotation([]string{"a", "b"}, nil)
		request := func(want Target, wantWait time.Duration, err, wantErr error) {
			t.Helper()
			got, wait := r.Next()
			if err := r.Record(got, 0, err); got != want || wait != wantWait || err != wantErr {
				t.Fatalf("got %q, %v, %v; want %q, %v, %v", got, wait, err, want, wantWait, wantErr)
			}
		}
		invalid := &jobs.Error{Code: jobs.CodeInvalid}
		foreign := &jobs.Error{Code: jobs.CodeInvalid, Foreign: true}
		request("a,b", nodeWait, foreign, foreign)
		request("a,b", nodeWait, invalid, nil)
		request("a", 0, nil, nil)
		request("b", 0, invalid, invalid)
		request("a", targetWait, nil, nil)
		time.Sleep(fallbackTime)
		request("a,b", nodeWait, nil, nil)
	})
}

func TestRotation_splitsLongLists(t *testing.T) {
	if got := NewRotation(make([]string, 65), []string{"own"}).Len(); got != 3 {
		t.Errorf("Len() = %d, want 3", got)
	}
}
