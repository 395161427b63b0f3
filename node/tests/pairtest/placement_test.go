package pairtest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights/rightstest"
)

// placementCase is a stream of jobs, submitted at random nodes, for four workers that start at alternating nodes.
type placementCase struct {
	name          string
	gap, duration time.Duration
	burst         int  // jobs before the stream
	isOutside     bool // the workers are not the fleet's
	isBroken      bool // the first worker fails each job at once
	badEvery      int  // if not 0, every such job fails on any worker
	retries       int
	minWorkers    int

	// Workers take turns only within a node, and the nodes race for each job. So equal shares are certain only if all
	// workers stay at one node.
	isAtOneNode bool

	maxWorkers int // how many may get jobs in the second half of the stream; at one node, they get equal shares
}

const (
	placedJobs     = 48
	placementSlots = 4
)

func TestPrograms_fleetWorkersAreFilledOneAfterAnother(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const ms = time.Millisecond
	for seed, c := range []placementCase{
		{name: "after a burst", gap: 410 * ms, duration: 1000 * ms, burst: 20, maxWorkers: 1},
		// A node's order of the workers can be 2 s old. Here no job starts or ends in the 3 s before a submission, so
		// the nodes agree on the order. In a faster stream, their race decides how soon the third worker becomes idle.
		{name: "load for two after a burst", gap: 5300 * ms, duration: 28500 * ms, burst: 16, maxWorkers: 2},
		{name: "short jobs", gap: 130 * ms, duration: 5 * ms, maxWorkers: 1},
		{name: "sparse jobs", gap: 5300 * ms, duration: 5 * ms, maxWorkers: 1},
		{name: "some bad jobs", gap: 410 * ms, duration: 1000 * ms, badEvery: 4, maxWorkers: 1},
		{name: "broken worker", gap: 410 * ms, duration: 5 * ms, isBroken: true, maxWorkers: 1},
		{name: "broken worker and retries", gap: 410 * ms, duration: 1000 * ms, isBroken: true, retries: 1, maxWorkers: 1},
		{name: "other workers take turns", gap: 410 * ms, duration: 1000 * ms, isOutside: true, isAtOneNode: true, maxWorkers: 4},
		{name: "all are kept", gap: 410 * ms, duration: 1000 * ms, minWorkers: 4, isAtOneNode: true, maxWorkers: 4},
		{name: "three are kept", gap: 410 * ms, duration: 1000 * ms, burst: 20, minWorkers: 3, isAtOneNode: true, maxWorkers: 3},
		{name: "both nodes keep the same three", gap: 410 * ms, duration: 1000 * ms, minWorkers: 3, maxWorkers: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := runVirtualPair(t, seed, func(p *virtualPair) { c.run(t, p) })
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func (c *placementCase) run(t *testing.T, p *virtualPair) {
	t.Helper()
	if c.minWorkers > 0 {
		for _, n := range p.nodes() {
			n.cfg.Fleet.MinWorkers = c.minWorkers
			n.restart()
		}
		p.settle()
	}

	submit := func(o jobs.TaskSpec) {
		_, err := single(pick(p.rng, p.nodes()...).tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{o}, jobs.AckDefault))
		p.must(err)
	}
	program := registry.Program{ID: jobs.ID{0xff}, Name: "k", Version: "1", Command: []string{"cat"}}
	registration, err := program.TaskSpec(nil)
	p.must(err)
	submit(registration)

	ctx, cancel := context.WithCancel(p.ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()
	for i := range 4 {
		workers.Go(func() { c.work(ctx, p, i) })
		p.sleep(700 * time.Millisecond)
	}
	for i := range c.burst {
		submit(jobs.TaskSpec{ID: jobs.ID{1, byte(i)}, Action: jobs.Action{Kind: "k"}})
	}
	for i := range placedJobs {
		submit(jobs.TaskSpec{ID: jobs.ID{2, byte(i)}, Action: jobs.Action{Kind: "k"}, Retries: c.retries})
		p.sleep(c.gap)
	}
	p.sleep(c.duration + time.Second)

	used, failed := map[string]int{}, 0
	var waited time.Duration
	for i := range placedJobs {
		row := p.x.row(&programJob{id: jobs.ID{2, byte(i)}})
		task, _, err := p.x.store.TaskTable.Task(p.ctx, row.ID)
		p.must(err)
		p.require(row.Ended(), "job %d is open", i)
		if row.Rank == jobs.Failed {
			failed++
		}
		if i >= placedJobs/2 {
			used[task.Tries[0].Worker]++
			waited += task.Tries[0].At.Sub(row.CreatedAt)
		}
	}
	meanWait := waited / (placedJobs / 2)
	t.Logf("jobs by worker: %v; mean wait: %v; failed: %d", used, meanWait, failed)
	p.require(len(used) <= c.maxWorkers, "%d workers got jobs, want at most %d", len(used), c.maxWorkers)
	if c.isAtOneNode {
		share := placedJobs / 2 / c.maxWorkers
		for worker, count := range used {
			p.require(count == share, "%s got %d jobs, want %d", worker, count, share)
		}
	}
	p.require(meanWait < 75*time.Millisecond, "the jobs wait too long")
	p.require(!c.isBroken || failed <= 6, "the broken worker failed more than three jobs at each node")
	p.require(c.retries == 0 || failed == 0, "a retry went to the broken worker")
}

// work leases jobs as "workmanager worker" does: for all free slots at once, and at the other node after an empty poll.
func (c *placementCase) work(ctx context.Context, p *virtualPair, index int) {
	name := fmt.Sprint("w", index)
	if c.isOutside {
		ctx = rightstest.WithWorker(ctx, name)
	} else {
		ctx = rightstest.WithFleetWorker(ctx, name)
	}
	busy := make(chan struct{}, placementSlots)
	var running sync.WaitGroup
	defer running.Wait()
	for at := index; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		busy <- struct{}{} // waits for a free slot
		<-busy
		n := p.nodes()[at%2]
		if c.isAtOneNode {
			n = p.x
		}
		query := jobs.LeaseQuery{Worker: name, TTL: time.Minute, Wait: 5 * time.Second, Max: placementSlots - len(busy)}
		leases, _ := n.tasks.Dispatcher.LeaseMany(ctx, query) // an error counts as an empty poll
		if len(leases) == 0 {
			at++
		}
		for _, l := range leases {
			busy <- struct{}{}
			running.Go(func() {
				if err := c.execute(ctx, n, &l); err != nil {
					p.logf("%s cannot report: %v", name, err)
				}
				<-busy
			})
		}
	}
}

func (c *placementCase) execute(ctx context.Context, n *virtualNode, l *jobs.TaskLease) error {
	report := jobs.TaskReport{Ticket: l.Ticket}
	switch {
	case c.isBroken && l.Task.Worker == "w0":
		report.Error = "broken worker"
	case c.badEvery > 0 && int(l.Job.ID[1])%c.badEvery == 0:
		report.Error = "bad input"
	default:
		time.Sleep(c.duration)
		output, err := n.tasks.Blobs.Receive(ctx, bytes.NewReader(nil))
		if err != nil {
			return err
		}
		defer output.Release()
		report.Output = output
	}
	_, err := single(n.tasks.Dispatcher.Report(ctx, []jobs.TaskReport{report}))
	return err
}
