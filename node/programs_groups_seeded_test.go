//go:build !race

package node

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// TestPrograms_groupsSeeded checks order and exclusion with slow inputs, skewed clocks and takeovers, and
// that a partition leaves no job lost or stuck.
//
// Guarantee: groups.
func TestPrograms_groupsSeeded(t *testing.T) {
	for seed := 1; seed <= pairSeeds(tier.Of(1, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) {
				for _, mayPartition := range []bool{false, true} {
					w := groupWalk{virtualPair: p, kind: p.newGroup(), mayPartition: mayPartition}
					for range 60 {
						w.step()
					}
					w.drain()
				}
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

// groupWalk takes random steps with groups of one kind.
type groupWalk struct {
	*virtualPair
	kind         string
	mayPartition bool // then only progress is promised

	members []*groupMember // in the order of submission
	leases  []memberLease
}

// groupMember is the clients' record of a job of a group.
type groupMember struct {
	jobs.Order
	at        *virtualNode
	isOnBoth  bool
	mayBeLate bool // a node crashed while only one had the job
	isEnded   bool // by a worker
	// startedAfter is the number of submissions before the job's latest lease.
	startedAfter int
}

type memberLease struct {
	jobs.TaskLease
	member *groupMember
}

func (w *groupWalk) step() {
	n := pick(w.rng, w.nodes()...)
	if n.stop == nil {
		n = n.peer
	}
	switch step := w.rng.IntN(24); {
	case step < 5:
		w.submit(n, w.kind+pick(w.rng, "a", "b"), pick(w.rng, smallBlob, largeBlob))
	case step < 13:
		w.lease(n)
	case step < 18:
		w.report(n)
	case step < 19:
		w.delayFirstInput(n)
	case step < 20:
		n.skewClock(time.Duration(w.rng.IntN(20)) * time.Second)
	case step < 21:
		w.crashPeerOf(n)
	case step < 22 && w.mayPartition:
		w.partition()
	case step < 23:
		w.sleep(time.Duration(w.rng.IntN(300)) * time.Millisecond)
	default:
		w.heal()
	}
}

// delayFirstInput starts a group whose first job the peer lacks, and lets both nodes lease.
func (w *groupWalk) delayFirstInput(n *virtualNode) {
	n.blockRequests(blobRoute)
	key := w.newGroup()
	w.submit(n, key, largeBlob)
	w.submit(n, key, smallBlob)
	w.lease(n)
	if n.peer.stop != nil {
		w.lease(n.peer)
	}
}

func (w *groupWalk) submit(n *virtualNode, key string, firstInput int) {
	batch := make([]jobs.Order, 1+w.rng.IntN(3))
	for i := range batch {
		batch[i] = w.member(w.kind, pick(w.rng, jobs.Ordered, jobs.Ordered, jobs.Ordered, jobs.Unique, jobs.Unique, jobs.Parallel))
		batch[i].Group.Key = key
		batch[i].Priority = w.rng.IntN(3)
	}
	for i, out := range n.submitMembers(firstInput, batch...) {
		w.members = append(w.members, &groupMember{Order: batch[i], at: n, isOnBoth: out.Durability.Both})
	}
}

func (w *groupWalk) crashPeerOf(n *virtualNode) {
	w.sleep(100 * time.Millisecond) // a lease that was not replicated would hold nothing
	for _, m := range w.members {
		m.mayBeLate = !m.isOnBoth
	}
	n.peer.crash()
}

func (w *groupWalk) heal() {
	for _, n := range w.nodes() {
		if n.stop == nil {
			n.start()
		}
	}
	w.settle()
}

func (w *groupWalk) lease(n *virtualNode) {
	leases, err := n.tasks.LeaseMany(w.ctx, jobs.LeaseQuery{Kind: w.kind, TTL: time.Hour, Max: 1 + w.rng.IntN(4), Wait: 10 * time.Millisecond})
	w.must(err)
	for _, l := range leases {
		i := slices.IndexFunc(w.members, func(m *groupMember) bool { return m.ID == l.Job.ID })
		m := w.members[i]
		w.logf("lease %s at %s", m.ID, n)
		if m.Group.IsOrdered() && !w.mayPartition {
			w.checkTurn(n, m, w.members[:i])
		}
		m.startedAfter = len(w.members)
		w.leases = append(w.leases, memberLease{l, m})
	}
}

// checkTurn checks that an ordered job runs alone, and after the jobs that were submitted before it.
func (w *groupWalk) checkTurn(n *virtualNode, m *groupMember, earlier []*groupMember) {
	for _, l := range w.leases {
		other := l.member
		w.require(other.Group.Key != m.Group.Key || !other.Group.IsOrdered(), "%s runs together with %s", m.ID, other.ID)
	}
	for _, e := range earlier {
		isKnown := e.isOnBoth || e.at == m.at && !e.mayBeLate
		if e.Group.Key == m.Group.Key && isKnown && !e.isEnded {
			w.require(n.row(&programJob{id: e.ID}).Rank == jobs.Cancelled || e.Group.Mode == jobs.Unique && !e.isOnBoth, "%s runs before %s", m.ID, e.ID)
		}
	}
}

// report completes, fails or releases a lease.
func (w *groupWalk) report(n *virtualNode) {
	if len(w.leases) == 0 {
		return
	}
	i := w.rng.IntN(len(w.leases))
	l := w.leases[i]
	r := pick(w.rng, jobs.TaskReport{}, jobs.TaskReport{}, jobs.TaskReport{Error: "no", Final: true}, jobs.TaskReport{Back: true},
		jobs.TaskReport{Back: true, RetryAfter: 200 * time.Millisecond})
	r.Ticket = l.Ticket
	var err error
	if r.Back || r.Final {
		_, err = single(n.tasks.Report(w.ctx, []jobs.TaskReport{r}))
	} else {
		err = n.succeed(l.TaskLease)
	}
	w.logf("report %s at %s, released %v: %v", l.member.ID, n, r.Back, err)
	if err != nil && jobs.CodeOf(err) != jobs.CodeLeaseEnded { // the node does not know the job or the ticket yet
		w.require(jobs.CodeOf(err) != jobs.CodeInternal, "internal error: %v", err)
		return
	}
	l.member.isEnded = l.member.isEnded || err == nil && !r.Back
	w.leases = slices.Delete(w.leases, i, i+1)
}

// drain ends all faults, runs the open jobs, and checks how each has ended.
func (w *groupWalk) drain() {
	w.heal()
	w.await("all jobs of the groups end", func() bool {
		w.lease(pick(w.rng, w.nodes()...))
		for range len(w.leases) {
			w.report(pick(w.rng, w.nodes()...))
		}
		return !slices.ContainsFunc(w.members, func(m *groupMember) bool {
			j := &programJob{id: m.ID}
			return !w.x.row(j).Ended() || !w.y.row(j).Ended()
		})
	})
	for i, m := range w.members {
		if m.Group.Mode != jobs.Unique {
			w.require(m.isEnded, "%s has ended without a worker", m.ID)
			continue
		}
		hasRunSince := slices.ContainsFunc(w.members, func(o *groupMember) bool { return o.Group == m.Group && o.startedAfter > i })
		w.require(hasRunSince || w.mayPartition, "no unique job started after the submission of %s", m.ID)
	}
}
