package pairtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// TestPrograms_seeded mixes random calls and faults with the fault scenarios. A seed repeats the
// steps, though not the order of goroutines. WORKMANAGER_PAIR_SEEDS=N runs N seeds.
//
// Guarantee: lost-disks, readers.
func TestPrograms_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runRandomWalks(t, false)
}

func TestPrograms_idleWorkersSeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runRandomWalks(t, true)
}

func runRandomWalks(t *testing.T, hasIdleWorkers bool) {
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) {
				w := randomWalk{virtualPair: p, hasIdleWorkers: hasIdleWorkers}
				w.steps(40)
				p.settle()
				s := faultScenarios[seed/2%len(faultScenarios)] // at either node
				p.logf("%s", s.name)
				s.run(p)
				w.steps(40)
				w.finishTickets()
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

// pairSeeds returns WORKMANAGER_PAIR_SEEDS, or else usual.
func pairSeeds(usual int) int {
	if seeds, err := strconv.Atoi(os.Getenv("WORKMANAGER_PAIR_SEEDS")); err == nil {
		return seeds
	}
	return usual
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

// randomWalk takes random steps on a pair.
type randomWalk struct {
	*virtualPair
	own     []*programJob
	tickets map[*programJob][]string // including those of leases that have ended
	newDisk *virtualNode             // the node whose disk was replaced last
	backups []*pairBackup

	ticketWalk     ticketWalk
	hasIdleWorkers bool // see submitBesideWorkers
}

func (w *randomWalk) steps(n int) {
	for range n {
		at := pick(w.rng, w.nodes()...)
		if w.rng.IntN(5) == 0 {
			w.fault(at)
		} else {
			w.call(at)
		}
		w.readFeeds()
		if w.rng.IntN(2) == 0 {
			w.ticketStep(pick(w.rng, w.nodes()...))
		}
		if w.rng.IntN(20) == 0 {
			w.backUpOrRestore(at)
		}
		w.checkFiles()
	}
}

// call makes one call of a client or a worker. The node may refuse it, but only with a reason.
func (w *randomWalk) call(n *virtualNode) {
	err := w.callErr(n)
	w.require(err == nil || jobs.CodeOf(err) != jobs.CodeInternal, "internal error: %v", err)
}

func (w *randomWalk) callErr(n *virtualNode) error {
	if len(w.own) == 0 || w.rng.IntN(5) == 0 {
		j := w.newJob()
		j.mayFail = true // its leases may expire again and again
		j.input, j.output = w.randomBlob(), w.randomBlob()
		w.own = append(w.own, j)
		return w.submitBesideWorkers(n, j)
	}
	j := pick(w.rng, w.own[max(len(w.own)-3, 0):]...)
	if len(w.tickets[j]) == 0 && w.rng.IntN(4) > 0 {
		w.lease(n, j)
		return nil
	}
	switch step := w.rng.IntN(16); {
	case step == 0:
		return n.cancel(j)
	case step == 1:
		return n.purge(j)
	case step == 2:
		return n.dropOutput(j)
	case step < 5:
		return n.retry(j)
	case step < 7:
		return w.submitBesideWorkers(n, j)
	case step < 9 || len(w.tickets[j]) == 0:
		w.lease(n, j)
		return nil
	case step < 12:
		return n.fail(j, pick(w.rng, w.tickets[j]...))
	}
	return n.complete(j, pick(w.rng, w.tickets[j]...))
}

// randomBlob returns a small blob, a large blob, or the input of another job.
func (w *randomWalk) randomBlob() []byte {
	if len(w.own) > 0 && w.rng.IntN(4) == 0 {
		return pick(w.rng, w.own...).input
	}
	return w.newBlob(pick(w.rng, smallBlob, mediumBlob, largeBlob))
}

// submitBesideWorkers submits j. With w.hasIdleWorkers, a worker already waits for it at each node.
func (w *randomWalk) submitBesideWorkers(n *virtualNode, j *programJob) error {
	if !w.hasIdleWorkers {
		return n.submit(j)
	}
	isHealthy := func() bool { return w.x.isInSync() && w.y.isInSync() }
	wasHealthy, began := isHealthy(), time.Now()
	ctx, leave := context.WithCancel(w.ctx)
	var workers sync.WaitGroup
	var leases [2]*jobs.TaskLease
	for i, at := range w.nodes() {
		q := jobs.LeaseQuery{Kind: j.kind, Worker: fmt.Sprint("w", i+1), TTL: leaseTTL, Wait: time.Minute}
		workers.Go(func() { leases[i], _ = at.tasks.Dispatcher.Lease(ctx, q) }) // a node that is behind refuses
	}
	synctest.Wait()
	err := n.submit(j)
	leave()
	workers.Wait()
	synctest.Wait()
	if wasHealthy && isHealthy() && time.Since(began) == 0 { // no call to the peer has timed out
		w.require(leases[0] == nil || leases[1] == nil, "both nodes leased %s", j)
	}
	for i, l := range leases {
		if l != nil {
			w.logf("the idle worker at %s got %s: attempt %d", w.nodes()[i], j, l.Task.Attempt)
			w.keepTicket(j, l.Ticket)
		}
	}
	return err
}

func (w *randomWalk) lease(n *virtualNode, j *programJob) {
	w.keepTicket(j, n.lease(j, pick(w.rng, "w1", "w2")))
}

func (w *randomWalk) keepTicket(j *programJob, ticket string) {
	if ticket != "" {
		if w.tickets == nil {
			w.tickets = map[*programJob][]string{}
		}
		w.tickets[j] = append(w.tickets[j], ticket)
	}
}

func (w *randomWalk) fault(n *virtualNode) {
	if w.diskFault(n) {
		return
	}
	switch step := w.rng.IntN(16); {
	case step < 4:
		w.settle()
	case step < 6:
		w.sleep(time.Duration(w.rng.Int64N(int64(leaseTTL))))
	case step < 8:
		n.blockRequests(blobRoute)
	case step < 11:
		n.blockResponses(pick(w.rng, blobRoute, feedRoute))
	case step < 12:
		w.partition()
	case step < 13:
		n.restart()
	case step < 14:
		n.fuse.Store(beforeNextCommit)
		j := w.newJob()
		w.own, j.mayFail = append(w.own, j), true
		_ = w.submitBesideWorkers(n, j) // accepted only if another commit came first and survived
		n.restart()
	case w.newDisk != n.peer || n.peer.pair.HasCaughtUp(): // otherwise both copies would be lost
		w.forgetLocalWrites()
		n.replaceDisk()
		w.newDisk = n
	}
}
