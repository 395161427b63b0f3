package pairtest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
	"workmanager/jobs/space"
)

// Guarantee: groups.
func TestPrograms_groups(t *testing.T) {
	t.Parallel()
	runScenarios(t, groupScenarios)
}

// newGroup returns a name for a new group, which is also the kind of its jobs.
func (p *virtualPair) newGroup() string {
	p.blobs++
	return fmt.Sprint("group", p.blobs)
}

// member returns the submission of a new job of a group.
func (p *virtualPair) member(group string, mode jobs.GroupMode) jobs.TaskSpec {
	p.blobs++
	id := jobs.KeyID("", group, fmt.Sprint(p.blobs))
	return jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: group}, Group: jobs.Group{Key: group, Mode: mode}}
}

// submitMembers submits a batch, whose first job gets an input of the given size.
func (n *virtualNode) submitMembers(firstInput int, batch ...jobs.TaskSpec) []jobs.Outcome {
	first := &programJob{id: batch[0].ID, kind: batch[0].Action.Kind, input: n.p.newBlob(firstInput)}
	n.p.groupInputs = append(n.p.groupInputs, first)
	input, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(first.input))
	n.p.must(err)
	defer input.Release()
	batch[0].Input = input
	out, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckDefault)
	n.p.must(err)
	for i, o := range out {
		n.p.must(o.Err)
		n.p.logf("submit %s %+v at %s: %+v", o.Job.ID, batch[i].Group, n, o.Durability)
	}
	return out
}

// leaseNext requires that a worker which waits at n gets the job within the time.
func (n *virtualNode) leaseNext(want jobs.TaskSpec, within time.Duration) jobs.TaskLease {
	l, err := n.tasks.Dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: want.Action.Kind, TTL: time.Hour, Wait: within})
	n.p.must(err)
	n.p.require(l != nil, "%s did not lease %s within %v", n, want.ID, within)
	n.p.require(l.Job.ID == want.ID, "%s leased %s, want %s", n, l.Job.ID, want.ID)
	return *l
}

// runNext requires that the jobs run at n in order, each within a second.
func (n *virtualNode) runNext(orders ...jobs.TaskSpec) {
	for _, o := range orders {
		n.p.must(n.succeed(n.leaseNext(o, time.Second)))
	}
}

// newOutput returns an output for a job of a group.
func (p *virtualPair) newOutput(o jobs.TaskSpec, size int) *programJob {
	j := &programJob{id: o.ID, kind: o.Action.Kind, output: p.newBlob(size)}
	p.groupInputs = append(p.groupInputs, j)
	return j
}

func (n *virtualNode) succeed(l jobs.TaskLease) error {
	output, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(nil))
	if err != nil {
		return err
	}
	defer output.Release()
	_, err = single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: output}}))
	return err
}

// skewClock is setClock, and waits until the node no longer mistakes the jump for a silence of its peer.
func (n *virtualNode) skewClock(offset time.Duration) {
	n.setClock(offset)
	n.p.sleep(noticeTime)
}

// orderedPair returns a new group with two ordered jobs, without submitting them.
func (p *virtualPair) orderedPair() (group string, first, second jobs.TaskSpec) {
	group = p.newGroup()
	return group, p.member(group, jobs.Ordered), p.member(group, jobs.Ordered)
}

var groupScenarios = []scenario{
	{"a job does not overtake one whose input is in transit", func(p *virtualPair) {
		for _, n := range p.nodes() {
			group, first, second := p.orderedPair()
			n.blockRequests(blobRoute)
			n.submitMembers(largeBlob, first, second)
			n.peer.leaseAll(group, time.Hour, 0)
			p.settle()
			n.peer.runNext(first, second) // sooner than a claim would expire
		}
	}, []string{mutant.RuleOrderAgreed}},

	{"a slow clock does not move a job ahead", func(p *virtualPair) {
		_, first, second := p.orderedPair()
		p.x.skewClock(time.Minute)
		p.x.submitMembers(smallBlob, first)
		p.y.submitMembers(smallBlob, second)
		p.y.runNext(first, second)
		p.x.skewClock(0)
	}, []string{mutant.RulePlaceRaised}},

	{"a group waits for no timer, wherever its workers are", func(p *virtualPair) {
		for _, at := range [][]*virtualNode{{p.x}, {p.y}, p.nodes()} {
			group := p.newGroup()
			var batch []jobs.TaskSpec
			for range 12 {
				batch = append(batch, p.member(group, jobs.Ordered))
			}
			p.x.submitMembers(smallBlob, batch...)
			start := time.Now()
			started := p.drainGroup(group, len(batch), at)
			p.require(slices.EqualFunc(started, batch, func(id jobs.ID, o jobs.TaskSpec) bool { return id == o.ID }), "the jobs ran as %v", started)
			// The network takes no time, but a refusal may cross the confirmation that ends its delay.
			p.require(time.Since(start) < 12*5*time.Millisecond, "12 jobs took %v with workers at %v", time.Since(start), at)
		}
	}, nil},

	{"a waiting worker gets a refused job when the peer has it, and other jobs meanwhile", func(p *virtualPair) {
		group, first, second := p.orderedPair()
		p.x.blockRequests(blobRoute)
		p.x.submitMembers(largeBlob, first)
		second.Group.Key = p.newGroup()
		p.x.submitMembers(smallBlob, second)
		l := p.x.leaseAll(group, time.Hour, 1)[0]
		p.require(l.Job.ID == second.ID, "leased a job that the peer lacks")
		p.pending.Go(func() {
			time.Sleep(10 * time.Millisecond)
			p.x.unblock()
		})
		p.x.leaseNext(first, 50*time.Millisecond)
	}, nil},

	{"a limit and a group apply together", func(p *virtualPair) {
		group, first, second := p.orderedPair()
		other := p.member(group, jobs.Ordered)
		other.Group.Key = p.newGroup()
		p.x.setLimit(jobs.KindLimit{Kind: group, Concurrency: 1})
		p.x.submitMembers(smallBlob, first, second)
		l := p.y.leaseAll(group, time.Hour, 1)[0]
		p.x.submitMembers(smallBlob, other)
		p.x.leaseAll(group, time.Hour, 0)
		p.must(p.y.succeed(l))
		p.x.runNext(other, second)
	}, nil},

	{"a last step waits for a member that has not arrived", func(p *virtualPair) {
		group := p.newGroup()
		member, last := p.member(group, jobs.Parallel), p.member(group, jobs.Ordered)
		p.x.blockRequests(blobRoute)
		p.x.submitMembers(largeBlob, member, last)
		p.y.leaseAll(group, time.Hour, 0)
		p.x.runNext(member) // without the peer
		p.y.runNext(last)
	}, []string{mutant.RuleOrderAgreed}},

	{"after a takeover the lease still holds the group", func(p *virtualPair) {
		group, first, second := p.orderedPair()
		p.x.submitMembers(smallBlob, first, second)
		l := p.x.leaseNext(first, 0)
		p.sleep(2 * time.Second) // for the lease and its key
		p.x.crash()
		p.sleep(10 * time.Second)
		p.y.leaseAll(group, time.Hour, 0)
		p.must(p.y.succeed(l))
		p.y.runNext(second)
		p.x.start()
	}, nil},

	{"after a partition nothing starts until both leases have ended", func(p *virtualPair) {
		group, first, second := p.orderedPair()
		third := p.member(group, jobs.Ordered)
		p.partition()
		p.x.submitMembers(smallBlob, first, third)
		p.y.submitMembers(smallBlob, second)
		atX, atY := p.x.leaseNext(first, time.Second), p.y.leaseNext(second, time.Second)
		p.settle()
		p.must(p.x.succeed(atX))
		p.x.leaseAll(group, time.Hour, 0)
		p.y.leaseAll(group, time.Hour, 0)
		p.must(p.y.succeed(atY))
		p.y.runNext(third)
	}, nil},

	{"a peer without room for an input stops no group", func(p *virtualPair) {
		_, first, second := p.orderedPair()
		p.x.blockRequests(blobRoute)
		p.x.submitMembers(largeBlob, first, second)
		room, err := p.y.store.Blobs.Room()
		p.must(err)
		for left := int(room); left > 0; left -= maxBlobBytes {
			filler, err := p.y.tasks.Blobs.Receive(space.WithPurpose(p.ctx, space.Output), bytes.NewReader(p.newBlob(min(left, maxBlobBytes))))
			p.must(err)
			defer filler.Release()
		}
		p.x.runNext(first, second)
	}, nil},

	{"a peer whose clock is a day behind delays a job by a minute", func(p *virtualPair) {
		_, first, _ := p.orderedPair()
		p.y.skewClock(-24 * time.Hour)
		first.RunAt = time.Now().Add(time.Second)
		p.x.submitMembers(smallBlob, first)
		l, err := p.x.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: first.Action.Kind, TTL: time.Hour, Wait: 25 * time.Second})
		p.require(l == nil && err == nil, "the faster clock started the job: %v", err)
		p.await("the job starts", func() bool {
			l, err = p.x.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: first.Action.Kind, TTL: time.Hour, Wait: 25 * time.Second})
			return l != nil
		})
		p.must(p.x.succeed(*l))
		p.y.skewClock(0)
	}, nil},
}

// drainGroup completes count jobs with two waiting workers at each node, and returns them in order.
func (p *virtualPair) drainGroup(kind string, count int, at []*virtualNode) (started []jobs.ID) {
	defer synctest.Wait()
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	var mu sync.Mutex // guards started
	var workers sync.WaitGroup
	for _, n := range slices.Repeat(at, 2) {
		workers.Go(func() {
			for ctx.Err() == nil {
				leases, _ := n.tasks.Dispatcher.LeaseMany(ctx, jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Wait: time.Second, Max: 5})
				for _, l := range leases {
					mu.Lock()
					started = append(started, l.Job.ID)
					if len(started) == count {
						cancel()
					}
					mu.Unlock()
					_ = n.succeed(l) // a lease that stays shows in started
				}
			}
		})
	}
	workers.Wait()
	return started
}
