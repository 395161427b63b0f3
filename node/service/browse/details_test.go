package browse

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
)

// submitToGroup adds a gzip job to an owner's group "acct-7".
func (f *fixture) submitToGroup(owner string, mode jobs.GroupMode, runAt time.Time) jobs.ID {
	f.submitted++
	order := jobs.TaskSpec{
		ID: jobs.ID{0, byte(f.submitted)}, Owner: owner, Retries: 1, RunAt: runAt,
		Group: jobs.Group{Key: "acct-7", Mode: mode}, Action: jobs.Action{Kind: "gzip"},
	}
	out := jobstest.Must(f.tasks.Dispatcher.Submit(rights.WithOwner(f.t.Context(), owner), []jobs.TaskSpec{order}, jobs.AckDefault))[0]
	return jobstest.Must(out.Job.ID, out.Err)
}

func (f *fixture) wantBehind(when string, ids []jobs.ID, want ...int64) {
	f.t.Helper()
	var got []int64
	for _, id := range ids {
		view := jobstest.Must(f.Queue.Job(f.alice, id, 0))
		got = append(got, jobstest.Must(f.Details(f.alice, &view)).Behind)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%s: %v jobs are behind, want %v", when, got, want)
	}
}

func TestDetails_countsHeldJobsBehindTheFirstOfAGroup(t *testing.T) {
	f := newFixture(t)
	var ids []jobs.ID
	for _, runAt := range []time.Time{{}, {}, {}, f.now.Add(time.Hour)} {
		ids = append(ids, f.submitToGroup("alice", jobs.Ordered, runAt))
		f.submitToGroup("bob", jobs.Ordered, runAt)
	}
	f.wantBehind("queued", ids, 2, 0, 0, 0)

	l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Owner: "alice", Worker: "w", TTL: time.Minute}))
	f.wantBehind("leased", ids, 2, 0, 0, 0)

	jobstest.Must(f.tasks.Dispatcher.Report(f.alice, []jobs.TaskReport{{Ticket: l.Ticket, Error: "timeout"}}))
	f.wantBehind("retrying", ids, 2, 0, 0, 0)
}

func TestDetails_countsHeldJobsBehindEachOpenParallelJob(t *testing.T) {
	f := newFixture(t)
	var ids []jobs.ID
	for _, mode := range []jobs.GroupMode{jobs.Parallel, jobs.Parallel, jobs.Ordered} {
		ids = append(ids, f.submitToGroup("alice", mode, time.Time{}))
	}
	f.wantBehind("queued", ids, 1, 1, 0)
	f.work("w", "")
	f.wantBehind("one completed", ids, 0, 1, 0)
}
