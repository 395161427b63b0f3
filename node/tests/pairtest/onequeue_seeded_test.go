package pairtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// hashWorkers is the number of workers that the tests divide between the nodes.
const hashWorkers = 8

// TestOneQueue_seeded runs the same hash jobs on one node and on a pair, and then more of them through faults.
//
// Guarantee: partitions, wrong-values.
func TestOneQueue_seeded(t *testing.T) {
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) {
				plan := p.planHashJobs()
				p.y.crash()
				want := p.leaseInTurns(plan, []*virtualNode{p.x}, hashWorkers)
				p.y.start()
				p.settle()
				for _, atX := range []int{8, 7, 4, 0} {
					p.logf("divide the workers %d:%d", atX, hashWorkers-atX)
					p.compareOrders(plan, p.leaseInTurns(plan, p.nodes(), atX), want)
				}
				p.computeThroughFaults(pick(p.rng, 8, 7, 4, 0))
				p.consumeThroughQuarantine(pick(p.rng, 8, 7, 4, 0), []time.Duration{time.Second, 0, 70 * time.Millisecond}[seed%3])
				p.serveThroughRecovery(p.y.replaceDisk)
				p.serveThroughRecovery(p.y.start)
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

// plannedJob is a job that a test submits to several queues. Bursts are further apart than the tolerance for age.
type plannedJob struct {
	burst, priority, node int
	iterations            uint64
}

func (p *virtualPair) planHashJobs() (plan []plannedJob) {
	iterations, shareOfY := pick[uint64](p.rng, 10, 2000), pick(p.rng, 0.1, 0.5, 0.9)
	for i := range 48 {
		j := plannedJob{burst: i / 12, priority: pick(p.rng, 0, 4, 9, 9, 9), iterations: iterations}
		if p.rng.Float64() < shareOfY {
			j.node = 1
		}
		plan = append(plan, j)
	}
	return plan
}

// leaseTrace has the planned jobs in the order of their leases, and the position that was shown for each at first.
type leaseTrace struct{ order, ahead []int }

// leaseInTurns submits the jobs, and leases them one by one. The first atX workers ask x, and the others y.
func (p *virtualPair) leaseInTurns(plan []plannedJob, nodes []*virtualNode, atX int) (trace leaseTrace) {
	p.sleep(10 * time.Second) // with the submits, long enough for the nodes to forget the last division
	for i := range hashWorkers {
		p.nodeOfWorker(i, atX).leaseChains(nthWorker(i), 1)
	}
	p.sleep(2 * time.Second)

	var ids []jobs.ID
	for i, j := range plan {
		if i > 0 && j.burst > plan[i-1].burst {
			p.sleep(1100 * time.Millisecond)
		}
		ids = append(ids, nodes[j.node%len(nodes)].enqueueChain(j.iterations, j.priority, 0))
		p.sleep(time.Millisecond)
	}
	p.sleep(heartbeats)
	for _, id := range ids {
		n := pick(p.rng, nodes...)
		place, err := n.queue.Place(p.ctx, n.chain(id))
		p.must(err)
		trace.ahead = append(trace.ahead, place.Ahead)
	}
	moves, maxMoves := 0, len(plan)
	if atX == hashWorkers-1 { // the lone worker's share of a burst is too small to predict
		maxMoves += len(plan) / 4
	}
	for turn := range plan {
		n := p.nodeOfWorker(turn%hashWorkers, atX)
		leases := n.leaseChains(nthWorker(turn%hashWorkers), 1)
		p.require(len(leases) == 1, "a worker at %s is idle while %d jobs wait", n, len(plan)-turn)
		moves += int(n.chain(leases[0].ID).OwnEpoch)
		p.require(moves <= maxMoves, "%d jobs have moved %d times", len(plan), moves)
		trace.order = append(trace.order, slices.Index(ids, leases[0].ID))
		if turn == len(plan)/2 {
			p.checkShown(nodes, turn+1, len(plan)-turn-1)
		}
		p.sleep(pick(p.rng, 0, 20*time.Millisecond))
	}
	_, err := p.x.queue.Cancel(p.ctx, ids, false, jobs.AckDefault)
	p.must(err)
	return trace
}

func (p *virtualPair) nodeOfWorker(i, atX int) *virtualNode {
	if i < atX {
		return p.x
	}
	return p.y
}

// checkShown requires the same counts at every node.
func (p *virtualPair) checkShown(nodes []*virtualNode, running, queued int) {
	p.sleep(2 * time.Second)
	for _, n := range nodes {
		st, err := n.status.Status(p.ctx)
		p.must(err)
		held := 0
		for _, w := range st.WorkerList {
			held += w.Leases
		}
		got := []int{int(st.Leased), held, int(st.Queued), int(st.Workers)}
		want := []int{running, running, queued, hashWorkers}
		p.require(slices.Equal(got, want), "running, held, queued and cores at %s are %v, want %v", n, got, want)
	}
}

// compareOrders allows each priority to be off by two jobs, since each node saves up its own share for the lower ones.
func (p *virtualPair) compareOrders(plan []plannedJob, got, want leaseTrace) {
	p.require(slices.Equal(got.ahead, want.ahead), "the positions shown are %v, want %v", got.ahead, want.ahead)
	var lead, lastBurst [jobs.MaxPriority + 1]int
	for turn, i := range got.order {
		j := plan[i]
		lead[j.priority]++
		lead[plan[want.order[turn]].priority]--
		p.require(slices.Max(lead[:]) <= 2 && slices.Min(lead[:]) >= -2, "the order is %v, want about %v", got.order, want.order)
		p.require(j.burst >= lastBurst[j.priority], "younger jobs overtake job %d in %v", i, got.order)
		lastBurst[j.priority] = j.burst
	}
}

// computeThroughFaults runs chains through restarts and a partition. Worker 0 computes wrong values until its quarantine.
func (p *virtualPair) computeThroughFaults(atX int) {
	for _, n := range p.nodes() {
		n.cfg.AuditRate = 0
		n.restart()
		p.settle()
	}
	var ids []jobs.ID
	for range 2 * hashWorkers {
		ids = append(ids, pick(p.rng, p.x, p.y).enqueueChain(pick[uint64](p.rng, 2*chainStep, chainLength), p.rng.IntN(3), chainKeep))
	}
	var running [hashWorkers]*runningChain
	work := func() {
		for i := range running {
			n := p.nodeOfWorker(i, atX)
			if n.stop == nil || p.rng.IntN(8) == 0 && n.peer.stop != nil {
				n = n.peer
			}
			running[i] = n.workOn(running[i], nthWorker(i), i == 0)
		}
		p.sleep(500 * time.Millisecond)
	}
	restart := func(n *virtualNode) []func() { return []func(){n.crash, work, work, work, n.start, work, p.settle} }
	faults := [][]func(){restart(p.x), restart(p.y), {p.partition, work, work, work, work, p.settle}, {func() {
		p.logf("quarantine worker 0")
		p.must(p.x.queue.OrderQuarantine(p.ctx, api.QuarantineAdd, nthWorker(0).Name, "", ""))
	}}}
	work()
	for _, i := range p.rng.Perm(len(faults)) {
		for _, step := range faults[i] {
			step()
		}
	}
	p.await("all jobs have ended alike at both nodes", func() bool {
		work()
		return !slices.ContainsFunc(ids, func(id jobs.ID) bool {
			j := p.x.chain(id)
			return !j.Ended() || !j.Equal(p.y.chain(id))
		})
	})
	for _, id := range ids {
		j := p.x.chain(id)
		p.require(j.Result == jobstest.ValueAt(j.V1, j.Iterations, true), "a chain of %d ended as %s at %v with a wrong value", j.Iterations, j.Rank, j.DoneAt)
	}
}

// consumeThroughQuarantine consumes the results of short jobs. Worker 1 gets half of its values wrong until its
// quarantine. The nodes must not audit.
func (p *virtualPair) consumeThroughQuarantine(atX int, roundTrip time.Duration) {
	missing := map[jobs.ID]jobs.Value{}
	for range 60 {
		n := pick(p.rng, p.x, p.y)
		j := n.chain(n.enqueueChain(chainStep, 0, 0))
		missing[j.ID] = jobstest.ValueAt(j.V1, j.Iterations, true)
	}
	p.setRoundTrip(roundTrip)
	defer p.setRoundTrip(0)

	work := func() {
		for i := 1; i < hashWorkers; i++ {
			n := p.nodeOfWorker(i, atX)
			batch := 1
			if i == 1 {
				batch = 8
			}
			for _, l := range n.leaseChains(nthWorker(i), batch) {
				if i == 1 && p.rng.IntN(2) == 0 {
					l.Start.Value[0]++
				}
				n.workOn(&runningChain{l}, nthWorker(i), false)
			}
		}
	}
	consume := func(top int, mustBeRight bool) {
		results, _, err := pick(p.rng, p.x, p.y).queue.Consume(p.ctx, top, "")
		p.must(err)
		for _, r := range results {
			right, isNew := missing[r.ID]
			p.require(!mustBeRight || !isNew || r.Value == right, "the consumer got a wrong value for job %s", r.ID)
			delete(missing, r.ID)
		}
	}
	for range 3 {
		work()
		consume(p.rng.IntN(12)+1, false)
	}

	p.logf("quarantine worker 1")
	n := pick(p.rng, p.x, p.y)
	p.must(n.queue.OrderQuarantine(p.ctx, api.QuarantineAdd, nthWorker(1).Name, "", ""))
	rows, _ := n.queue.Quarantines()
	p.must(n.peer.queue.TakeQuarantines(p.ctx, rows)) // waiting in virtual time would let the verifiers finish first
	p.await("every result is consumed", func() bool {
		consume(100, roundTrip < time.Second)
		work()
		return len(missing) == 0
	})
}
