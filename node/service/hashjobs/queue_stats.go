package hashjobs

import (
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
	// Workers are the workers of both nodes, sorted by name and instance.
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
		Cache: q.cache.status(), Audit: q.verifier.Status(), Workers: q.leaser.pairWorkers(),
	}
	q.leaser.addLeaseStats(&s)
	return s
}
