package programjobs_test

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/rights/rightstest"
	peersync "workmanager/sync"
)

func TestFleet_newJobConsidersOneOfManyIdleWorkers(t *testing.T) {
	f := startFleet(t, registry.RunsHandlers)
	f.replicate(1, "app", "1", "web", "k")
	_, workers := f.queue.Shared()
	considered := &countingList{QuarantineList: workers.QuarantineList}
	workers.QuarantineList = considered
	p := f.polls()
	p.ctx = rights.WithView(rightstest.WithFleetWorker(p.ctx, "any"), "web")
	p.start(slots(2000)...)
	for id := range byte(3) {
		considered.n.Store(0)
		f.submit(id+1, "web", "k")
		f.want("worker", p.next().Task.Worker, "w0")
		p.awaitIdle(1999)
		f.want("checks of a quarantine, two per waiter", considered.n.Load(), int64(2))
		p.start(slots(1)...)
	}
}

func TestFleet_jobWaitsBrieflyForAnEarlierWorkerAtThePeer(t *testing.T) {
	f := startFleet(t, registry.RunsHandlers)
	f.replicate(1, "app", "1", "web", "k")
	_, err := f.Exchange(t.Context(), peersync.Dispatch{VacantWorkers: map[string][]string{"k,web": {"earlier"}}})
	jobstest.Check(t, err)
	p := f.polls()
	p.ctx = rights.WithView(rightstest.WithFleetWorker(p.ctx, "any"), "web")
	p.start(slots(1)...)
	j := f.submit(1, "web", "k")
	p.awaitIdle(1)
	f.want("attempts", f.view(j.ID).Task.Attempt, 0)
	f.pass(100 * time.Millisecond)
	f.want("job", p.next().Job.ID, j.ID)

	p.start(slots(1)...)
	j = f.submit(2, "web", "k")
	f.want("next job, without a wait", p.next().Job.ID, j.ID)
}
