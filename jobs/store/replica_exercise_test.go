package store_test

import (
	"context"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/storetest"
)

// TestExercise runs the tests that replication has for any store.
//
// Guarantee: readers.
func TestExercise(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	jobstest.Exercise(t, tier.Repeats(1, 6), newDisk)
}

func newDisk(t testing.TB) jobstest.Disk { return &disk{t, storetest.FastDir(t)} }

// disk is a directory.
type disk struct {
	t   testing.TB
	dir string
}

func (d *disk) Open(o jobstest.Options) jobstest.Store {
	d.t.Helper()
	dbtest.Init(d.t, d.dir)
	s, err := store.Open(context.Background(), d.dir, store.Options{
		Node: o.Node, Now: o.Now, OnStamp: o.OnStamp, OnCommit: o.OnCommit, DSN: "&_pragma=synchronous(OFF)",
	})
	if err != nil {
		d.t.Fatal(err)
	}
	if o.Node != "a" {
		s.LimitCache()
	}
	return exercised{s, parts{s.JobTable, s.ResultQueue, s.Replica}}
}

func (d *disk) Copy() jobstest.Disk {
	d.t.Helper()
	dir := storetest.FastDir(d.t)
	copyStore(d.t, d.dir, dir)
	return &disk{d.t, dir}
}

// exercised has the methods of several parts, and adapts the call whose types are the store's own.
type exercised struct {
	*store.Store
	parts
}

// parts is one level below Store, so that the methods that all parts share are not ambiguous.
type parts struct {
	*store.JobTable
	*store.ResultQueue
	*store.Replica
}

func (s exercised) Record(ctx context.Context, facts []jobstest.Fact) ([]jobstest.Effect, error) {
	fs := make([]store.Fact, len(facts))
	for i, f := range facts {
		fs[i] = store.Fact{ID: f.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return f.Apply(j, at) }}
	}
	got, err := s.Store.JobTable.Record(ctx, fs)
	effects := make([]jobstest.Effect, len(got))
	for i, e := range got {
		effects[i] = jobstest.Effect{Job: e.Job, LSeq: e.LSeq, Found: e.Found, Changed: e.Changed}
	}
	return effects, err
}
