package ec2

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// This file is the part of Plan for program jobs. A program job occupies a share of a machine, by cores or memory, and
// counts as the same share of the machine's lanes. Unlike a hash job, it cannot move between machines.

const (
	// queuedWeight multiplies the work of queued program jobs, so that they are planned to finish in half the drain time.
	// They need the margin because they start in order, not shortest first like hash jobs. headroom is the capacity
	// beyond steady arrivals, in standard deviations (square-root staffing). Both values come from simulation.
	queuedWeight, headroom = 2, 0.3
	// maxSamples is the maximum number of ended jobs that a kind's mean duration is based on.
	maxSamples = 100
	// maxKindsInReason limits the kinds named in the reason for a decision.
	maxKindsInReason = 3
)

// Program is the backlog and arrival rate of one kind of program job.
type Program struct {
	registry.ProgramBacklog
	Rate     float64       // arriving jobs per second
	Usual    time.Duration // typical duration of an arriving job
	Needs    jobs.Needs    // needs of the job that was last seen open
	ActiveAt time.Time     // when a job last arrived or, for a kind with a Handler, was open

	// The remaining fields are for a kind with a Handler.
	QueuedSince  time.Time // when the queue last became non-empty; zero while it is empty
	OutsideSlots int       // jobs that workers outside the fleet can run at once
}

// KindPlan is a decision's view of one kind with open jobs.
type KindPlan struct {
	Kind            string
	Queued, Running int64
	Run             time.Duration // duration of one job
	Measured        bool          // Run is the mean of finished attempts
	Unfit           int64         // queued jobs for which nothing is launched
	Why             string        // the reason for Unfit
	Blocked         string        // the handler version that jobs wait for, if it is blocked (see VersionFailure.IsBlocked)
	Outside         int64         // queued jobs that are left to workers outside the fleet
	IsLimited       bool          // the kind's limit or snooze allows fewer jobs to run than are due
}

// Shapes maps an instance type to a worker's resources. A missing type runs no programs.
type Shapes map[string]jobs.Needs

// fittingTypes returns the types that can run a job, sorted.
func (s Shapes) fittingTypes(n jobs.Needs) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool {
		resources := s[name]
		return !resources.Fits(n.Class()) || resources.Memory > 0 && n.Memory > resources.Memory
	})
}

// whyNoneFits returns why no type can run a job, or "" if a type can.
func (s Shapes) whyNoneFits(n jobs.Needs) string {
	var limit jobs.Needs
	for _, resources := range s {
		limit = jobs.Needs{Cores: max(limit.Cores, resources.Cores), Memory: max(limit.Memory, resources.Memory), Arch: resources.Arch}
	}
	none := func(n jobs.Needs) bool { return len(s.fittingTypes(n)) == 0 }
	switch {
	case !none(n):
		return ""
	case len(s) == 0:
		return "workers run programs only if the node has --keys"
	case n.Arch == jobs.NoArch:
		return "only the submitter can run the job"
	case none(jobs.Needs{Arch: n.Arch}):
		return fmt.Sprintf("no type fits: %s is needed, and the fleet's types are %s", n.Arch, limit.Arch)
	case none(jobs.Needs{Cores: n.Cores}):
		return fmt.Sprintf("no type fits: %d cores are needed, and the largest has %d", n.Cores, limit.Cores)
	case none(jobs.Needs{Memory: n.Memory}):
		return fmt.Sprintf("no type fits: %s MiB of memory are needed, and the largest has %s", jobs.Commas(n.Memory>>20), jobs.Commas(limit.Memory>>20))
	}
	return fmt.Sprintf("no type fits: none has both %d cores and %s MiB of memory", n.Cores, jobs.Commas(n.Memory>>20))
}

// share returns the fraction of a machine that a job occupies.
func (s Shapes) share(machineType string, n jobs.Needs) float64 {
	resources := s[machineType]
	atOnce := int64(resources.Cores / max(n.Cores, 1))
	if n.Memory > 0 && resources.Memory > 0 {
		atOnce = min(atOnce, resources.Memory/n.Memory)
	}
	return 1 / float64(max(atOnce, 1))
}

// programMax is a quantity that is summed for each handler program, and for the sandboxed programs together. Each of
// these has its own slots on every machine, so only the largest sum needs machines.
type programMax struct {
	max  float64
	sums map[string]float64 // by the name of the handler program, or ""
}

func (m *programMax) add(k *Program, x float64) {
	var name string
	if k.Handler != nil {
		name = k.Handler.Name
	}
	if m.sums == nil {
		m.sums = map[string]float64{}
	}
	m.sums[name] += x
	m.max = max(m.max, m.sums[name])
}

// load is the demand of program jobs that fit the same instance types.
type load struct {
	types       []string
	due         programMax // machine-seconds needed within the drain time
	variance    programMax // variance of the number of machines that arrivals keep busy
	parallelism programMax // the most machines that the open jobs could keep busy at once
}

// programDemand is the planner's state for program jobs.
type programDemand struct {
	oldest     map[string]time.Duration // age of each busy worker's oldest job
	common     load                     // jobs that fit every type
	restricted []*load                  // jobs that fit only some types
	running    programMax               // machines that the running jobs would fill
	queued     int64                    // queued jobs that the fleet can run
	limited    int64                    // queued jobs blocked by their kind's limit, which do not justify keeping a surplus machine
	seconds    programMax               // machine-seconds for all jobs

	reserved          map[string]bool   // machines to keep even if the computed demand does not need them
	isAssigned        map[*Machine]bool // machines that count towards a restricted load
	extraLaunchReason string            // reason to launch one machine even without demand, or ""

	hasAllowance bool // a new version that needs a machine may exceed the hourly limit
}

// findRunning records the age of the oldest program job on each worker.
func (p *planner) findRunning() {
	p.programs.oldest = map[string]time.Duration{}
	for _, k := range p.in.Programs {
		for _, r := range k.Running {
			p.programs.oldest[r.Worker] = max(p.programs.oldest[r.Worker], p.now.Sub(r.Since), 1)
		}
	}
}

func (p *planner) isRunningProgram(m *Machine) bool { return p.programs.oldest[m.ID] > 0 }

// hasLongProgram reports whether the machine has a program job that has run for longer than the short idle timeout.
// Draining it would waste too much work, because an interrupted program restarts from scratch.
func (p *planner) hasLongProgram(m *Machine) bool { return p.programs.oldest[m.ID] > p.cfg.shortIdle() }

// estimateDuration returns the expected duration of a queued job. The mean of the ended jobs is biased, because short
// jobs finish first. So the estimate includes the overdue jobs, which have already run for longer than k.Run. Each is
// assumed to overrun k.Run by twice as much as it has so far.
func (p *planner) estimateDuration(k *Program) time.Duration {
	var ended, overdue, sum float64
	limit := jobs.MaxTimeout
	// Cap outliers, because a day-long job does not predict one-second jobs.
	if k.Measured {
		ended, limit = float64(min(k.Ended, maxSamples)), k.Run+p.cfg.DrainTime(p.in.Boot)
	}
	var ages []time.Duration
	for _, r := range k.Running {
		age := p.now.Sub(r.Since)
		if ages = append(ages, age); age > k.Run {
			overdue, sum = overdue+1, sum+float64(min(2*age-k.Run, limit))
		}
	}
	if overdue == 0 {
		return k.Run
	}
	// If all running jobs are overdue, the kind's jobs have become slower. So return at least the age of the youngest.
	return max(time.Duration((ended*float64(k.Run)+sum)/(ended+overdue)), slices.Min(ages))
}

// countPrograms adds the demand of program jobs to the decision.
func (p *planner) countPrograms() {
	fleet := map[string]*Machine{}
	for _, m := range p.active {
		if fleet[m.ID] = m; m.WithoutPrograms && len(p.in.Programs) > 0 {
			p.addReason("%s has never asked for programs", m.ID)
		}
	}
	for i := range p.in.Machines {
		if m := &p.in.Machines[i]; m.Interrupted {
			fleet[m.ID] = m // its jobs may soon need another machine
		}
	}

	// busySeconds has the seconds until the last job ends, by machine ID. The key "" stands for a new machine.
	busySeconds := map[string]float64{}
	numReasons := 0
	limits := p.limitedWork(fleet)
	for i := range p.in.Programs {
		k := p.countKind(&p.in.Programs[i], fleet, busySeconds, limits)
		if k.Queued+k.Running > 0 {
			p.out.Kinds = append(p.out.Kinds, k)
		}
		if k.IsLimited && numReasons < maxKindsInReason {
			numReasons++
			p.addReason("%s of kind %s caps its demand", describeCap(&p.in.Programs[i]), k.Kind)
		}
		if k.Outside > 0 && numReasons < maxKindsInReason {
			numReasons++
			p.addReason("workers outside the fleet can finish %s of kind %s in time", jobs.Plural(k.Outside, "queued job"), k.Kind)
		}
		if k.Unfit > 0 && numReasons < maxKindsInReason {
			numReasons++
			p.addReason("the fleet launches nothing for %s of kind %s: %s", jobs.Plural(k.Unfit, "job"), k.Kind, k.Why)
		}
	}
	var totalBusy float64
	for _, m := range p.active {
		totalBusy += busySeconds[m.ID]
	}
	p.programs.seconds.max = max(p.programs.seconds.max, totalBusy, busySeconds[""])
	p.programs.common.due.max += headroom * math.Sqrt(p.programs.common.variance.max) * p.cfg.DrainTime(p.in.Boot).Seconds()
	p.out.Work += p.programs.common.due.max * p.lanes
}

// countKind adds the demand of a kind's jobs that the fleet is running or can run, and of the expected arrivals.
func (p *planner) countKind(k *Program, fleet map[string]*Machine, busySeconds map[string]float64, limits map[string]*limitedWork) KindPlan {
	rest, _ := p.fleetWorkOf(k)
	queued := countQueued(rest.Queued)
	out := KindPlan{Kind: k.Kind, Queued: countQueued(k.Queued), Running: int64(len(k.Running)), Run: p.estimateDuration(k), Measured: k.Measured}
	out.Outside = out.Queued - queued

	t := p.cfg.DrainTime(p.in.Boot).Seconds()
	open := queued + int64(len(rest.Running))
	c := kindCounter{planner: p, kind: &rest, busySeconds: busySeconds, arrivalsPerJob: rest.Rate * t / float64(max(open, 1))}
	c.addQueued(&out)
	c.addRunning(fleet)

	out.IsLimited = capDemands(c.demands, allowedSlots(&rest, fleet, limits), t)
	p.programs.queued += queued - out.Unfit
	if out.IsLimited {
		p.programs.limited += queued - out.Unfit
	}
	for _, d := range c.demands {
		d.load.due.add(k, d.due)
		d.load.variance.add(k, d.variance)
		d.load.parallelism.add(k, d.parallelism)
	}

	if n := k.Unserved.Count; n > 0 {
		out.Queued += n
		out.Unfit += n
		out.Why = strings.TrimPrefix(out.Why+"; "+p.whyUnserved(k), "; ")
	}
	return out
}

// kindCounter collects the demands of one kind.
type kindCounter struct {
	*planner
	kind        *Program           // the work that is left for the fleet
	busySeconds map[string]float64 // see countPrograms
	// arrivalsPerJob is the number of jobs expected to arrive within the drain time, per open job. They are assumed to
	// have the same needs as that open job.
	arrivalsPerJob float64
	demands        []demand
}

// addQueued adds the queued jobs that the fleet can run, and describes the others in out.
func (c *kindCounter) addQueued(out *KindPlan) {
	handler := c.kind.Handler
	for _, q := range c.kind.Queued {
		if why := c.whyUnfit(handler, q.Needs); why != "" {
			out.Unfit += q.Count
			out.Why = why
		} else if q.Count > 0 {
			c.add(q.Needs, q.Count, out.Run, Instance{})
		}
	}
	if out.Unfit > 0 && handler != nil && c.in.blockingFailure(handler) != nil {
		out.Blocked = handler.Kind()
	}
}

// addRunning adds the jobs that run on the given machines.
func (c *kindCounter) addRunning(fleet map[string]*Machine) {
	for _, r := range c.kind.Running {
		if m := fleet[r.Worker]; m != nil {
			c.programs.running.add(c.kind, c.shareOf(c.kind, m.Type, r.Needs))
			left := (c.kind.Run - c.now.Sub(r.Since)).Abs() // an overdue job is expected to overrun by as much again
			c.add(r.Needs, 1, max(left, time.Millisecond), m.Instance)
		}
	}
}

// add adds count jobs that each have the given time left. For queued jobs, on is zero.
func (c *kindCounter) add(n jobs.Needs, count int64, left time.Duration, on Instance) {
	l := c.loadOf(n)
	machines := float64(count) * c.shareOf(c.kind, cmp.Or(on.Type, c.firstConfiguredType(l.types)), n)
	timeout := cmp.Or(n.Timeout, jobs.MaxTimeout)
	each := min(left, timeout).Seconds()
	c.programs.seconds.add(c.kind, machines*each)
	c.busySeconds[on.ID] = max(c.busySeconds[on.ID], each)

	t := c.cfg.DrainTime(c.in.Boot).Seconds()
	due := each
	if on.ID == "" {
		due *= queuedWeight
	}
	steady := machines * c.arrivalsPerJob * min(min(c.kind.Usual, timeout).Seconds(), t)
	share := machines / float64(count)
	c.demands = append(c.demands, demand{
		load: l, share: share, count: float64(count) * (1 + c.arrivalsPerJob),
		due: machines*min(due, t) + steady, variance: steady / t * share, parallelism: machines,
	})
}

func countQueued(queued []registry.QueuedJobs) (n int64) {
	for _, q := range queued {
		n += q.Count
	}
	return n
}

// firstConfiguredType returns the first configured type among types. An empty list means all types.
func (p *planner) firstConfiguredType(types []string) string {
	for _, name := range p.cfg.Types {
		if len(types) == 0 || slices.Contains(types, name) {
			return name
		}
	}
	return ""
}

// loadOf returns the load that jobs with the needs n count towards, and creates it if necessary.
func (p *planner) loadOf(n jobs.Needs) *load {
	types := p.in.Shapes.fittingTypes(n)
	// No type fits if the job is running on a type that is no longer configured.
	if len(types) == len(p.in.Shapes) || len(types) == 0 {
		return &p.programs.common
	}
	for _, l := range p.programs.restricted {
		if slices.Equal(l.types, types) {
			return l
		}
	}
	l := &load{types: types}
	p.programs.restricted = append(p.programs.restricted, l)
	return l
}

// planRestrictedSlots plans for the jobs that fit only some types. It returns the number of machines missing for these
// jobs; the slots to launch into, which it marks as occupied; and the capacity, in machines, that these jobs take from
// other jobs.
func (p *planner) planRestrictedSlots() (missing int, slots []Slot, taken float64) {
	t := p.cfg.DrainTime(p.in.Boot).Seconds()
	slices.SortStableFunc(p.programs.restricted, func(a, b *load) int { return cmp.Compare(len(a.types), len(b.types)) })
	used := map[*Machine]bool{}
	p.programs.isAssigned = used
	p.out.restricted = map[int][]string{}
	for _, l := range p.programs.restricted {
		want, have := ceil(l.due.max/t-epsilon), 0
		p.out.Want += want
		for _, m := range p.active {
			if have < want && !used[m] && slices.Contains(l.types, m.Type) {
				used[m], have = true, have+1
			}
		}
		taken += min(float64(have), l.due.max/t, l.parallelism.max)
		launches := max(0, min(want, ceil(l.parallelism.max-epsilon))-have)
		candidates := slices.DeleteFunc(slices.Clone(p.in.Slots), func(s Slot) bool { return !slices.Contains(l.types, s.Type) })
		for _, s := range p.cfg.pickFreeSlots(candidates, p.occupied, launches) {
			slots, p.occupied[s.Slot] = append(slots, s), true
			p.out.restricted[s.Slot] = l.types
		}
		missing += launches
		if have == 0 && launches > 0 {
			p.out.lacksType = true

			// Draining a busy worker to make room is useless if every zone has recently refused these types.
			mayHaveCapacity := func(s Slot) bool { return !slices.Contains(p.in.ShortTypes, s.Type) }
			p.isRoomUseful = p.isRoomUseful || slices.ContainsFunc(candidates, mayHaveCapacity)
		}
		p.addReason("%s wanted for jobs that only %s can run", jobs.Plural(want, "machine"), strings.Join(l.types, " or "))
	}
	return missing, slots, taken
}

// epsilon is a tolerance for floating-point error, so that shares that sum to one machine do not round up to two.
const epsilon = 1e-9

// estimateMachineSeconds computes the billed machine-seconds until all program jobs and machines have ended.
func (p *planner) estimateMachineSeconds() {
	if p.programs.seconds.max == 0 {
		return
	}
	var ages []time.Duration
	var booting time.Duration
	for _, m := range p.active {
		age := p.now.Sub(m.LaunchedAt)
		if ages = append(ages, age); m.Worker == nil {
			booting += max(0, p.in.Boot-age)
		}
	}
	for _, a := range p.out.Actions {
		if a.Do == Launch {
			ages, booting = append(ages, 0), booting+p.in.Boot
		}
	}
	// A limit prevents launches for now, so assume one later launch.
	if len(ages) == 0 {
		ages, booting = append(ages, 0), p.in.Boot
	}
	each := (p.programs.seconds.max + booting.Seconds()) / float64(len(ages))
	idle := min(p.cfg.longIdle(), p.cfg.hold()) // only the first machine idles this long
	for _, age := range ages {
		p.out.MachineSeconds += max(each+(idle+p.cfg.interval()).Seconds(), (p.cfg.minAge() - age).Seconds())
		idle = p.cfg.shortIdle()
	}
}

func (p *planner) whyPrograms() string {
	var open int64
	for _, k := range p.out.Kinds {
		open += k.Queued + k.Running
	}
	what := jobs.Plural(open, "job") + " of " + jobs.Plural(len(p.out.Kinds), "kind")
	if p.in.Jobs > 0 {
		what += " and " + jobs.Plural(p.in.Jobs, "hash job")
	}
	if p.out.Work == 0 {
		return what
	}
	return p.describeNeed("the backlog of " + what)
}
