package ec2

import (
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// firstRequestTimeout is how soon after registration a worker that runs programs must request a program job.
const firstRequestTimeout = time.Minute

// programTracker records whether instances can run program jobs. A worker without a working sandbox never requests
// programs, and launching more such instances would waste money.
type programTracker struct {
	env
	arrivals Intake
	backlog  []Program
	shapes   Shapes // cores, memory and architecture by instance type, as reported by workers

	withoutPrograms int       // instances in a row that requested no program job although some were queued
	lastCountedAt   time.Time // when withoutPrograms last grew; the count expires after maxAge
	toggles         uint64    // last seen launchPause.toggles; a change resets withoutPrograms
}

// machinePrograms is one machine's state for program jobs.
type machinePrograms struct {
	running        int
	firstStartedAt time.Time // start of the machine's first program
	hasRequested   bool      // the worker has requested program jobs
	waitingSince   time.Time // when the worker was first seen registered while program jobs were queued
	counted        bool      // the machine is counted in programTracker.withoutPrograms
}

// observe records which machines run programs and which never request any. After failLimit machines in a row
// have requested none, launches for programs stop for a day, or until an operator pauses and resumes the fleet,
// which raises toggles.
func (t *programTracker) observe(now time.Time, d Demand, toggles uint64) {
	if t.toggles != toggles || now.Sub(t.lastCountedAt) > maxAge {
		t.toggles, t.withoutPrograms = toggles, 0
	}

	running, waiting := map[string][]registry.RunningJob{}, false
	hasSandbox := map[string]bool{} // keyed by worker
	for _, k := range d.Programs {
		isSandboxed := k.Handler == nil && t.cfg.Runs.Programs()
		if isSandboxed && len(k.Queued) > 0 {
			waiting = true
		}
		for _, j := range k.Running {
			running[j.Worker] = append(running[j.Worker], j)
			hasSandbox[j.Worker] = hasSandbox[j.Worker] || isSandboxed
		}
	}

	hasWorkingHost := false
	for id, m := range inOrder(t.inventory.machines) {
		x := &m.programs
		// Demand.Offers has only workers that request program jobs, so hasOffer shows that this one does.
		resources, hasOffer := d.Offers[id]
		if x.running = len(running[id]); x.running > 0 && x.firstStartedAt.IsZero() {
			x.firstStartedAt = running[id][0].Since
		}
		if hasOffer && resources.Cores > 0 {
			was := t.shapes[m.Type]
			t.shapes[m.Type] = jobs.Needs{Cores: max(resources.Cores, was.Cores), Memory: max(resources.Memory, was.Memory), Arch: resources.Arch}
		}

		x.hasRequested = x.hasRequested || hasOffer || hasSandbox[id]
		switch {
		case x.hasRequested:
			hasWorkingHost = hasWorkingHost || !m.isDead()
		case x.counted || !m.registered || !waiting:
		case x.waitingSince.IsZero():
			if !m.isDead() {
				x.waitingSince = now
			}
		case m.isDead() || now.Sub(x.waitingSince) >= firstRequestTimeout:
			x.counted, t.withoutPrograms, t.lastCountedAt = true, t.withoutPrograms+1, now
			t.log.Warn("instance never asked for programs", "instance", id)
		}
	}

	if hasWorkingHost {
		t.withoutPrograms = 0
	}
}

// knownShapes returns the resources of the configured instance types, preferring workers' reports.
func (t *programTracker) knownShapes() Shapes {
	out := Shapes{}
	for _, name := range t.cfg.Types {
		if resources, known := t.shapes[name]; known {
			out[name] = resources
		} else if resources, known := t.cfg.Shapes[name]; known {
			out[name] = resources
		}
	}
	return out
}
