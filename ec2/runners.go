package ec2

import (
	"time"

	"workmanager/jobs"
)

// offerLimit is how long after its registration a worker has asked for programs, if it runs any.
const offerLimit = time.Minute

// runners is what a scheduler has learned about programs on its machines.
type runners struct {
	intake  Intake
	backlog []Program
	shapes  Shapes // as workers have offered them

	without   int // instances in a row that never asked for programs that waited
	withoutAt time.Time
	toggles   uint64 // of the operator's pause, when without was last looked at
}

// runner is that of one machine.
type runner struct {
	running int
	firstAt time.Time // of its first run
	asked   bool      // for programs, ever
	dueAt   time.Time // since when it is registered while programs wait
	counted bool      // in runners.without
}

// observeRunners notes which machines run programs, and which never ask for one. More of those
// would not do better, so after some none is launched for programs: for a day, or until an
// operator says so.
func (s *Scheduler) observeRunners(now time.Time, d Demand) {
	r := &s.runners
	if r.toggles != s.paused.toggles || now.Sub(r.withoutAt) > maxAge {
		r.toggles, r.without = s.paused.toggles, 0
	}
	running, waiting := map[string][]jobs.RunningJob{}, false
	for _, k := range d.Programs {
		waiting = waiting || len(k.Queued) > 0
		for _, j := range k.Running {
			running[j.Worker] = append(running[j.Worker], j)
		}
	}
	works := false
	for id, m := range s.machines {
		x := &m.programs
		has, asks := d.Offers[id]
		if x.running = len(running[id]); x.running > 0 && x.firstAt.IsZero() {
			x.firstAt = running[id][0].Since
		}
		if asks && has.Cores > 0 {
			was := r.shapes[m.Type]
			r.shapes[m.Type] = jobs.Needs{Cores: max(has.Cores, was.Cores), Memory: max(has.Memory, was.Memory), Arch: has.Arch}
		}
		switch x.asked = x.asked || asks || x.running > 0; {
		case x.asked:
			works = works || !m.dead()
		case x.counted || !m.registered || !waiting:
		case x.dueAt.IsZero():
			if !m.dead() {
				x.dueAt = now
			}
		case m.dead() || now.Sub(x.dueAt) >= offerLimit:
			x.counted, r.without, r.withoutAt = true, r.without+1, now
			s.deps.Log.Warn("instance never asked for programs", "instance", id)
		}
	}
	if works {
		r.without = 0
	}
}

// shapes returns what the types have that there is a slot for.
func (s *Scheduler) shapes() Shapes {
	out := Shapes{}
	for k := range max(s.cfg.Max, 1) {
		name := s.cfg.Offer(k).Type
		if has, known := s.runners.shapes[name]; known {
			out[name] = has
		} else if has, known := s.cfg.Shapes[name]; known {
			out[name] = has
		}
	}
	return out
}

// Unfit says why nothing is launched for a job of a registered program, "" if something is.
func (s *Scheduler) Unfit(n jobs.Needs) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return (&Input{Shapes: s.shapes(), WithoutPrograms: s.runners.without}).unfit(n)
}

// programsCost returns the dollars of the last decision's machine-seconds, 0 if a price is
// not known.
func (s *Scheduler) programsCost(machines []FleetMachine) float64 {
	price := s.price(s.cfg.Offer(0))
	for i, m := range machines {
		if m.Price <= 0 {
			return 0
		}
		price += (m.Price - price) / float64(i+1) // their mean
	}
	return price * s.last.MachineSeconds / time.Hour.Seconds()
}
