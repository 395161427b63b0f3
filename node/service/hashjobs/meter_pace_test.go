package hashjobs

import (
	"math"
	"testing"
	"time"
)

// tickSeconds ticks a pace once a second and returns its flow. each returns what a second
// adds.
func tickSeconds(p *flowTracker, from time.Time, seconds int, open bool, each func(i int) (enqueued, completed int64, iterations uint64, incoming float64)) Flow {
	b := sample{at: from}
	if n := len(p.samples); n > 0 {
		b = p.samples[n-1]
		b.at = from
	}
	for i := range seconds {
		e, c, it, in := each(i)
		b.at = b.at.Add(time.Second)
		b.enqueued, b.completed, b.iterations, b.incoming = b.enqueued+e, b.completed+c, b.iterations+it, b.incoming+in
		p.tick(b, open)
	}
	return p.flow()
}

func wantNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > 0.03*math.Max(math.Abs(want), 1) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestPace(t *testing.T) {
	begin := time.Date(2026, 11, 25, 14, 0, 0, 0, time.UTC)
	idle := func(int) (int64, int64, uint64, float64) { return 0, 0, 0, 0 }

	t.Run("what is done counts from when work began, not over the idle time before", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 100, false, idle)
		f := tickSeconds(&p, begin.Add(100*time.Second), 20, true, func(int) (int64, int64, uint64, float64) { return 0, 3, 1000, 0 })
		wantNear(t, "iterations", f.Iterations, 1000)
		wantNear(t, "completed", f.Completed, 3)
		wantNear(t, "over", f.Over.Seconds(), 20)
	})
	t.Run("only the last minute of work counts", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 200, true, func(int) (int64, int64, uint64, float64) { return 0, 9, 9000, 0 })
		f := tickSeconds(&p, begin.Add(200*time.Second), 60, true, func(int) (int64, int64, uint64, float64) { return 0, 1, 100, 0 })
		wantNear(t, "iterations", f.Iterations, 100)
		wantNear(t, "completed", f.Completed, 1)
	})
	t.Run("a stream that has just begun has its own rate", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 250, false, idle)
		f := tickSeconds(&p, begin.Add(250*time.Second), 40, true, func(int) (int64, int64, uint64, float64) { return 5, 0, 0, 50 })
		wantNear(t, "arriving", f.Arriving, 5)
		wantNear(t, "incoming", f.Incoming, 50)
	})
	t.Run("one batch is no stream", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 100, false, idle)
		f := tickSeconds(&p, begin.Add(100*time.Second), 60, true, func(i int) (int64, int64, uint64, float64) {
			if i == 0 {
				return 10000, 0, 0, 1e9
			}
			return 0, 10, 1e6, 0
		})
		wantNear(t, "arriving", f.Arriving, 0)
		wantNear(t, "incoming", f.Incoming, 0)
	})
	t.Run("a batch beside a stream leaves the stream", func(t *testing.T) {
		var p flowTracker
		f := tickSeconds(&p, begin, 200, true, func(i int) (int64, int64, uint64, float64) {
			if i == 150 {
				return 10000, 0, 0, 0
			}
			return 2, 0, 0, 0
		})
		if f.Arriving < 1.8 || f.Arriving > 2.1 {
			t.Errorf("arriving %v, want about 2", f.Arriving)
		}
	})
	t.Run("a stream that dried up a minute ago is none", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 100, true, func(int) (int64, int64, uint64, float64) { return 7, 0, 0, 0 })
		f := tickSeconds(&p, begin.Add(100*time.Second), 66, true, idle)
		wantNear(t, "arriving", f.Arriving, 0)
	})
	t.Run("a burst that is over is no stream, one that pauses is", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 30, true, func(int) (int64, int64, uint64, float64) { return 7, 0, 0, 0 })
		f := tickSeconds(&p, begin.Add(30*time.Second), 21, true, idle)
		wantNear(t, "arriving", f.Arriving, 0)
		p = flowTracker{}
		f = tickSeconds(&p, begin, 291, true, func(i int) (int64, int64, uint64, float64) { // 25 s without any
			if i%30 < 5 {
				return 6, 0, 0, 0
			}
			return 0, 0, 0, 0
		})
		if f.Arriving < 0.7 || f.Arriving > 1.3 {
			t.Errorf("arriving %v, want about 1", f.Arriving)
		}
	})
	t.Run("nothing moves", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 10, true, func(int) (int64, int64, uint64, float64) { return 0, 0, 10, 0 })
		if f := tickSeconds(&p, begin.Add(10*time.Second), 90, true, idle); f.Idle != 90*time.Second {
			t.Errorf("idle for %v, want 90s", f.Idle)
		}
		if f := tickSeconds(&p, begin.Add(100*time.Second), 1, false, idle); f.Idle != 0 {
			t.Errorf("idle for %v with nothing open, want 0", f.Idle)
		}
	})
	t.Run("bounded, and a clock that is set back begins anew", func(t *testing.T) {
		var p flowTracker
		tickSeconds(&p, begin, 1000, true, idle)
		if len(p.samples) != maxSamples {
			t.Errorf("%d samples, want %d", len(p.samples), maxSamples)
		}
		tickSeconds(&p, begin.Add(-time.Hour), 3, true, idle)
		if len(p.samples) != 3 {
			t.Errorf("%d samples after the clock was set back, want 3", len(p.samples))
		}
	})
}

// The peer gets the same Flow, so this holds for the forecast at both nodes.
func TestFlow_followsTheWorkersThatArePresent(t *testing.T) {
	var p flowTracker
	s := sample{at: time.Unix(1e9, 0)}
	for _, cores := range []int{0, 1, 2, 8, 3, 0} {
		s.workers = workerTotals{cores: cores, rate: 1000 * float64(cores)}
		for range 20 {
			p.tick(s, true)
			wantNear(t, "iterations", p.flow().Iterations, s.workers.rate)
			s.at = s.at.Add(time.Second)
			s.iterations += uint64(s.workers.rate)
		}
	}
}
