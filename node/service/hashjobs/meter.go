package hashjobs

import (
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
)

// meter counts this node's hash jobs and their iterations, and derives rates from them. It is safe for concurrent use.
type meter struct {
	enqueued, completed atomic.Int64
	iterations          atomic.Uint64

	// These count jobs taken over from the peer, expired leases, and leases without progress.
	takenOver, lost, stalled atomic.Int64

	mu       sync.Mutex  // guards the fields below
	incoming float64     // iterations of new jobs
	tracker  flowTracker // recent samples of the counters, one per tick
	flow     Flow        // rates of arrival and completion over minutes, as of the last tick
}

// ratesWindow is the measurement period of Rates.
const ratesWindow = 10 * time.Second

// Rates are per second, over the last ten seconds.
type Rates struct{ Enqueued, Completed, Iterations float64 }

func (m *meter) countEnqueued(out []jobs.Outcome) {
	fresh, done, iterations := int64(0), int64(0), 0.0
	for i := range out {
		if o := &out[i]; o.Err == nil && !o.Existed {
			fresh++
			iterations += float64(o.Job.Remaining())
			// The job was completed on submission, because it is tiny or its result was cached.
			if o.Job.Ended() {
				done++
			}
		}
	}
	m.enqueued.Add(fresh)
	m.completed.Add(done)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.incoming += iterations
}

// lastFlow returns the rates for a forecast, as of the last tick.
func (m *meter) lastFlow() Flow {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.flow
}

// tick takes a sample, and must be called once a second. open is true if this node has open jobs.
func (m *meter) tick(now time.Time, open bool, workers workerTotals) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.sampleAt(now)
	s.workers = workers
	m.tracker.tick(s, open)
	m.flow = m.tracker.flow()
}

func (m *meter) sampleAt(now time.Time) sample {
	return sample{at: now, enqueued: m.enqueued.Load(), completed: m.completed.Load(), iterations: m.iterations.Load(), incoming: m.incoming}
}

// rates returns the rates of the last ten seconds. They are 0 before the first sample.
func (m *meter) rates(now time.Time) Rates {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.tracker.samples) == 0 {
		return Rates{}
	}
	old, cur := m.tracker.sampleFrom(now.Add(-ratesWindow)), m.sampleAt(now)
	s := cur.at.Sub(old.at).Seconds()
	if s <= 0 {
		return Rates{}
	}
	return Rates{
		Enqueued:   float64(cur.enqueued-old.enqueued) / s,
		Completed:  float64(cur.completed-old.completed) / s,
		Iterations: float64(cur.iterations-old.iterations) / s,
	}
}
