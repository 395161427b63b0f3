package status

import (
	"sync"
	"time"

	"workmanager/web/api"
)

// history records the state of the queue in two rings: every five seconds for an hour, and every
// minute for a day. The history takes at most 170 KiB, begins at startup and is safe for concurrent
// use.
type history struct {
	mu   sync.Mutex // guards hour and day
	hour ring
	day  ring
}

// point is the state at one instant.
type point struct {
	at             int64 // Unix seconds
	queued, leased int64
	workers        int32
	completedRate  float32
	iterations     float64 // per second
}

// ring holds the last points, step seconds apart.
type ring struct {
	step  int64
	size  int
	list  []point
	first int   // index of the oldest, once list is full
	last  int64 // time of the newest point, in units of step
}

func newHistory() *history {
	return &history{hour: ring{step: 5, size: 720}, day: ring{step: 60, size: 1440}}
}

// add appends a point to each ring whose sampling interval has passed.
func (h *history) add(m point) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hour.add(m)
	h.day.add(m)
}

func (r *ring) add(m point) {
	slot := m.at / r.step
	if len(r.list) > 0 && slot == r.last {
		return
	}
	if slot < r.last { // the clock was set back
		r.list, r.first = nil, 0
	}
	r.last = slot
	m.at = slot * r.step
	if len(r.list) < r.size {
		r.list = append(r.list, m)
		return
	}
	r.list[r.first] = m
	r.first = (r.first + 1) % r.size
}

// isDue reports whether a point is due.
func (h *history) isDue(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.hour.list) == 0 || now.Unix()/h.hour.step != h.hour.last
}

// snapshot returns the points of the last hour or day.
func (h *history) snapshot(day bool) api.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := &h.hour
	if day {
		r = &h.day
	}
	n := len(r.list)
	out := api.History{
		StepSeconds: int(r.step), At: make([]int64, n), Queued: make([]int64, n), Leased: make([]int64, n),
		Workers: make([]int, n), RateCompleted: make([]float64, n), RateIterations: make([]float64, n),
	}
	for i := range n {
		m := &r.list[(r.first+i)%n]
		out.At[i], out.Queued[i], out.Leased[i], out.Workers[i] = m.at, m.queued, m.leased, int(m.workers)
		out.RateCompleted[i], out.RateIterations[i] = round3(float64(m.completedRate)), round3(m.iterations)
	}
	return out
}

// round3 rounds for display: three decimals below a thousand, none above.
func round3(x float64) float64 {
	if x >= 1000 {
		return float64(int64(x))
	}
	return float64(int64(x*1000+0.5)) / 1000
}

// rateMeter derives a rate per second from samples of a counter.
type rateMeter struct {
	at    time.Time
	count int64
	rate  float64
}

// add records a sample and returns the rate since the previous sample. The rate is 0 if the
// counter fell, or if old rows are being copied from the peer.
func (m *rateMeter) add(now time.Time, count int64, copying bool) float64 {
	rate := 0.0
	if !m.at.IsZero() && now.After(m.at) && !copying {
		rate = float64(max(count-m.count, 0)) / now.Sub(m.at).Seconds()
	}
	*m = rateMeter{now, count, rate}
	return rate
}
