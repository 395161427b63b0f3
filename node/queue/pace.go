package queue

import (
	"time"
)

// pace measures throughput and arrivals at this node over periods long enough for a forecast:
// throughput over the last minute of work, arrivals over the last five minutes. pace has no clock
// and is not safe for concurrent use.
type pace struct {
	samples      []sample  // one per second, oldest first
	openSince    time.Time // since when there have always been open jobs; zero if there are none
	lastProgress time.Time // when anything was last computed or completed
}

// sample holds the counters at one instant.
type sample struct {
	at                  time.Time
	enqueued, completed int64
	iterations          uint64
	incoming            float64 // iterations of new jobs
}

const (
	flowWindow    = time.Minute
	arrivalWindow = 5 * time.Minute
	arrivalStep   = 5 * time.Second
	arrivalSteps  = int(arrivalWindow / arrivalStep)
	maxSamples    = int(arrivalWindow/time.Second) + 2
	// MinMeasured is the shortest period of work for a valid rate.
	MinMeasured = 10 * time.Second
)

// Flow holds rates per second of hash jobs: Completed and Arriving in jobs, Iterations and Incoming in
// iterations. Over is the period of Iterations and Completed; Idle is how long open jobs have not
// progressed.
type Flow struct {
	Iterations, Completed float64
	Arriving, Incoming    float64
	Over, Idle            time.Duration
}

// tick takes a sample; call tick once a second. open is true if this node has open jobs.
func (p *pace) tick(b sample, open bool) {
	if n := len(p.samples); n > 0 {
		last := p.samples[n-1]
		if b.at.Before(last.at) { // the clock was set back: earlier samples are useless
			p.samples, p.openSince = p.samples[:0], time.Time{}
		} else if b.iterations != last.iterations || b.completed != last.completed {
			p.lastProgress = b.at
		}
	}
	switch {
	case !open:
		p.openSince = time.Time{}
	case p.openSince.IsZero():
		p.openSince, p.lastProgress = b.at, b.at
		if n := len(p.samples); n > 0 { // the work of this second counts
			p.openSince = p.samples[n-1].at
		}
	}
	if len(p.samples) >= maxSamples {
		p.samples = append(p.samples[:0], p.samples[1:]...)
	}
	p.samples = append(p.samples, b)
}

// flow returns the rates as of the last sample.
func (p *pace) flow() (f Flow) {
	n := len(p.samples)
	if n < 2 {
		return Flow{}
	}
	last := p.samples[n-1]
	if !p.openSince.IsZero() {
		f.Idle = last.at.Sub(p.lastProgress)
		from := last.at.Add(-flowWindow)
		if p.openSince.After(from) {
			from = p.openSince
		}
		old := p.at(from)
		if f.Over = last.at.Sub(old.at); f.Over > 0 {
			s := f.Over.Seconds()
			f.Iterations, f.Completed = float64(last.iterations-old.iterations)/s, float64(last.completed-old.completed)/s
		}
	}
	var came, work [arrivalSteps]float64 // the newest first
	newer := last
	for i := range arrivalSteps {
		older := p.at(last.at.Add(-time.Duration(i+1) * arrivalStep))
		came[i], work[i] = float64(newer.enqueued-older.enqueued), newer.incoming-older.incoming
		newer = older
	}
	f.Arriving, f.Incoming = steadyRate(&came), steadyRate(&work)
	return f
}

// at returns the first sample not before t.
func (p *pace) at(t time.Time) sample {
	lo, hi := 0, len(p.samples)-1
	for lo < hi {
		if mid := (lo + hi) / 2; p.samples[mid].at.Before(t) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return p.samples[lo]
}

// steadyRate returns the mean arrivals per second since arrivals began; came has the newest step
// first. A burst (two steps with more than half of all arrivals) is ignored. So is a stream silent
// for a minute, or for clearly longer than any earlier pause.
func steadyRate(came *[arrivalSteps]float64) float64 {
	sum, first, second := 0.0, 0.0, 0.0
	for _, n := range came {
		sum += n
		if n > first {
			first, second = n, first
		} else if n > second {
			second = n
		}
	}
	if first+second > sum/2 {
		sum -= first + second
	}
	recent := 0.0
	for _, n := range came[:int(flowWindow/arrivalStep)] {
		recent += n
	}
	if sum <= 0 || recent <= 0 {
		return 0
	}
	begin := arrivalSteps
	for begin > 0 && came[begin-1] == 0 {
		begin--
	}
	dry, pause, longest := -1, 0, 0 // in steps; dry is the newest pause
	for _, n := range came[:begin] {
		switch {
		case n == 0:
			pause++
			continue
		case dry < 0:
			dry = pause
		default:
			longest = max(longest, pause)
		}
		pause = 0
	}
	if dry > longest+2 {
		return 0
	}
	return sum / (float64(begin) * arrivalStep.Seconds())
}
