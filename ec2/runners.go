package ec2

import (
	"time"

	"workmanager/jobs"
)

// firstRequestTimeout is how soon after registration a worker that runs programs must request a program job.
const firstRequestTimeout = time.Minute

// runners is the EC2 scheduler's record of whether instances can run program jobs. A worker without
// a working sandbox never asks for programs, and launching more such instances would waste money.
type runners struct {
	intake  Intake
	backlog []Program
	shapes  Shapes // cores, memory and architecture by instance type, as reported by workers

	without   int       // consecutive instances that never asked for queued programs
	withoutAt time.Time // when without last grew; the count expires after maxAge, a day
	toggles   uint64    // operators' pauses and resumes of the fleet so far; a change resets without
}

// runner is one machine's state for program jobs.
type runner struct {
	running int
	firstAt time.Time // start of the machine's first program
	asked   bool      // the worker has requested program jobs
	dueAt   time.Time // when the worker was first registered while programs were queued
	counted bool      // in runners.without
}

// observeRunners records which machines run programs and which never ask for any. After
// failLimit of the latter, launches for programs stop for a day, or until an operator
// pauses and resumes the fleet.
func (s *Scheduler) observeRunners(now time.Time, d Demand) {
	r := &s.runners
	if r.toggles != s.paused.toggles || now.Sub(r.withoutAt) > maxAge {
		r.toggles, r.without = s.paused.toggles, 0
	}
	running, waiting := map[string][]jobs.RunningJob{}, false
	hasSandbox := map[string]bool{} // by worker
	for _, k := range d.Programs {
		isSandboxed := k.Handler == nil && s.cfg.Runs.Programs()
		if isSandboxed && len(k.Queued) > 0 {
			waiting = true
		}
		for _, j := range k.Running {
			running[j.Worker] = append(running[j.Worker], j)
			hasSandbox[j.Worker] = hasSandbox[j.Worker] || isSandboxed
		}
	}
	works := false
	for id, m := range s.machines {
		x := &m.programs
		has, asks := d.Offers[id] // the worker's resources, if the worker requests program jobs
		if x.running = len(running[id]); x.running > 0 && x.firstAt.IsZero() {
			x.firstAt = running[id][0].Since
		}
		if asks && has.Cores > 0 {
			was := r.shapes[m.Type]
			r.shapes[m.Type] = jobs.Needs{Cores: max(has.Cores, was.Cores), Memory: max(has.Memory, was.Memory), Arch: has.Arch}
		}
		x.asked = x.asked || asks || hasSandbox[id]
		switch {
		case x.asked:
			works = works || !m.dead()
		case x.counted || !m.registered || !waiting:
		case x.dueAt.IsZero():
			if !m.dead() {
				x.dueAt = now
			}
		case m.dead() || now.Sub(x.dueAt) >= firstRequestTimeout:
			x.counted, r.without, r.withoutAt = true, r.without+1, now
			s.deps.Log.Warn("instance never asked for programs", "instance", id)
		}
	}
	if works {
		r.without = 0
	}
}

// shapes returns the resources of the configured instance types, preferring workers' reports.
func (s *Scheduler) shapes() Shapes {
	out := Shapes{}
	for k := range max(s.cfg.Max, 1) {
		name := s.cfg.Offer(k).Type // the type configured for the fleet's k-th instance
		if has, known := s.runners.shapes[name]; known {
			out[name] = has
		} else if has, known := s.cfg.Shapes[name]; known {
			out[name] = has
		}
	}
	return out
}

// Unfit returns why nothing is launched for a program job, or "" if the fleet can run the job. handler
// is the program that serves the job's kind, or nil for a sandboxed program.
func (s *Scheduler) Unfit(now time.Time, handler *jobs.Program, n jobs.Needs) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := Input{Shapes: s.shapes(), WithoutPrograms: s.runners.without, Failures: s.versions.failures(), LeaderLacksHandlers: s.leaderLacksHandlers()}
	return (&planner{now: now, cfg: s.cfg, in: &in}).unfit(handler, n)
}

func (s *Scheduler) leaderLacksHandlers() bool { return !s.leading && s.peer.leadsWithoutHandlers }

// programsCost returns the dollars still to be paid for program jobs, from the machine time estimated by the last
// scaling decision and the mean hourly price. The result is 0 if a price is unknown.
func (s *Scheduler) programsCost(machines []FleetMachine) float64 {
	price := s.price(s.cfg.Offer(0))
	for i, m := range machines {
		if m.Price <= 0 {
			return 0
		}
		price += (m.Price - price) / float64(i+1) // running mean
	}
	return price * s.last.MachineSeconds / time.Hour.Seconds()
}
