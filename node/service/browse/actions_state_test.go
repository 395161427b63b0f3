package browse

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// requestFor returns an action on all jobs in a state, which it selects by a filter or by their IDs.
func (m *groupModel) requestFor(do, state string, byID bool) api.ActionRequest {
	if !byID {
		return api.ActionRequest{Do: do, Filter: &api.JobFilter{Kind: "mail", State: state}}
	}

	m.load()
	req := api.ActionRequest{Do: do, State: state}
	for _, v := range m.all {
		req.IDs = append(req.IDs, v.ID.String())
	}
	return req
}

func TestAct_skipsJobsThatLeaveTheStateBeforeTheCommit(t *testing.T) {
	t.Parallel()
	const total, started = 15, 10
	for _, do := range []string{api.DoCancel, api.DoPurge} {
		for _, byID := range []bool{false, true} {
			for state, wantRunning := range map[string]int64{"queued": started, "": 0} {
				t.Run(fmt.Sprintf("%s %q, by ID %t", do, state, byID), func(t *testing.T) {
					m := newGroupModel(t, 0)
					m.add(total, member("", ""))
					m.beforeCommit, m.afterCommit = sync.OnceFunc(m.leaseReady), func() {}

					a, _ := m.post(m.requestFor(do, state, byID))
					if a.Changed != total-wantRunning || a.Skipped != wantRunning {
						t.Errorf("%+v, want %d of %d jobs skipped", a, wantRunning, total)
					}
					if got := jobstest.Must(m.Totals(m.alice, jobs.Filter{})).Leased; got != wantRunning {
						t.Errorf("%d jobs are still running, want %d", got, wantRunning)
					}
				})
			}
		}
	}
}

func TestAct_purgeOfFailedJobsSkipsOneThatIsRetriedBeforeTheCommit(t *testing.T) {
	t.Parallel()
	m := newGroupModel(t, 0)
	m.add(1, member("", ""))
	l := m.lease()[0]
	jobstest.Must(m.tasks.Dispatcher.Report(t.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Error: "down", Final: true}}))
	m.beforeCommit = func() { jobstest.Must(m.Queue.Retry(t.Context(), []jobs.ID{l.Job.ID}, jobs.AckDefault)) }
	m.afterCommit = func() {}

	m.post(m.requestFor(api.DoPurge, "failed", false))
	m.wantTotals(jobs.Totals{Queued: 1})
}

// A run leases its jobs before it starts them, and until then they are shown as queued.
func TestAct_cancelOfQueuedJobsIncludesThoseThatARunHasNotStarted(t *testing.T) {
	t.Parallel()
	for _, byID := range []bool{false, true} {
		m := newGroupModel(t, 0)
		own := member("", "")
		own.Worker, own.TTL = "run-laptop", time.Hour
		m.add(3, own)
		key := jobs.InvocationKey{Owner: own.Owner, Run: own.Tags.Run, ID: "i"}
		jobstest.Must(m.Heartbeat(m.alice, jobs.Invocation{InvocationKey: key, Kind: "mail", Worker: own.Worker, Total: 3}))

		if a, _ := m.post(m.requestFor(api.DoCancel, "queued", byID)); a.Changed != 3 {
			t.Errorf("by ID %t: %+v, want 3 jobs cancelled", byID, a)
		}
	}
}

func TestAct_cancelOfRunningJobsStopsAHashJob(t *testing.T) {
	t.Parallel()
	for _, byID := range []bool{false, true} {
		m := newFilterModel(t, nil)
		var loader sync.WaitGroup
		t.Cleanup(loader.Wait)
		loader.Go(func() { _ = m.Queue.Run(t.Context()) })

		id := jobs.ID{1}
		jobstest.Must(m.Queue.Enqueue(t.Context(), []jobs.Job{{ID: id, V1: jobs.Value{1}, Iterations: 9}}, jobs.AckDefault))
		if leases := jobstest.Must(m.Queue.Lease(t.Context(), jobs.Worker{Name: "w"}, jobs.Capacity{Jobs: 1, Iterations: 100, Wait: jobs.MaxWait})); len(leases) != 1 {
			t.Fatal("the worker got no hash job")
		}

		req := api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{State: "leased"}}
		if byID {
			req = api.ActionRequest{Do: api.DoCancel, State: "leased", IDs: []string{id.String()}}
		}
		if a, _ := m.post(req); a.Changed != 1 {
			t.Errorf("by ID %t: %+v, want the job cancelled", byID, a)
		}
	}
}

func TestAct_checksEachJobAgainstItsOwnState(t *testing.T) {
	t.Parallel()
	m := newGroupModel(t, 0)
	m.add(1, member("", ""))
	m.leaseReady()
	m.add(2, member("", ""))
	req := m.requestFor(api.DoCancel, "", true)
	for _, v := range m.all {
		req.States = append(req.States, string(v.State()))
	}

	start := jobs.LeaseQuery{Kind: "mail", Worker: "w", TTL: time.Hour}
	var started *jobs.TaskLease
	m.beforeCommit = sync.OnceFunc(func() { started = jobstest.Must(m.tasks.Dispatcher.Lease(t.Context(), start)) })
	m.afterCommit = func() {}
	if a, _ := m.post(req); a.Changed != 2 || a.Skipped != 1 || a.AlreadyCancelled != 0 {
		t.Errorf("%+v, want the running and the queued job cancelled, and the started one skipped", a)
	}
	m.wantTotals(jobs.Totals{Leased: 1, Cancelled: 2})

	why := fmt.Sprintf("job %s is no longer queued", started.Job.ID)
	if a, _ := m.post(req); a.Changed != 0 || a.Skipped != 3 || a.AlreadyCancelled != 2 || a.Why != why {
		t.Errorf("the same request again: %+v, want 2 jobs already cancelled, and the reason %q", a, why)
	}
}

func TestAct_refusesStatesThatDoNotMatchTheIDs(t *testing.T) {
	t.Parallel()
	m := newFilterModel(t, nil)
	ids := []string{jobs.ID{1}.String()}
	for _, req := range []api.ActionRequest{
		{IDs: ids, States: []string{"queued", "queued"}},
		{IDs: ids, States: []string{""}},
		{IDs: ids, States: []string{"running"}},
		{IDs: ids, States: []string{"queued"}, State: "queued"},
		{Filter: &api.JobFilter{Kind: "mail"}, States: []string{"queued"}},
	} {
		req.Do = api.DoCancel
		if _, isValid := m.post(req); isValid {
			t.Errorf("%+v is accepted", req)
		}
	}
}
