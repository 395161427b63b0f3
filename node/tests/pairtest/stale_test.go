package pairtest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
)

// noticeTime is how long the nodes need to learn about a change of a disk.
const noticeTime = 1500 * time.Millisecond

func (n *virtualNode) statDisk(string) (disk.Space, error) {
	if n.disk != nil {
		return n.disk.stat(), nil
	}

	volume := disk.Space{Free: 1 << 30, Total: cmp.Or(n.diskBytes.Load(), 1<<30)}
	if n.isFull.Load() {
		volume.Free = volume.Reserve() - 1
	}
	if n.isShort.Load() {
		volume.Free = volume.Reserve()/2 - 1
	}
	return volume, nil
}

// setShort puts the disk within half of its reserve, or frees it.
func (n *virtualNode) setShort(isShort bool) {
	if n.isShort.Swap(isShort) != isShort {
		n.p.logf("the disk of %s is short: %v", n, isShort)
		n.p.sleep(noticeTime)
	}
}

func isStaleError(err error) bool {
	return jobs.CodeOf(err) == jobs.CodeUnavailable && strings.Contains(err.Error(), "leases no jobs")
}

func (n *virtualNode) mustUnlessStale(err error) {
	if !isStaleError(err) {
		n.p.must(err)
	}
}

// makeStale fills the disk of n, and lets n miss a change of its peer.
func (n *virtualNode) makeStale() {
	n.setShort(true)
	n.peer.submitHashJobs(1, 1)
	n.p.sleep(noticeTime)
}

// submitHashJobs submits hash jobs whose home is n. A job of one iteration needs no worker.
func (n *virtualNode) submitHashJobs(count int, iterations uint64) (ids []jobs.ID) {
	for range count {
		n.p.blobs++
		j := jobs.Job{ID: jobs.KeyID("", "hash", fmt.Sprint(n.p.blobs)), V1: blobSum(n.p.newBlob(smallBlob)), Iterations: iterations}
		if iterations == 1 {
			j.Rank, j.Result = jobs.Completed, j.V1
		}
		_, err := single(n.queue.Enqueue(n.p.ctx, []jobs.Job{j}, jobs.AckDefault))
		n.p.must(err)
		ids = append(ids, j.ID)
	}
	return ids
}

func hashWorker(name string) jobs.Worker { return jobs.Worker{Name: name, Instance: name, Cores: 1} }

func (n *virtualNode) leaseHashJob(worker string) ([]jobs.Lease, error) {
	return n.queue.Lease(n.p.ctx, hashWorker(worker), jobs.Capacity{Jobs: 1, Iterations: 1 << 20})
}

func (n *virtualNode) task(id jobs.ID) jobs.Task {
	t, _, err := n.store.TaskTable.Task(n.p.ctx, id)
	n.p.must(err)
	return t
}

// Guarantee: full-disks.
func TestPrograms_stale(t *testing.T) {
	t.Parallel()
	runScenarios(t, staleScenarios)
}

var staleScenarios = []scenario{
	{name: "a stale node blocks no limit, and tells why it leases nothing", run: func(p *virtualPair) {
		for _, n := range p.nodes() {
			kind, ids := n.limitedKind(1, jobs.Rate{}, 3)
			first := n.leaseAll(kind, time.Hour, 1)[0]
			p.settle()
			polled := make(chan error, 1)
			p.pending.Go(func() {
				_, err := n.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: "idle", Wait: time.Minute})
				polled <- err
			})
			n.setShort(true)
			p.must(n.peer.endLease(first))
			p.sleep(time.Second)
			p.require(len(polled) == 1 && isStaleError(<-polled), "the long poll at %s did not end with the reason", n)
			second := n.peer.leaseAll(kind, time.Hour, 1)[0]
			n.peer.leaseAll(kind, time.Hour, 0)
			_, err := n.tasks.Dispatcher.Renew(p.ctx, second.Ticket, time.Hour, -1)
			p.must(err)

			st, err := n.status.Status(p.ctx)
			p.require(strings.Contains(st.Peer.NotInStep, "disk is full"), "status says %q, %v", st.Peer.NotInStep, err)
			for _, id := range ids {
				e, err := n.status.Explain(p.ctx, id)
				p.require(strings.Contains(fmt.Sprint(e.Reasons), "leases no jobs"), "the explanation is %+v, %v", e, err)
			}
		}
	}},

	{name: "an output that has not arrived blocks no limit", run: func(p *virtualPair) {
		kind, _ := p.x.limitedKind(1, jobs.Rate{}, 2)
		l := p.x.leaseAll(kind, time.Hour, 1)[0]
		p.sleep(time.Second) // the peer sees the lease
		p.x.blockRequests(blobRoute)
		_, err := p.x.sendOutput(&programJob{output: p.newBlob(largeBlob)}, l.Ticket)
		p.must(err)
		p.x.leaseAll(kind, time.Hour, 1)
		p.x.leaseAll(kind, time.Hour, 0)
		p.x.unblock()
		p.await("the output arrives", func() bool { return !p.y.store.Parking().Any() })
		_, err = p.x.tasks.Blobs.DropOutputs(p.ctx, []jobs.ID{l.Job.ID}) // checkFiles does not know the job
		p.must(err)
		p.sleep(time.Second)
	}},

	{name: "when the peer dies, a stale node gives leases a full period and then drains the queue", run: func(p *virtualPair) {
		const ttl = 10 * time.Second
		kind, _ := p.x.limitedKind(1, jobs.Rate{}, 1)
		l := p.x.leaseAll(kind, ttl, 1)[0]
		p.settle()
		p.y.setShort(true)
		for range 5 {
			_, err := p.x.tasks.Dispatcher.Renew(p.ctx, l.Ticket, ttl, -1)
			p.must(err)
			p.sleep(ttl / 2)
		}
		p.x.crash()
		p.sleep(ttl - time.Second)
		p.y.leaseAll(kind, ttl, 0)
		p.sleep(5 * time.Second)
		p.y.leaseAll(kind, ttl, 1)
		p.x.start()
	}},

	{name: "a node whose peer is short of disk too leases as usual", run: func(p *virtualPair) {
		kind, _ := p.x.limitedKind(0, jobs.Rate{}, 1)
		p.y.makeStale()
		p.x.setShort(true)
		p.y.leaseAll(kind, time.Hour, 1)
	}},

	{name: "the peer takes the hash jobs of a stale node, except those that are running", run: func(p *virtualPair) {
		p.y.submitHashJobs(3, 1000)
		running, err := p.y.leaseHashJob("alive")
		p.must(err)
		_, err = p.y.leaseHashJob("dead")
		p.must(err)
		p.y.makeStale()
		_, err = p.y.leaseHashJob("new")
		p.require(isStaleError(err), "a lease at the stale node returned %v", err)
		var moved []jobs.Lease
		for i := range 12 {
			verdicts, err := p.y.queue.Report(p.ctx, hashWorker("alive"), []jobs.Report{{LeaseRef: running[0].LeaseRef, Kind: jobs.ReportProgress}})
			p.require(err == nil && verdicts[0] == jobs.Kept, "a renewal returned %v, %v", verdicts, err)
			if len(moved) < 2 || i == 11 {
				leases, err := p.x.queue.Lease(p.ctx, jobs.Worker{Name: "local", Cores: 4}, jobs.Capacity{Jobs: 3, Iterations: 1 << 20})
				p.must(err)
				moved = append(moved, leases...)
			}
			p.sleep(time.Second)
		}
		isRunning := func(l jobs.Lease) bool { return l.ID == running[0].ID }
		p.require(len(moved) == 2 && !slices.ContainsFunc(moved, isRunning), "the peer leased %d jobs, want the waiting one and the dead worker's", len(moved))
		p.require(p.y.queue.Stats(time.Now()).LeasesLost == 0, "the stale node expired a lease")
	}},
}

// TestPrograms_seededDisks is the part of TestPrograms_seeded that combines full disks with limits.
//
// Guarantee: full-disks.
func TestPrograms_seededDisks(t *testing.T) {
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) { (&randomWalk{virtualPair: p}).limitsOnFullDisks() }); err != nil {
				t.Error(err)
			}
		})
	}
}

// diskFault sometimes takes a step with a full disk, and reports whether it did.
func (w *randomWalk) diskFault(n *virtualNode) bool {
	switch w.rng.IntN(16) {
	case 0:
		w.limitsOnFullDisks()
	case 1, 2:
		n.setShort(!n.isShort.Load())
	default:
		return false
	}
	return true
}

// diskWalk takes random steps on the jobs of a limited kind, while disks fill up and are freed.
type diskWalk struct {
	*randomWalk
	limit jobs.KindLimit
	ids   []jobs.ID

	held      []heldLease
	starts    []time.Time
	ended     map[jobs.ID]bool
	missed    map[*virtualNode][]jobs.ID // the jobs that the peer has changed last since the node's disk filled up
	wereApart bool                       // both disks were full, so each node decided alone
}

type heldLease struct {
	jobs.TaskLease
	until time.Time
}

// limitsOnFullDisks runs a diskWalk until its jobs have ended. One disk may still be full afterwards.
func (w *randomWalk) limitsOnFullDisks() {
	w.settle()
	d := diskWalk{randomWalk: w, ended: map[jobs.ID]bool{}, missed: map[*virtualNode][]jobs.ID{}}
	rate := jobs.Rate{Count: 2, Per: 3 * time.Second}
	d.limit = pick(w.rng, jobs.KindLimit{Concurrency: 1}, jobs.KindLimit{Concurrency: 2, Rate: rate}, jobs.KindLimit{Rate: rate})
	d.limit.Kind, d.ids = pick(w.rng, w.nodes()...).limitedKind(d.limit.Concurrency, d.limit.Rate, 10)
	for range 2 { // every slot is taken when the disk fills up
		d.leaseAt(pick(w.rng, w.nodes()...), time.Hour)
	}
	d.toggleDisk(pick(w.rng, w.nodes()...))
	for range 30 {
		d.step(pick(w.rng, w.nodes()...))
		synctest.Wait()
	}
	d.drain()
}

// isStale reports whether n must know that its copy is stale.
func (d *diskWalk) isStale(n *virtualNode) bool {
	return len(d.missed[n]) > 0 && !n.peer.isShort.Load()
}

// changedAt records that n has changed a job. That may replace the change which n has missed, and the merge
// may discard a change to a job that has ended at the peer.
func (d *diskWalk) changedAt(n *virtualNode, id jobs.ID) {
	d.missed[n] = slices.DeleteFunc(d.missed[n], func(other jobs.ID) bool { return other == id })
	if !n.peer.isShort.Load() || n.peer.task(id).Phase == jobs.Over {
		return
	}
	d.missed[n.peer] = append(d.missed[n.peer], id)
	if len(d.missed[n.peer]) == 1 {
		d.sleep(100 * time.Millisecond)
	}
}

func (d *diskWalk) toggleDisk(n *virtualNode) {
	d.missed[n] = nil
	n.setShort(!n.isShort.Load())
	d.wereApart = d.wereApart || n.isShort.Load() && n.peer.isShort.Load()
}

func (d *diskWalk) step(n *virtualNode) {
	switch step := d.rng.IntN(24); {
	case step < 1:
		d.toggleDisk(n)
	case step < 2:
		n.restart()
		d.sleep(2 * noticeTime)
	case step < 4:
		d.wait(n)
	case step < 6:
		d.call(n)
	case step < 8:
		d.cancelAt(n, pick(d.rng, d.ids...))
	case step < 16 || len(d.held) == 0:
		d.leaseAt(n, pick(d.rng, leaseTTL, time.Hour))
	case step < 19:
		d.renewAt(n, &d.held[d.rng.IntN(len(d.held))])
	default:
		d.endAt(n, pick(d.rng, d.held...).TaskLease)
	}
}

// wait lets the short leases run out, and checks that a stale node expires none.
func (d *diskWalk) wait(n *virtualNode) {
	leased := slices.DeleteFunc(slices.Clone(d.ids), func(id jobs.ID) bool { return n.task(id).Phase != jobs.Leased })
	d.sleep(2 * leaseTTL)
	for _, id := range leased {
		d.require(!d.isStale(n) || n.task(id).Phase == jobs.Leased, "%s is stale, and expired the lease of %s", n, id)
	}
}

// leaseAt asks for a lease by a random route, and checks the lease that it gets.
func (d *diskWalk) leaseAt(n *virtualNode, ttl time.Duration) {
	var l jobs.TaskLease
	now := time.Now()
	if d.rng.IntN(3) == 0 {
		d.blobs++
		out, err := n.tasks.Dispatcher.LeaseJob(d.ctx, pick(d.rng, d.ids...), fmt.Sprint("run", d.blobs), ttl)
		n.mustUnlessStale(err)
		l.Job, l.Ticket = out.Job, out.Ticket
	} else {
		got, err := n.tasks.Dispatcher.Lease(d.ctx, jobs.LeaseQuery{Kind: d.limit.Kind, TTL: ttl})
		n.mustUnlessStale(err)
		if got != nil {
			l = *got
		}
	}
	if l.Ticket == "" {
		return
	}
	d.logf("lease %s at %s for %s", l.Job.ID, n, ttl)
	d.require(!d.isStale(n), "%s is stale, and granted a lease", n)
	d.held, d.starts = append(d.held, heldLease{l, now.Add(ttl)}), append(d.starts, now)
	if !d.wereApart {
		d.require(!d.ended[l.Job.ID], "%s leased a job that has ended", n)
		d.checkLimit(now)
	}
	d.changedAt(n, l.Job.ID)
}

func (d *diskWalk) checkLimit(now time.Time) {
	running := 0
	for _, l := range d.held {
		if !d.ended[l.Job.ID] && l.until.After(now) {
			running++
		}
	}
	d.require(d.limit.Concurrency == 0 || running <= d.limit.Concurrency, "%d jobs run at once", running)
	if rate := d.limit.Rate; rate.Count > 0 && len(d.starts) > rate.Count {
		took := now.Sub(d.starts[len(d.starts)-1-rate.Count])
		d.require(took >= rate.Per, "%d jobs started within %s", rate.Count+1, took)
	}
}

// renewAt renews a lease that is still valid, which must succeed at a stale node too.
func (d *diskWalk) renewAt(n *virtualNode, l *heldLease) {
	if d.wereApart || d.ended[l.Job.ID] || !l.until.After(time.Now()) {
		return
	}
	_, err := n.tasks.Dispatcher.Renew(d.ctx, l.Ticket, time.Hour, -1)
	d.logf("renew %s at %s: %v", l.Job.ID, n, err)
	d.must(err)
	d.changedAt(n, l.Job.ID)
}

// endAt reports an output or, where there is no room for one, a final failure.
func (d *diskWalk) endAt(n *virtualNode, l jobs.TaskLease) {
	_, err := n.sendOutput(&programJob{output: d.newBlob(smallBlob)}, l.Ticket)
	if jobs.CodeOf(err) == jobs.CodeDiskFull {
		err = n.endLease(l)
	}
	d.logf("end %s at %s: %v", l.Job.ID, n, err)
	d.require(err == nil || jobs.CodeOf(err) == jobs.CodeLeaseEnded, "a report returned %v", err)
	d.held = slices.DeleteFunc(d.held, func(h heldLease) bool { return h.Ticket == l.Ticket })
	if err == nil {
		d.endedAt(n, l.Job.ID)
	}
}

func (d *diskWalk) cancelAt(n *virtualNode, id jobs.ID) {
	_, err := single(n.queue.Cancel(d.ctx, []jobs.ID{id}, false, jobs.AckDefault))
	d.logf("cancel %s at %s: %v", id, n, err)
	if err == nil {
		d.endedAt(n, id)
	}
}

func (d *diskWalk) endedAt(n *virtualNode, id jobs.ID) {
	if !d.ended[id] {
		d.ended[id] = true
		d.changedAt(n, id)
	}
}

// drain checks that all jobs end while one disk stays full.
func (d *diskWalk) drain() {
	n := pick(d.rng, d.nodes()...)
	if !n.peer.isShort.Load() && n.isShort.Load() {
		n = n.peer
	}
	if n.isShort.Load() {
		d.toggleDisk(n)
	}
	d.await(fmt.Sprintf("the jobs of %s end at %s", d.limit.Kind, n), func() bool {
		for len(d.held) > 0 {
			d.endAt(n, d.held[0].TaskLease)
		}
		d.leaseAt(n, time.Hour)
		return !slices.ContainsFunc(d.ids, func(id jobs.ID) bool { return n.task(id).Phase != jobs.Over })
	})
}
