package queue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Stats holds this node's counters and rates for hash jobs. The cost of collecting them does not depend on the number
// of jobs.
type Stats struct {
	Leased int
	// Unsaved is the iterations that were done under leases and are not durable yet.
	Unsaved jobs.Work
	// Workers are the connected workers, sorted by name and instance.
	Workers []api.WorkerStatus
	// LongestLeft is the remaining iterations of the longest job. JobRate is the iterations per second of one job, or
	// 0 if that is unknown.
	LongestLeft uint64
	JobRate     float64

	// PerSecond has the current rates.
	PerSecond Rates
	// Flow has the rates of arriving and finished work, for a forecast.
	Flow Flow

	// These counters and the following ones count from the start of this process.
	Enqueued, Completed       int64
	Iterations                uint64
	LeasesLost, LeasesStalled int64
	// TakenOver counts the jobs taken over from the peer, and Alarms the conflicting hash values.
	TakenOver, Alarms int64

	Cache api.CacheStatus
	Audit api.AuditStatus
}

func (q *Queue) Stats(now time.Time) Stats {
	s := Stats{
		PerSecond: q.meter.rates(now), Flow: q.meter.lastFlow(),
		Enqueued: q.meter.enqueued.Load(), Completed: q.meter.completed.Load(), Iterations: q.meter.iterations.Load(),
		LeasesLost: q.meter.lost.Load(), LeasesStalled: q.meter.stalled.Load(), TakenOver: q.meter.takenOver.Load(), Alarms: q.verifier.Alarms(),
		Cache: q.cache.status(), Audit: q.verifier.Status(),
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s.Workers = make([]api.WorkerStatus, 0, len(q.workers))
	for key, k := range q.workers {
		w := &k.worker
		s.Workers = append(s.Workers, api.WorkerStatus{
			Name: w.Name, Instance: w.Instance, Cores: max(w.Cores, 1), Lanes: w.Lanes, Leases: q.table.LeasesOf(key),
			Rate: w.Rate, Kernel: w.Kernel, Version: w.Version, SeenAt: k.at.UTC(),
		})
	}
	slices.SortFunc(s.Workers, func(a, b api.WorkerStatus) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Instance, b.Instance))
	})
	s.Leased, s.Unsaved = q.table.Leased(), q.table.Unsaved()
	s.LongestLeft, s.JobRate = q.table.Longest()
	return s
}

func (q *Queue) sumWorkers() (t workerTotals) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for key, k := range q.workers {
		t.cores += max(k.worker.Cores, 1)
		if q.table.LeasesOf(key) > 0 {
			t.rate += k.worker.Rate
		}
	}
	return t
}

// OldestWaiting returns when the oldest waiting job of this node was submitted, or the zero time if none waits. The
// cost is linear in the jobs in memory.
func (q *Queue) OldestWaiting(ctx context.Context) (time.Time, error) {
	q.mu.Lock()
	at, complete := q.table.OldestWaiting(), !q.window.moreOnDisk
	q.mu.Unlock()
	if complete {
		return at, nil
	}
	return q.store.JobTable.Oldest(ctx, q.node) // older jobs may wait on disk
}

// Place is the position of a waiting job.
type Place struct {
	Blocked bool    // this node does not lease jobs yet
	Ahead   int     // jobs ahead in the queue
	AtLeast bool    // Ahead is a lower bound
	Work    float64 // remaining iterations of the jobs ahead, or 0 if unknown
}

// maxAhead bounds Place.Ahead for a job outside the lease table.
const maxAhead = 10_000

// Place returns the position of a queued job.
func (q *Queue) Place(ctx context.Context, j jobs.Job) (Place, error) {
	q.mu.Lock()
	p := Place{Blocked: q.leasingBlocked}
	ahead, work, known := q.table.Place(j.ID)
	q.mu.Unlock()
	if known {
		p.Ahead, p.Work = ahead, work.Float()
		return p, nil
	}
	n, err := q.store.JobTable.Ahead(ctx, j, maxAhead)
	p.Ahead, p.AtLeast = n, n >= maxAhead
	return p, err
}
