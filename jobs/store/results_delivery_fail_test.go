//go:build linux

package store_test

import (
	"slices"
	"sync/atomic"
	"testing"

	lib "modernc.org/sqlite/lib"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// The disk is full after the first slice of marks. The other results are delivered again.
func TestMarkPulled_failsLate(t *testing.T) {
	dir := storetest.FastDir(t)
	var armed, full atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind == opWrite && full.Load() {
			return lib.SQLITE_FULL, 0
		}
		return 0, 0
	})
	s := storetest.Open(t, dir, store.Options{DSN: onFault, OnCommit: func([]jobs.Changed) { full.Store(armed.Load()) }})
	const slice, all = 1000, 1020
	mustEnqueue(t, s, storetest.HashJobs(t, all, 1))
	held, err := s.ResultQueue.Hold(t.Context(), "", all)
	if err != nil {
		t.Fatal(err)
	}

	armed.Store(true)
	if _, err := s.ResultQueue.MarkPulled(t.Context(), idsOf(held.Results)); jobs.CodeOf(err) != jobs.CodeDiskFull {
		t.Fatalf("MarkPulled() = %v, want %s", err, jobs.CodeDiskFull)
	}
	armed.Store(false)
	full.Store(false)
	s.ResultQueue.Release(held.N)

	again, err := consume(t.Context(), s.ResultQueue, "", all, "")
	if err != nil || !slices.Equal(again, held.Results[slice:]) {
		t.Errorf("got %d results and the error %v, want the last %d", len(again), err, all-slice)
	}
}
