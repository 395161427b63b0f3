package hashjobs

import "time"

// flowTracker measures throughput and arrivals at this node over periods long enough for a forecast: throughput over
// the last minute of work, and arrivals over the last five minutes. It has no clock and is not safe for concurrent
// use.
type flowTracker struct {
	samples      []sample  // one sample per second, oldest first
	openSince    time.Time // start of the current period with open jobs; zero if there are none
	resizedAt    time.Time // when the number of cores last changed by over a quarter
	lastProgress time.Time // when anything was last computed or completed
}

// sample holds the counters at one instant.
type sample struct {
	at                  time.Time
	enqueued, completed int64
	iterations          uint64
	incoming            float64 // iterations of new jobs
	workers             workerTotals
}

// workerTotals sums the connected workers.
type workerTotals struct {
	cores int
	rate  float64 // iterations per second, as reported by those with leases
}

const (
	flowWindow    = time.Minute     // period over which throughput is measured
	arrivalWindow = 5 * time.Minute // period over which arrivals are measured
	arrivalStep   = 5 * time.Second // arrivals are counted in intervals of this length
	arrivalSteps  = int(arrivalWindow / arrivalStep)
	maxSamples    = int(arrivalWindow/time.Second) + 2
	// minMeasured is the shortest period of work for a valid rate. Until then, the workers' own figure is used.
	minMeasured = 10 * time.Second
)

// Flow holds rates per second of hash jobs: Completed and Arriving in jobs, Iterations and Incoming in
// iterations. Over is the period over which Iterations and Completed were measured. Idle is how long open jobs have
// not progressed.
type Flow struct {
	Iterations, Completed float64
	Arriving, Incoming    float64
	Over, Idle            time.Duration
}

// tick takes a sample, and must be called once a second. open is true if this node has open jobs.
func (p *flowTracker) tick(b sample, open bool) {
	if n := len(p.samples); n > 0 {
		last := p.samples[n-1]
		// The clock was set back, so the earlier samples are useless.
		if b.at.Before(last.at) {
			*p = flowTracker{}
		} else if b.iterations != last.iterations || b.completed != last.completed {
			p.lastProgress = b.at
		}

		// The rate of far fewer or far more workers, or of none, does not predict the rate of the present ones.
		if was, is := last.workers.cores, b.workers.cores; 4*max(was, is) > 5*min(was, is) {
			p.resizedAt = b.at
		}
	}

	switch {
	case !open:
		p.openSince = time.Time{}
	case p.openSince.IsZero():
		p.openSince, p.lastProgress = b.at, b.at
		// Include the work done since the previous sample.
		if n := len(p.samples); n > 0 {
			p.openSince = p.samples[n-1].at
		}
	}

	if len(p.samples) >= maxSamples {
		p.samples = append(p.samples[:0], p.samples[1:]...)
	}
	p.samples = append(p.samples, b)
}

// flow returns the rates as of the last sample.
func (p *flowTracker) flow() (f Flow) {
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
		if p.resizedAt.After(from) {
			from = p.resizedAt
		}

		old := p.sampleFrom(from)
		if f.Over = last.at.Sub(old.at); f.Over > 0 {
			s := f.Over.Seconds()
			f.Iterations, f.Completed = float64(last.iterations-old.iterations)/s, float64(last.completed-old.completed)/s
		}
		if f.Over < minMeasured && last.workers.rate > 0 {
			f.Iterations = last.workers.rate
		}
	}

	var arrivals, work [arrivalSteps]float64 // new jobs and their iterations in each arrivalStep, newest first
	newer := last
	for i := range arrivalSteps {
		older := p.sampleFrom(last.at.Add(-time.Duration(i+1) * arrivalStep))
		arrivals[i], work[i] = float64(newer.enqueued-older.enqueued), newer.incoming-older.incoming
		newer = older
	}

	f.Arriving, f.Incoming = steadyRate(&arrivals), steadyRate(&work)
	return f
}

// sampleFrom returns the first sample that is not before t.
func (p *flowTracker) sampleFrom(t time.Time) sample {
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

// steadyRate returns the mean arrivals per second since the first arrival. Each element of arrivals covers one
// arrivalStep, newest first. If the two largest elements hold more than half of all arrivals, they are ignored as a
// burst. The result is 0 if nothing has arrived for a minute, or for clearly longer than any earlier pause.
func steadyRate(arrivals *[arrivalSteps]float64) float64 {
	sum, first, second := 0.0, 0.0, 0.0
	for _, n := range arrivals {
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
	for _, n := range arrivals[:int(flowWindow/arrivalStep)] {
		recent += n
	}
	if sum <= 0 || recent <= 0 {
		return 0
	}

	begin := arrivalSteps
	for begin > 0 && arrivals[begin-1] == 0 {
		begin--
	}

	newestPause, pause, longest := -1, 0, 0 // lengths of pauses, in steps
	for _, n := range arrivals[:begin] {
		switch {
		case n == 0:
			pause++
			continue
		case newestPause < 0:
			newestPause = pause
		default:
			longest = max(longest, pause)
		}
		pause = 0
	}
	if newestPause > longest+2 {
		return 0
	}

	return sum / (float64(begin) * arrivalStep.Seconds())
}
