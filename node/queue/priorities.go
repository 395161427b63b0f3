package queue

import (
	"cmp"
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/hashchain"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// lowPriorityPageSize is how many hash jobs of each lower priority are kept in the lease table while more urgent jobs fill it.
const lowPriorityPageSize = 16

// updateCapacityEstimate gives the lease table the number of lanes of all workers, and the amount of work that is only on
// disk or at the peer. open is the remaining iterations of this node's open jobs. q.mu must be held.
func (q *Queue) updateCapacityEstimate(open jobs.Work, peer *peersync.Load) {
	lanes := q.peerLanes(int(peer.Workers))
	for _, s := range q.workers {
		lanes += countLanes(s.worker.Cores, s.worker.Lanes)
	}

	var more jobs.Work
	if in := q.table.Remaining(); q.window.moreOnDisk && (open.Hi > in.Hi || open.Hi == in.Hi && open.Lo > in.Lo) {
		more = open.Sub(in.Lo)
		more.Hi -= in.Hi
	}
	q.table.SetOutlook(lanes, more.Plus(peer.Remaining))
}

// peerLanes returns the lanes of the given number of cores at the peer, whose summary may be a second older.
func (q *Queue) peerLanes(cores int) int {
	knownCores, knownLanes := 0, 0
	for _, w := range q.peerSummary().Workers {
		knownCores += w.Cores
		knownLanes += countLanes(w.Cores, w.Lanes)
	}

	if knownCores == 0 {
		return cores * hashchain.Lanes()
	}
	return cores * knownLanes / knownCores
}

// countLanes returns the lanes of a worker. One that reports none is assumed to be like this machine.
func countLanes(cores, lanesPerCore int) int {
	return max(cores, 1) * cmp.Or(lanesPerCore, hashchain.Lanes())
}

// loadLowerPriorities reads the oldest few jobs of each lower priority into the table while urgent jobs keep it full.
// Otherwise these priorities would not get their share of the workers. A higher number is more urgent. Only Run calls
// loadLowerPriorities.
func (q *Queue) loadLowerPriorities(ctx context.Context) error {
	q.mu.Lock()
	top, waiting := q.table.WaitingBy()
	if !q.window.moreOnDisk || top <= 0 {
		q.mu.Unlock()
		return nil
	}
	q.mu.Unlock()
	r := q.beginRead()

	var page []jobs.Job
	var err error
	for p := top - 1; p >= 0 && err == nil; p-- {
		if waiting[p] >= lowPriorityPageSize/2 {
			continue
		}
		var some []jobs.Job
		some, _, err = q.store.JobTable.Open(ctx, q.node, store.PlaceOf(p), lowPriorityPageSize)
		// A page may continue into lower priorities.
		for _, j := range some {
			waiting[j.Priority]++
		}
		page = append(page, some...)
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	// No worker needs to be woken, because more urgent jobs are already waiting.
	q.finishRead(r, page)
	if err != nil {
		return fmt.Errorf("read jobs of lower priorities: %w", err)
	}
	return nil
}
