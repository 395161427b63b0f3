package queue

import (
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
)

// meter counts this node's hash jobs and their SHA-512 iterations, for rates. meter is safe for concurrent use.
type meter struct {
	enqueued, completed atomic.Int64
	iterations          atomic.Uint64

	takenOver, lost, stalled atomic.Int64 // jobs of a dead peer; expired leases; leases without progress

	mu       sync.Mutex // guards the rest
	incoming float64    // iterations of new jobs
	pace     pace       // recent samples of the counters, one per tick
	flow     Flow       // rates of arrival and completion over minutes, as of the last tick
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
			if o.Job.Ended() { // complete on submission, because the result was cached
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

// tick takes a sample; call tick once a second. open is true if this node has unfinished jobs.
func (m *meter) tick(now time.Time, open bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pace.tick(m.sampleAt(now), open)
	m.flow = m.pace.flow()
}

func (m *meter) sampleAt(now time.Time) sample {
	return sample{now, m.enqueued.Load(), m.completed.Load(), m.iterations.Load(), m.incoming}
}

// rates returns the rates of the last ten seconds, 0 before the first sample.
func (m *meter) rates(now time.Time) Rates {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pace.samples) == 0 {
		return Rates{}
	}
	old, cur := m.pace.at(now.Add(-ratesWindow)), m.sampleAt(now)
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
