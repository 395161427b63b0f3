package store

import (
	"context"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestCheckpoint_runsAsSoonAsTheWALHasGrown(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	const checkpointAt = 100
	f.w.wal.checkpointAt, f.w.wal.pagesLeft = checkpointAt, 0
	for id := range byte(100) {
		jobstest.Must(f.TaskTable.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{2, id}, Action: jobs.Action{Kind: "k"}}}))
		pages, moved, err := f.w.db.walSize()
		jobstest.Check(f.t, err)
		if pages >= checkpointAt && moved < pages {
			t.Fatalf("after %d commits the WAL has %d pages, of which %d are in the database", id+1, pages, moved)
		}
	}
}

func TestWithShortTimeout_restoresTheTimeoutAfterACancellation(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := f.w.db.withShortTimeout(ctx, func() error {
		cancel()
		return nil
	})

	got := jobstest.Must(f.w.db.int(t.Context(), "PRAGMA busy_timeout"))
	if want := busyTimeout.Milliseconds(); err != nil || int64(got) != want {
		t.Errorf("got a busy timeout of %d ms and error %v, want %d ms", got, err, want)
	}
}
