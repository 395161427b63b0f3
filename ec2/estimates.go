package ec2

import (
	"time"

	"workmanager/jobs"
)

// bootWeight is the weight of a new measurement in the moving average of boot times.
const bootWeight = 0.2

// estimates measures what Plan needs to know of hash jobs and workers: the arrival rate, the speed and the boot time.
type estimates struct {
	arrivals     Arrivals
	arrived      jobs.Work // Demand.Arrived at the last step
	arrivedAt    time.Time // when arrived last grew
	arrivedKnown bool      // arrived has been read at least once
	lanes, rate  float64   // a worker's mean lanes and iterations per second
	boot         time.Duration
}

// countArrivals adds the work that arrived since the last step to the rate.
func (e *estimates) countArrivals(now time.Time, d Demand) {
	if grown := d.Arrived.Float() - e.arrived.Float(); e.arrivedKnown && grown > 0 {
		e.arrivals.Add(now, grown/e.laneRate())
		e.arrivedAt = now
	}
	e.arrived, e.arrivedKnown = d.Arrived, true
}

// laneRate returns the iterations per second of one lane.
func (e *estimates) laneRate() float64 { return max(e.rate/e.lanes, 1) }

// observeBoot adds a machine's boot time to the moving average, once its worker has had a lease.
func (e *estimates) observeBoot(cfg *Config, m *machine) {
	if w := m.worker; w.Leased && !m.bootMeasured && !w.LeasedAt.IsZero() {
		m.bootMeasured = true
		took := min(max(w.LeasedAt.Sub(m.LaunchedAt), cfg.MinBoot), cfg.MaxBoot)
		e.boot += time.Duration(bootWeight * float64(took-e.boot))
	}
}

// observeSpeed sets the lanes and the rate that a new worker is expected to have.
func (e *estimates) observeSpeed(live []Worker) {
	var lanes, rate, known float64
	for _, w := range live {
		if w.Lanes > 0 && w.Rate > 0 {
			known, lanes, rate = known+1, lanes+float64(w.Lanes), rate+w.Rate
		}
	}
	if known > 0 {
		e.lanes, e.rate = lanes/known, rate/known
	}
}
