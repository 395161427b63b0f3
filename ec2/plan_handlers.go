package ec2

import (
	"cmp"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// This file is the part of Plan for handler programs. Workers outside the fleet lease the same kinds, and the fleet
// takes only the jobs that those workers cannot finish in time.

// isOutside reports whether a worker is neither an instance nor a process of a node.
func isOutside(worker string) bool {
	return !InstanceName(worker) && !strings.HasPrefix(worker, ProcessPrefix)
}

// fleetWorkOf returns the part of a kind's work that is left for the fleet, and whether there is any.
func (p *planner) fleetWorkOf(k *Program) (rest Program, isNeeded bool) {
	rest = *k
	if k.Handler == nil {
		return rest, true
	}

	rest.Running = nil
	free := k.OutsideSlots
	for _, r := range k.Running {
		if !isOutside(r.Worker) {
			rest.Running = append(rest.Running, r)
		} else if k.IsServed(r.Owner) {
			free--
		}
	}

	// Outside workers may be stuck, or busy with other kinds. So if the queue has not been empty for the drain time, stop
	// counting on them and leave all queued jobs to the fleet.
	t := p.cfg.DrainTime(p.in.Boot)
	isStalled := !k.QueuedSince.IsZero() && p.now.Sub(k.QueuedSince) >= t
	if k.OutsideSlots == 0 || isStalled {
		return rest, true
	}

	duration := p.estimateDuration(k)
	throughput := float64(k.OutsideSlots) / max(duration.Seconds(), epsilon)
	rest.Rate = max(k.Rate-throughput, 0)
	spare := max(int64(max(throughput-k.Rate, 0)*t.Seconds()), int64(free))

	rest.Queued = nil
	for _, q := range k.Queued {
		taken := min(q.Count, spare)
		spare -= taken
		if q.Count > taken {
			rest.Queued = append(rest.Queued, registry.QueuedJobs{Needs: q.Needs, Count: q.Count - taken})
		}
	}
	if len(rest.Queued) > 0 || rest.Rate > 0 {
		return rest, true
	}

	// The outside workers can do all the work. A running instance still leases some of the jobs, and would never seem
	// surplus if those counted as demand. So ignore its jobs if they are short and the outside workers have room for
	// them.
	if duration < p.cfg.shortIdle() && int64(len(rest.Running)) <= spare {
		rest.Running = nil
	}

	return rest, false
}

// planHandlers makes sure that each handler program with work has a machine that can serve it.
func (p *planner) planHandlers() {
	p.programs.reserved = map[string]bool{}
	fits := func(q registry.QueuedJobs) bool { return p.in.Shapes.whyNoneFits(q.Needs) == "" }
	for i := range p.in.Programs {
		k := &p.in.Programs[i]
		if k.Handler == nil || p.in.LeaderLacksHandlers {
			continue
		}

		rest, _ := p.fleetWorkOf(k)
		if slices.ContainsFunc(rest.Queued, fits) {
			p.claimAllowance(k.Handler)
			if f := p.in.blockingFailure(k.Handler); f != nil {
				p.planTrial(k.Handler, f)
			} else {
				p.retireUnableToServe(k.Handler)
			}
		}
	}

	for _, version := range p.in.Awaited {
		p.planRollout(version)
	}
}

// retireUnableToServe drains the machines that cannot serve a version. If only machines with long jobs remain and none can
// serve it, retireUnableToServe requests an extra machine. Otherwise the remaining machines would count as capacity for
// the version's jobs, and none would be launched.
func (p *planner) retireUnableToServe(version *registry.Program) {
	p.active = slices.DeleteFunc(p.active, func(m *Machine) bool {
		if m.canServe(version) || p.hasLongProgram(m) {
			return false
		}
		p.retire(m, "%s", m.whyCannotServe(version))
		return true
	})
	if len(p.active) > 0 && !slices.ContainsFunc(p.active, func(m *Machine) bool { return m.canServe(version) }) {
		p.programs.extraLaunchReason = "no instance can run " + version.Kind()
	}
}

// planTrial keeps the machines that may serve a blocked version (one that repeatedly failed to start), although its jobs
// do not count as demand. It requests one more machine when a trial, a launch that retests the version, is due. Machines
// that cannot serve the version stay while other work needs them.
func (p *planner) planTrial(version *registry.Program, f *VersionFailure) {
	isDue := !f.TrialAt.IsZero() && !p.now.Before(f.TrialAt)
	for _, m := range p.active {
		if m.canServe(version) {
			p.programs.reserved[m.ID] = true
			isDue = isDue && m.LaunchedAt.Before(f.FailedAt)
		}
	}
	if !isDue {
		return
	}

	p.programs.extraLaunchReason = "a trial of " + f.Kind + " is due"
	i := slices.IndexFunc(p.active, func(m *Machine) bool { return !m.canServe(version) && !p.hasLongProgram(m) })
	if i >= 0 && len(p.active) >= p.cfg.Max {
		p.retire(p.active[i], "%s, and a trial needs its slot", p.active[i].whyCannotServe(version))
		p.active = slices.Delete(p.active, i, i+1)
	}
}

func (m *Machine) canServe(version *registry.Program) bool { return m.whyCannotServe(version) == "" }

// whyCannotServe returns why the machine gets no jobs of a handler program, or "". An older version may run them.
func (m *Machine) whyCannotServe(newest *registry.Program) string {
	isServing := func(v Version) bool { return v.State == VersionReady && v.isVersionOf(newest) }
	switch {
	case m.WithoutHandlers:
		return "its worker does not run handlers"
	case findVersion(m.Versions, newest).State == VersionFailed && !slices.ContainsFunc(m.Versions, isServing):
		return newest.Kind() + " has failed on it"
	}
	return ""
}

// shareOf returns the fraction of a machine that one job of kind k occupies, given the machine's type and the job's needs
// n.
func (p *planner) shareOf(k *Program, machineType string, n jobs.Needs) float64 {
	if k.Handler == nil {
		return p.in.Shapes.share(machineType, n)
	}
	return 1 / float64(cmp.Or(k.Handler.Slots, p.in.Shapes[machineType].Cores, 1))
}

// planRollout keeps one machine that may run an awaited version. If there is none, it requests a launch to try the version.
func (p *planner) planRollout(version *registry.Program) {
	mayRun := func(m *Machine) bool {
		return !m.WithoutHandlers && findVersion(m.Versions, version).State != VersionFailed
	}
	if i := slices.IndexFunc(p.active, mayRun); i >= 0 {
		p.programs.reserved[p.active[i].ID] = true
		return
	}
	p.retireUnableToServe(version)
	p.claimAllowance(version)
	p.programs.extraLaunchReason = "the rollout of " + version.Kind() + " needs a worker as a trial"
}
