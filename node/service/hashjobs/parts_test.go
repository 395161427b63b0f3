package hashjobs

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node/service/commit"
	"workmanager/node/service/pull"
	peersync "workmanager/sync"
)

// These tests build each part without a Queue, and give it only what the test needs.

func openDeps(t *testing.T) *deps {
	t.Helper()
	s := jobstest.Must(store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"}))
	t.Cleanup(func() { _ = s.Close() })
	pair := peersync.New(peersync.Config{Node: "a", Now: time.Now}, s.Replica, nil)
	return &deps{
		node: "a", now: time.Now, log: slog.New(slog.DiscardHandler), store: s.Parts, pair: pair,
		commit: &commit.Committer{Store: s, Pair: pair, Now: time.Now},
	}
}

func storeJob(t *testing.T, d *deps) jobs.Job {
	t.Helper()
	j := jobstest.Fresh(t, 1000, 0)
	jobstest.Must(d.store.JobTable.Enqueue(t.Context(), []jobs.Job{j}))
	return j
}

// newSubmitter returns a submitter that computes tiny jobs while leasing is allowed.
func newSubmitter(d *deps, isLeasingAllowed bool) *submitter {
	return &submitter{
		deps: d, cache: newCache(0, false, nil), meter: new(meter), tiny: &tinyBudget{now: d.now},
		isLeasingAllowed: func(context.Context) bool { return isLeasingAllowed },
	}
}

func TestSubmitter_aloneComputesATinyJobOnlyIfLeasingIsAllowed(t *testing.T) {
	d := openDeps(t)
	for isAllowed, want := range map[bool]jobs.Rank{true: jobs.Completed, false: jobs.Open} {
		out := jobstest.Must(newSubmitter(d, isAllowed).EnqueueOne(t.Context(), jobstest.Fresh(t, 2, 0), jobs.AckLocal))
		if got := out[0].Job.Rank; got != want {
			t.Errorf("leasing allowed %t: got rank %v, want %v", isAllowed, got, want)
		}
	}
}

func TestPuller_aloneDeliversAResultOnce(t *testing.T) {
	d := openDeps(t)
	jobstest.Must(newSubmitter(d, true).EnqueueOne(t.Context(), jobstest.Fresh(t, 2, 0), jobs.AckLocal))
	p := puller{deps: d, pulls: pull.Node{Store: d.store.ResultQueue, Peer: d.pair, Now: d.now}}

	for _, want := range []int{1, 0} {
		results, _, err := p.Consume(t.Context(), 10, "")
		if err != nil || len(results) != want {
			t.Errorf("got %d results and error %v, want %d", len(results), err, want)
		}
	}
}

func TestReader_aloneShowsTheLeaseThatTheLeaserHolds(t *testing.T) {
	d := openDeps(t)
	j := storeJob(t, d)
	leases := &leaser{deps: d, table: hashlease.New(d.store.JobTable.Boot())}
	leases.table.Add(j)
	r := reader{deps: d, leases: leases}
	if jobstest.Must(r.Job(t.Context(), j.ID, 0)).Leased {
		t.Error("the job is shown as leased before the grant")
	}

	leases.table.GrantOrWant(d.now(), "w", jobs.Capacity{Jobs: 1}, leaseTTL, &hashlease.Heads{})
	if !jobstest.Must(r.Job(t.Context(), j.ID, 0)).Leased {
		t.Error("the job is not shown as leased after the grant")
	}
}

func TestCanceller_aloneStoresTheUncommittedAttempts(t *testing.T) {
	d := openDeps(t)
	j := storeJob(t, d)
	c := canceller{deps: d, attemptsOf: func([]jobs.ID) []uint32 { return []uint32{3} }}

	got := jobstest.Must(c.Cancel(t.Context(), []jobs.ID{j.ID}, false, jobs.AckLocal))[0].Job
	if got.Rank != jobs.Cancelled || got.Attempts != 3 {
		t.Errorf("got rank %v with %d attempts, want cancelled with 3", got.Rank, got.Attempts)
	}
}

func TestLoader_aloneFillsTheWindowAndNoMore(t *testing.T) {
	d := openDeps(t)
	waiting := 0
	for range 10 {
		storeJob(t, d)
	}
	l := loader{
		deps: d, mu: new(sync.Mutex), table: hashlease.New(d.store.JobTable.Boot()), window: newWindow(4, 2),
		reads: map[*pageRead]struct{}{}, wakeWorkers: func(n int) { waiting += n },
	}

	jobstest.Check(t, l.fillWindow(t.Context()))
	if waiting != 4 || !l.window.moreOnDisk {
		t.Errorf("got %d jobs and moreOnDisk %t, want 4 and true", waiting, l.window.moreOnDisk)
	}
}
