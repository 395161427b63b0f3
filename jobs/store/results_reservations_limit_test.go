package store

import (
	"encoding/binary"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store/dbtest"
)

// Near maxHeld a pull takes the remaining room and stops scanning, and the next pull is rejected.
// Both holds expire without a release.
func TestHold_limit(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	s, err := Open(t.Context(), dbtest.Dir(t), Options{Node: "a", Now: func() time.Time { now = now.Add(time.Microsecond); return now }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	batch := make([]jobs.Job, 500)
	for i := range batch {
		batch[i] = jobs.Job{ID: jobs.ID{1, 14: byte(i >> 8), 15: byte(i)}, V1: jobs.Value{byte(i >> 8), byte(i)}, Iterations: 1}
	}
	if _, err := s.JobTable.Enqueue(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	n := s.ResultQueue.holds.Begin(now, 0)
	for i := range uint64(maxHeld - 10) {
		id := jobs.ID{2}
		binary.BigEndian.PutUint64(id[8:], i)
		s.ResultQueue.holds.Take(n, id)
	}

	h, err := s.ResultQueue.Hold(t.Context(), "", 100)
	if err != nil || len(h.Results) != 10 {
		t.Fatalf("Hold(100) with room for 10 = %d results, %v", len(h.Results), err)
	}
	if at, _ := s.ResultQueue.holds.position(resultScope{home: "a"}); at > micros(h.Results[9].DoneAt) {
		t.Errorf("the scan reached %v, past the last held result at %v", fromMicros(at), h.Results[9].DoneAt)
	}
	if _, err := s.ResultQueue.Hold(t.Context(), "", 100); jobs.CodeOf(err) != jobs.CodeBusy {
		t.Errorf("Hold() with no room = %v, want %v", err, jobs.CodeBusy)
	}
	now = now.Add(HoldTTL + time.Second)
	if h, err := s.ResultQueue.Hold(t.Context(), "", 100); err != nil || len(h.Results) != 100 {
		t.Errorf("Hold(100) after the holds expired = %d results, %v", len(h.Results), err)
	}
}
