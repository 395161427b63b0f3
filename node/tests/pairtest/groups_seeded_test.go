package pairtest

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
)

// TestPrograms_groupsSeeded checks order and exclusion with slow inputs, skewed clocks and takeovers, and
// that a partition leaves no job lost or stuck.
//
// Guarantee: groups.
func TestPrograms_groupsSeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 12)); seed++ {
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

// groupWalk takes random steps with groups of one kind, and checks the column "a healthy pair" of
// web/docs/failures.md.
type groupWalk struct {
	*virtualPair
	kind         string
	mayPartition bool

	members []*groupMember // in the order of submission
	leases  []memberLease

	isCut    bool // the network has been cut since the last heal
	isApart  bool // and a node has been alone beside a live peer, so only progress is promised
	wasApart bool

	checkedTurns    int // leases of ordered jobs that were checked
	refusedAsBehind int // requests for leases at a node that was behind
}

// groupMember is the clients' record of a job of a group.
type groupMember struct {
	jobs.TaskSpec
	output    *programJob
	at        *virtualNode
	isOnBoth  bool
	mayBeLate bool // a node stopped while only one had the job
	// mayRepeat is set if a node has decided without the latest change to the job, in a partition or after a crash.
	mayRepeat bool
	notBefore time.Time // its start time, as far as both nodes have it

	isEnded       bool // by a worker
	isEndedOnBoth bool
	endedAt       time.Time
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
		w.isCut = true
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
	batch := make([]jobs.TaskSpec, 1+w.rng.IntN(3))
	for i := range batch {
		batch[i] = w.newMember(key)
	}
	w.submitBatch(n, firstInput, batch...)
}

func (w *groupWalk) newMember(key string) jobs.TaskSpec {
	o := w.member(w.kind, pick(w.rng, jobs.Ordered, jobs.Ordered, jobs.Ordered, jobs.Unique, jobs.Unique, jobs.Parallel))
	o.Group.Key = key
	o.Priority = w.rng.IntN(3)
	return o
}

func (w *groupWalk) submitBatch(n *virtualNode, firstInput int, batch ...jobs.TaskSpec) {
	for i, out := range n.submitMembers(firstInput, batch...) {
		output := w.newOutput(batch[i], pick(w.rng, smallBlob, mediumBlob, largeBlob))
		w.members = append(w.members, &groupMember{TaskSpec: batch[i], output: output, at: n, isOnBoth: out.Durability.Both, notBefore: batch[i].RunAt})
	}
}

func (w *groupWalk) crashPeerOf(n *virtualNode) {
	w.sleep(100 * time.Millisecond) // replicates the leases, so that they are checked
	w.crash(n.peer)
}

// crash crashes n. The peer cannot know of the changes that it lacks.
func (w *groupWalk) crash(n *virtualNode) {
	if n.stop == nil {
		return
	}
	w.checkApart()
	w.excuseUnreplicated(n.peer, w.versionsAt(n))
	n.crash()
}

// shutDown stops n gracefully. That excuses nothing, unless the peer is out of sync or too slow for the handover.
func (w *groupWalk) shutDown(n *virtualNode) {
	w.checkApart()
	versions := w.versionsAt(n)
	isInSync := n.pair.Unsynced() == "" && !w.isCut
	if took := n.shutDown(); !isInSync || took >= maxHandover {
		w.excuseUnreplicated(n.peer, versions)
	}
}

// versionsAt returns the tasks that n has of the members.
func (w *groupWalk) versionsAt(n *virtualNode) map[jobs.ID]jobs.Task {
	synctest.Wait()
	ids := make([]jobs.ID, len(w.members))
	for i, m := range w.members {
		ids[i] = m.ID
	}
	tasks, err := n.store.TaskTable.Tasks(w.ctx, ids)
	w.must(err)
	return tasks
}

// excuseUnreplicated marks the members of which the survivor lacks the version that its peer had.
func (w *groupWalk) excuseUnreplicated(survivor *virtualNode, lost map[jobs.ID]jobs.Task) {
	if survivor.stop == nil { // it catches up before it decides
		return
	}
	kept := w.versionsAt(survivor)
	for _, m := range w.members {
		theirs, wasThere := lost[m.ID]
		ours, isHere := kept[m.ID]
		if wasThere && (!isHere || hasNewerChange(&theirs, &ours)) {
			w.logf("%s lacks a change to %s", survivor, m.ID)
			m.mayBeLate = m.mayBeLate || !isHere
			m.mayRepeat = true
		}
	}
}

// hasNewerChange reports whether version a of a job has a change that b lacks.
func hasNewerChange(a, b *jobs.Task) bool {
	switch {
	case a.Phase == jobs.Over || b.Phase == jobs.Over:
		return b.Phase != jobs.Over || a.Attempt > b.Attempt
	case a.Attempt != b.Attempt:
		return a.Attempt > b.Attempt
	}
	return a.Revision > b.Revision || a.Revision == b.Revision && a.By != b.By
}

// checkApart sets isApart once a cut has left a node alone beside a live peer. A node that is alone for
// another reason, such as a restart of its peer or a slow link, excuses nothing.
func (w *groupWalk) checkApart() {
	if !w.isCut || w.x.stop == nil || w.y.stop == nil {
		return
	}
	if w.isApart || w.x.pair.State() == peersync.StateAlone || w.y.pair.State() == peersync.StateAlone {
		w.markApart()
	}
}

func (w *groupWalk) markApart() {
	w.isApart = true
	w.wasApart = true
	for _, m := range w.members {
		m.mayRepeat = true
	}
}

// heal ends all faults, and waits until both nodes are current.
func (w *groupWalk) heal() {
	if w.isCut { // a node may yet become alone before it has reconnected
		w.markApart()
	}
	for _, n := range w.nodes() {
		if n.stop == nil {
			n.start()
		}
	}
	w.settle()
	w.isCut = false
	w.isApart = false
	for _, m := range w.members {
		m.mayRepeat = m.mayRepeat && slices.ContainsFunc(w.leases, func(l memberLease) bool { return l.member == m })
	}
	w.await("at most one unique job waits in each group", func() bool { return !w.hasUnreplaced(w.x) && !w.hasUnreplaced(w.y) })
}

// hasUnreplaced reports whether two unique jobs of a group are held or scheduled at n, and have never run.
func (w *groupWalk) hasUnreplaced(n *virtualNode) bool {
	tasks := w.versionsAt(n)
	isWaiting := map[string]bool{}
	for _, m := range w.members {
		t := tasks[m.ID]
		if m.Group.Mode != jobs.Unique || t.Attempt > 0 || t.Phase != jobs.Held && t.Phase != jobs.Scheduled {
			continue
		}
		if isWaiting[m.Group.Key] {
			return true
		}
		isWaiting[m.Group.Key] = true
	}
	return false
}

// lease asks for leases at all the nodes at once, and checks those that it gets.
func (w *groupWalk) lease(at ...*virtualNode) {
	w.checkApart()
	query := jobs.LeaseQuery{Kind: w.kind, TTL: time.Hour, Max: 1 + w.rng.IntN(4), Wait: 10 * time.Millisecond}
	leases := make([][]jobs.TaskLease, len(at))
	errs := make([]error, len(at))
	var requests sync.WaitGroup
	for i, n := range at {
		requests.Go(func() { leases[i], errs[i] = n.tasks.Dispatcher.LeaseMany(w.ctx, query) })
	}
	requests.Wait()
	w.checkApart()
	for i, n := range at {
		n.mustUnlessStale(errs[i])
		if errs[i] != nil {
			w.refusedAsBehind++
		}
		for _, l := range leases[i] {
			w.addLease(n, l)
		}
	}
}

func (w *groupWalk) addLease(n *virtualNode, l jobs.TaskLease) {
	i := slices.IndexFunc(w.members, func(m *groupMember) bool { return m.ID == l.Job.ID })
	m := w.members[i]
	w.logf("lease %s at %s, which is %s", m.ID, n, n.pair.State())
	if !m.mayRepeat {
		w.checkStart(n, m)
	}
	if m.Group.IsOrdered() && !w.isApart {
		w.checkTurn(n, m, w.members[:i])
		w.checkedTurns++
	}
	m.startedAfter = len(w.members)
	w.leases = append(w.leases, memberLease{l, m})
}

// checkStart checks that a job is due, and has not ended. A parallel job needs no agreement, so lag may repeat it.
func (w *groupWalk) checkStart(n *virtualNode, m *groupMember) {
	w.require(!n.now().Before(m.notBefore), "%s starts %v early", m.ID, m.notBefore.Sub(n.now()))
	mustKnowEnd := m.Group.IsOrdered() || m.isEndedOnBoth || m.endedAt.Before(n.startedAt)
	w.require(!m.isEnded || !mustKnowEnd, "%s runs again after its end", m.ID)
}

// checkTurn checks that an ordered job runs alone, and after the jobs that were submitted before it.
func (w *groupWalk) checkTurn(n *virtualNode, m *groupMember, earlier []*groupMember) {
	for _, l := range w.leases {
		other := l.member
		if other.Group.Key != m.Group.Key || !other.Group.IsOrdered() {
			continue
		}
		isVoid := other.mayRepeat && (other == m || n.task(other.ID).Phase != jobs.Leased)
		w.require(isVoid, "%s runs together with %s, which is %s at %s", m.ID, other.ID, n.row(other.output).Rank, n)
	}
	for _, e := range earlier {
		isKnown := e.isOnBoth || e.at == m.at && !e.mayBeLate
		mayBeDelayed := !e.RunAt.IsZero() && e.Group.IsOrdered() // it holds nothing until it is due
		if e.Group.Key == m.Group.Key && isKnown && !e.isEnded && !mayBeDelayed {
			w.require(n.isCancelled(e.TaskSpec) || e.Group.Mode == jobs.Unique && !e.isOnBoth, "%s runs before %s", m.ID, e.ID)
		}
	}
}

// report completes, fails or releases a lease.
func (w *groupWalk) report(n *virtualNode) {
	if len(w.leases) == 0 {
		return
	}
	i := w.rng.IntN(len(w.leases))
	l, m := w.leases[i], w.leases[i].member
	r := pick(w.rng, jobs.TaskReport{}, jobs.TaskReport{}, jobs.TaskReport{Error: "no", Final: true}, jobs.TaskReport{Back: true},
		jobs.TaskReport{Back: true, RetryAfter: 200 * time.Millisecond})
	r.Ticket = l.Ticket
	var out jobs.Outcome
	var err error
	if r.Back || r.Final {
		out, err = single(n.tasks.Dispatcher.Report(w.ctx, []jobs.TaskReport{r}))
	} else {
		out, err = n.sendOutput(m.output, l.Ticket)
	}
	w.logf("report %s at %s, released %v: %+v, %v", m.ID, n, r.Back, out.Durability, err)
	w.checkApart()
	switch {
	case jobs.CodeOf(err) == jobs.CodeLeaseEnded:
		w.require(m.mayRepeat || !m.Group.IsOrdered(), "%s lost its lease while it was running", m.ID)
	case err != nil: // the node does not know the job or the ticket yet
		w.require(jobs.CodeOf(err) != jobs.CodeInternal, "internal error: %v", err)
		return
	case !r.Back && !m.isEnded:
		m.isEnded = true
		m.isEndedOnBoth = out.Durability.Both
		m.endedAt = time.Now()
	}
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
		w.require(hasRunSince || w.wasApart, "no unique job started after the submission of %s", m.ID)
	}
}
