package store_test

import (
	"database/sql"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestWriteLockHeldElsewhere_refusesWaitingWritesTogether(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir := storetest.FastDir(t)
	s := storetest.Open(t, dir, store.Options{})
	other, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "workmanager.db")+"?_txlock=immediate&_pragma=busy_timeout(30000)")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := s.JobTable.Enqueue(t.Context(), storetest.HashJobs(t, 1, 9)); err != nil {
		t.Fatal(err)
	}
	tx, err := other.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	batch := storetest.HashJobs(t, 1000, 9)
	errs := make(chan error, len(batch))
	start := time.Now()
	for _, j := range batch {
		go func() {
			_, err := s.JobTable.Enqueue(t.Context(), []jobs.Job{j})
			errs <- err
		}()
	}
	for range batch {
		if err := <-errs; jobs.CodeOf(err) != jobs.CodeBusy {
			t.Fatalf("Enqueue() = %v, want %s", err, jobs.CodeBusy)
		}
	}
	if took := time.Since(start); took > time.Minute {
		t.Errorf("the refusals took %v: each write has waited for the lock", took)
	}
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.JobTable.Enqueue(t.Context(), batch); err != nil {
		t.Fatalf("Enqueue() after the release = %v", err)
	}
	if got := len(storetest.AllJobs(t, s)); got != 1+len(batch) {
		t.Errorf("%d jobs, want %d", got, 1+len(batch))
	}
}
