package pairtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/mutant"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights/rightstest"
	"workmanager/node/internal/hooks"
	"workmanager/web/client"
)

// maxHandover is how long a node that is stopping may wait for its peer.
const maxHandover = 2 * time.Second

// TestPrograms_behind checks that a node which lacks changes of a live peer leaves the decisions to the peer.
//
// Guarantee: groups.
func TestPrograms_behind(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, behindScenarios)
}

func TestPrograms_behindVariants(t *testing.T) {
	tier.Long(t)
	runOnNewPairs(t, moreBehindScenarios)
}

// runOnNewPairs is runScenarios with a subtest and a new pair for each scenario.
func runOnNewPairs(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			for seed := 1; seed <= tier.Repeats(1, 2); seed++ {
				if err := runVirtualPair(t, seed, s.run); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// submitBacklog submits jobs that no worker asks for, without waiting for the peer. Each adds 4 KiB to the
// node's feed. Any goroutine may call it.
func (n *virtualNode) submitBacklog(count int) error {
	input, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(make([]byte, blobstore.SmallBytes)))
	if err != nil {
		return err
	}
	defer input.Release()
	batch := make([]jobs.TaskSpec, count)
	for i := range batch {
		id, err := jobs.NewID(time.Now(), rand.Reader)
		if err != nil {
			return err
		}
		batch[i] = jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: "backlog"}, Input: input}
	}
	_, err = single(n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckLocal))
	return err
}

// delayFeed submits a backlog that takes d at slowRate.
func (n *virtualNode) delayFeed(d time.Duration) {
	n.p.logf("delay the feed of %s by %v", n, d)
	n.p.must(n.submitBacklog(int(d.Seconds() * slowRate / blobstore.SmallBytes)))
}

// pollLeases runs a worker at each of the nodes until they have limit leases together, or for d.
func (p *virtualPair) pollLeases(kind string, limit int, d time.Duration, at ...*virtualNode) (leases []jobs.TaskLease) {
	ctx, cancel := context.WithTimeout(p.ctx, d)
	defer cancel()
	var mu sync.Mutex // guards leases and errs
	var errs []error
	var workers sync.WaitGroup
	for _, n := range at {
		workers.Go(func() {
			for ctx.Err() == nil {
				l, err := n.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Wait: d})
				mu.Lock()
				if l != nil {
					leases = append(leases, *l)
				}
				if err != nil && ctx.Err() == nil && !isStaleError(err) {
					errs = append(errs, err)
				}
				if len(leases) >= limit {
					cancel()
				}
				mu.Unlock()
				if err != nil {
					time.Sleep(10 * time.Millisecond)
				}
			}
		})
	}
	workers.Wait()
	p.must(errors.Join(errs...))
	p.logf("workers at %v got %d jobs of %s", at, len(leases), kind)
	return leases
}

// requireNoLease requires that a worker which waits at n for d gets no job of a kind.
func (n *virtualNode) requireNoLease(kind string, d time.Duration, why string) {
	n.p.require(len(n.p.pollLeases(kind, 1, d, n)) == 0, "%s granted a lease, although %s", n, why)
}

func (n *virtualNode) isCancelled(o jobs.TaskSpec) bool {
	return n.row(&programJob{id: o.ID}).Rank == jobs.Cancelled
}

// submitHeldUnique submits a group in which a unique job is held behind a job that is leased at n.
func (n *virtualNode) submitHeldUnique() (first jobs.TaskSpec, l jobs.TaskLease, held jobs.TaskSpec) {
	group := n.p.newGroup()
	first = n.p.member(group, jobs.Ordered)
	held = n.p.member(group, jobs.Unique)
	n.submitMembers(smallBlob, first, held)
	l = n.leaseNext(first, time.Second)
	n.p.sleep(time.Second) // replicates the lease
	return first, l, held
}

// debounced returns a unique job that starts after a delay.
func (p *virtualPair) debounced(group string, delay time.Duration) jobs.TaskSpec {
	o := p.member(group, jobs.Unique)
	o.RunAt = time.Now().Add(delay)
	return o
}

func (n *virtualNode) addProgram(name, version string) (jobs.Durability, error) {
	program := registry.Program{ID: jobs.KeyID("", name, version), Name: name, Version: version, Command: []string{"cat"}}
	_, d, err := n.tasks.Registrar.AddProgram(n.p.ctx, program, nil)
	n.p.logf("add the program %s at %s: %+v, %v", program.Kind(), n, d, err)
	return d, err
}

// hasProgram reports whether n's answer to a worker of the fleet is based on a copy that has NAME@VERSION.
// Handler programs need keys, so the tests register sandboxed ones, which the answer itself omits.
func (n *virtualNode) hasProgram(kind string) (bool, error) {
	if _, err := n.tasks.Catalog.HandlerPrograms(rightstest.WithFleetWorker(n.p.ctx, "w")); err != nil {
		return false, err
	}
	all, err := n.tasks.Catalog.Programs(n.p.ctx)
	return all.Named(kind) != nil, err
}

var behindScenarios = []scenario{
	{name: "a node that returns does not replace a unique job that has started", run: func(p *virtualPair) {
		first, l, held := p.x.submitHeldUnique()
		p.y.shutDown()
		_, err := p.x.sendOutput(p.newOutput(first, 5000), l.Ticket)
		p.must(err)
		newer := p.member(held.Group.Key, jobs.Unique)
		p.x.submitMembers(smallBlob, newer)
		p.x.delayFeed(2 * time.Second)
		running := p.x.leaseNext(held, 3*time.Second)
		p.setLink(slowRate, 2)
		p.y.start()
		p.settle()
		p.require(!p.x.isCancelled(held), "the running job was cancelled")
		p.must(p.x.succeed(running))
		p.y.runNext(newer)
	}},

	{name: "a unique job is not replaced while its lease is on its way", run: func(p *virtualPair) {
		group := p.newGroup()
		older, newer, member := p.member(group, jobs.Unique), p.member(group, jobs.Unique), p.member(group, jobs.Parallel)
		p.x.submitMembers(smallBlob, older, newer)
		p.setLink(slowRate, 0)
		p.x.delayFeed(2 * time.Second)
		l := p.x.leaseNext(older, time.Second)
		p.y.submitMembers(smallBlob, member) // holds the older job, which is still ready at y
		p.settle()
		p.require(!p.x.isCancelled(older), "the running job was cancelled")
		p.must(p.x.succeed(l))
		p.y.runNext(member, newer)
	}, mutants: []string{mutant.RuleAgreedJobKept}},

	{name: "a long catch-up leases no completed job", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.y.shutDown()
		p.x.delayFeed(14 * time.Second)
		p.x.run(j)
		p.setLink(slowRate, 2)
		p.y.start()
		p.y.requireNoLease(j.kind, 13*time.Second, "the job has completed at its peer")
	}, mutants: []string{mutant.RuleBehindAtStart}},

	{name: "a last step waits for a member whose input takes minutes", run: func(p *virtualPair) {
		group := p.newGroup()
		member, last := p.member(group, jobs.Parallel), p.member(group, jobs.Ordered)
		p.x.submitMembers(largeBlob, member, last)
		l := p.x.leaseNext(member, time.Second)
		p.x.blockRequests(blobRoute)
		p.y.replaceDisk()
		p.y.requireNoLease(group, 70*time.Second, "a member is running")
		p.settle()
		p.must(p.x.succeed(l))
		p.y.runNext(last)
	}},

	{name: "a full node does not name a program that was removed", run: func(p *virtualPair) {
		for _, version := range []string{"1", "2"} {
			_, err := p.x.addProgram("app", version)
			p.must(err)
		}
		p.y.setShort(true)
		_, _, err := p.x.tasks.Registrar.RemoveProgram(p.ctx, "app@2")
		p.must(err)
		p.sleep(noticeTime)
		isNamed, err := p.y.hasProgram("app@2")
		p.require(!isNamed, "%s answers workers from a copy that has app@2", p.y)
		p.wantCode(err, jobs.CodeUnavailable)
		p.settle()
		isNamed, err = p.y.hasProgram("app@2")
		p.require(!isNamed && err == nil, "after its catch-up, %s has app@2: %v, %v", p.y, isNamed, err)
	}, mutants: []string{mutant.RuleBehindRefuses}},

	{name: "a postponement during a catch-up is refused or holds", run: func(p *virtualPair) {
		j := p.x.submitScheduled()
		p.y.shutDown()
		p.x.delayFeed(3 * time.Second)
		p.must(p.x.reschedule(j, time.Minute, jobs.AckLocal))
		p.must(p.x.reschedule(j, 6*time.Second, jobs.AckLocal)) // of two versions, the one with more changes wins
		p.setLink(slowRate, 2)
		p.y.start()
		p.await("the job is postponed at both nodes", func() bool {
			_, err := single(p.y.tasks.Dispatcher.Reschedule(p.ctx, j.id, time.Now().Add(time.Hour), jobs.AckBoth))
			p.require(err == nil || jobs.CodeOf(err) == jobs.CodeUnavailable, "unexpected error: %v", err)
			return err == nil
		})
		p.x.requireNoLease(j.kind, 8*time.Second, "the job was postponed with ack=both")
		p.must(p.x.reschedule(j, 0, jobs.AckBoth))
	}, mutants: []string{mutant.RuleBehindRefuses}},

	{name: "a batch on a slow link is no partition", run: func(p *virtualPair) {
		const fiveMbit = 5_000_000 / 8
		p.setLink(fiveMbit, 0)
		for _, n := range p.nodes() {
			group, first, second := p.orderedPair()
			n.submitMembers(smallBlob, first, second)
			p.must(n.submitBacklog(400)) // a chunk takes 1.7 s
			p.sleep(700 * time.Millisecond)
			l := n.leaseNext(first, time.Second)
			n.peer.requireNoLease(group, 3*time.Second, "its peer has leased a job of the group")
			p.must(n.succeed(l))
			n.peer.runNext(second)
		}
	}},

	{name: "a question about order that times out is no agreement", run: func(p *virtualPair) {
		for _, n := range p.nodes() {
			group, first, _ := p.orderedPair()
			n.submitMembers(smallBlob, first)
			n.peer.blockRequests(orderRoute)
			n.peer.blockRequests("/peer/admit") // has the question in protocol 4
			n.requireNoLease(group, 3*time.Second, "its peer has not agreed")
			n.run(n.submitNew()) // a job without a group needs no agreement
			n.peer.unblock()
			n.runNext(first)
		}
	}, mutants: []string{mutant.RuleOrderAskedAgain}},

	{name: "the loss of a disk leaves a unique job or its successor", run: func(p *virtualPair) {
		group := p.newGroup()
		older, newer := p.debounced(group, 5*time.Second), p.debounced(group, 5*time.Second)
		p.x.submitMembers(smallBlob, older)
		p.x.blockRequests(blobRoute)
		p.x.submitMembers(largeBlob, newer)
		p.sleep(2 * time.Second)
		p.x.replaceDisk()
		p.settle()
		p.require(!p.y.isCancelled(older), "the job was replaced by one whose input is lost")
		p.must(p.y.succeed(p.y.leaseNext(older, 5*time.Second)))
	}, mutants: []string{mutant.RuleSuccessorOnBoth}},

	{name: "a unique job is replaced once its successor is safe, or the node is alone", run: func(p *virtualPair) {
		group := p.newGroup()
		first, second, third := p.debounced(group, time.Hour), p.debounced(group, time.Hour), p.debounced(group, time.Hour)
		p.x.submitMembers(smallBlob, first)
		p.x.submitMembers(largeBlob, second)
		p.require(p.x.isCancelled(first), "the successor was acknowledged as both, but has replaced nothing")
		p.x.crash()
		p.sleep(2 * time.Second)
		p.y.submitMembers(largeBlob, third)
		p.require(p.y.isCancelled(second), "%s is alone, but has replaced nothing", p.y)
		p.x.start()
	}},

	{name: "a shutdown hands over a lease", run: func(p *virtualPair) {
		group, first, second := p.orderedPair()
		p.x.submitMembers(smallBlob, first, second)
		p.sleep(2 * time.Second) // for the key of the lease
		p.setLink(slowRate, 2)
		p.x.delayFeed(time.Second)
		l := p.x.leaseNext(first, time.Second)
		p.x.shutDown()
		p.y.requireNoLease(group, 7*time.Second, "its peer had leased a job of the group")
		p.must(p.y.succeed(l))
		p.y.runNext(second)
		p.x.start()
	}, mutants: []string{mutant.RuleHandOver}},

	{name: "a handover outlasts a session that leaves sync", run: func(p *virtualPair) {
		group, first, second := p.orderedPair()
		p.x.submitMembers(smallBlob, first, second)
		p.sleep(2 * time.Second) // for the key of the lease
		p.setLink(slowRate, 2)
		p.x.delayFeed(time.Second)
		l := p.x.leaseNext(first, time.Second)
		p.y.blockResponses(feedRoute)
		p.pending.Go(func() {
			time.Sleep(800 * time.Millisecond) // long enough to leave sync, too short to count as dead
			p.y.unblock()
		})
		p.x.shutDown()
		p.y.requireNoLease(group, 7*time.Second, "its peer had leased a job of the group")
		p.must(p.y.succeed(l))
		p.y.runNext(second)
		p.x.start()
	}},

	{name: "a shutdown does not wait for a peer that is down", run: func(p *virtualPair) {
		p.y.crash()
		p.sleep(100 * time.Millisecond)
		p.must(p.x.submitBacklog(1))
		took := p.x.shutDown()
		p.require(took < 100*time.Millisecond, "the shutdown took %v", took)
		p.x.start()
		p.y.start()
	}},

	{name: "a shutdown ends long polls at once, and waits at most 2 s", run: func(p *virtualPair) {
		p.setLink(slowRate, 2)
		p.x.delayFeed(6 * time.Second)
		polledUntil := make(chan time.Time, 1)
		p.pending.Go(func() {
			_, _ = p.x.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: "idle", Wait: time.Minute})
			polledUntil <- time.Now()
		})
		p.sleep(10 * time.Millisecond)
		start := time.Now()
		took := p.x.shutDown()
		p.require(took <= maxHandover+hooks.ServerTimeout, "the shutdown took %v", took)
		p.require((<-polledUntil).Equal(start), "a long poll outlasted the start of the shutdown")
		p.x.start()
	}},
}

// moreBehindScenarios are variants, which only the long tier runs.
var moreBehindScenarios = []scenario{
	{name: "a node that waits for an output does not replace the job behind it", run: func(p *virtualPair) {
		first, l, held := p.x.submitHeldUnique()
		p.x.blockRequests(blobRoute)
		_, err := p.x.sendOutput(p.newOutput(first, 5000), l.Ticket)
		p.must(err)
		newer := p.member(held.Group.Key, jobs.Unique)
		p.x.submitMembers(smallBlob, newer)
		p.sleep(2 * time.Second)
		p.settle()
		p.require(!p.x.isCancelled(held), "a job that was ready at %s was cancelled", p.x)
		p.y.runNext(held, newer)
	}, mutants: []string{mutant.RuleParkedGroupKept}},

	{name: "a slow chunk does not make a node alone", run: func(p *virtualPair) {
		group, first, second := p.orderedPair()
		p.x.submitMembers(smallBlob, first, second)
		p.setLink(slowRate, 0)
		p.x.delayFeed(8 * time.Second) // longer than a claim lasts
		l := p.x.leaseNext(first, time.Second)
		p.y.requireNoLease(group, 9*time.Second, "its peer has leased a job of the group")
		p.must(p.x.succeed(l))
		p.y.runNext(second)
	}, mutants: []string{mutant.RuleRowsAreFrames}},

	{name: "a claim that times out starts no job of a group", run: func(p *virtualPair) {
		arbiter := p.x
		if !arbiter.pair.IsArbiter() {
			arbiter = p.y
		}
		group, first, _ := p.orderedPair()
		arbiter.submitMembers(smallBlob, first)
		arbiter.blockRequests(claimRoute)
		p.setLink(slowRate, 2)
		arbiter.delayFeed(3 * time.Second) // the claim times out before the arbiter's lease is replicated
		atArbiter := make(chan *jobs.TaskLease, 1)
		p.pending.Go(func() {
			time.Sleep(time.Second)
			l, _ := arbiter.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: group, TTL: time.Hour, Wait: time.Second})
			atArbiter <- l
		})
		arbiter.peer.requireNoLease(group, 3*time.Second, "the arbiter has not granted its claim")
		l := <-atArbiter
		p.require(l != nil, "the arbiter did not lease the job")
		p.must(arbiter.succeed(*l))
	}, mutants: []string{mutant.RuleClaimAskedAgain}},

	{name: "a shutdown does not turn both into local", run: func(p *virtualPair) {
		p.setLink(slowRate, 2)
		j := p.newJob()
		p.x.delayFeed(500 * time.Millisecond)
		var v jobs.View
		var err error
		var submit sync.WaitGroup
		submit.Go(func() { v, err = p.x.client.Submit(p.ctx, client.Task{Kind: j.kind, Input: client.Bytes(j.input)}) })
		p.sleep(10 * time.Millisecond)
		p.x.shutDown()
		submit.Wait()
		p.must(err)
		j.id, j.isAccepted = v.ID, true
		p.require(v.Durability.Both, "the submit was acknowledged as %+v", v.Durability)
		p.x.replaceDisk()
	}, mutants: []string{mutant.RuleHandOver}},

	{name: "a long catch-up expires no lease and denies no job", run: func(p *virtualPair) {
		j := p.x.submitNew()
		ticket := p.x.awaitLease(j)
		p.sleep(time.Second) // replicates the lease
		p.y.shutDown()
		p.x.delayFeed(17 * time.Second)
		p.setLink(slowRate, 2)
		p.y.start()
		for range 16 {
			_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, leaseTTL, -1)
			p.must(err)
			p.sleep(time.Second)
			p.require(p.y.task(j.id).Phase == jobs.Leased, "%s expired a lease that its peer has renewed", p.y)
		}
		_, err := p.y.queue.Job(p.ctx, jobs.KeyID("", "", "unknown"), 0)
		p.wantCode(err, jobs.CodeUnavailable)
		p.must(p.x.complete(j, ticket))
	}},

	{name: "a last step waits for a member whose row takes minutes", run: func(p *virtualPair) {
		group := p.newGroup()
		member, last := p.member(group, jobs.Parallel), p.member(group, jobs.Ordered)
		p.setLink(slowRate, 4)
		p.x.delayFeed(85 * time.Second)
		p.x.submitMembers(smallBlob, member)
		p.y.submitMembers(smallBlob, last)
		p.y.requireNoLease(group, 80*time.Second, "a member is open at its peer")
		p.setLink(0, 0)
		p.settle()
		p.y.runNext(member, last)
	}, mutants: []string{mutant.RuleReasonHolds}},
}
