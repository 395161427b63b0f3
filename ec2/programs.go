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
)

// This is the part of Plan for registered programs. A job takes a share of a machine, by its
// cores or its memory, and counts as that share of the lanes. Unlike a chain it cannot move.

const (
	// haste is the weight of queued programs: they start in their order, not the shortest first
	// as chains do, so they are planned for half the drain time. spare is the capacity beyond
	// steady arrivals, in standard deviations (square-root staffing). Both are from simulation.
	haste, spare = 2, 0.3
	// maxRuns is how many ended runs stand behind the mean of a kind, at most.
	maxRuns = 100
	// maxNoted bounds the kinds that the reason of a decision names.
	maxNoted = 3
	// noSandbox is why no more instances are launched for programs.
	noSandbox = "its last instances never asked for programs: their log says why; 'workmanager fleet pause' and then 'fleet resume' tries again"
)

// Program is the backlog of a kind with the jobs that keep arriving.
type Program struct {
	jobs.ProgramBacklog
	Rate  float64       // jobs a second
	Usual time.Duration // that one of them will run
}

// KindPlan is what a decision has counted for a kind with open jobs.
type KindPlan struct {
	Kind            string
	Queued, Running int64
	Run             time.Duration // of one job
	Measured        bool          // Run is the mean of ended runs
	Unfit           int64         // of Queued: nothing is launched for them,
	Why             string        // for this reason
}

// Shapes is what a worker has on each type of machine. A type that is missing runs no programs.
type Shapes map[string]jobs.Needs

// fitting returns the types that can run a job, sorted.
func (s Shapes) fitting(n jobs.Needs) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool {
		has := s[name]
		return !has.Fits(n.Class()) || has.Memory > 0 && n.Memory > has.Memory
	})
}

// lack says why no type can run a job, "" if one can.
func (s Shapes) lack(n jobs.Needs) string {
	var most jobs.Needs
	for _, has := range s {
		most = jobs.Needs{Cores: max(most.Cores, has.Cores), Memory: max(most.Memory, has.Memory), Arch: has.Arch}
	}
	none := func(n jobs.Needs) bool { return len(s.fitting(n)) == 0 }
	switch {
	case !none(n):
		return ""
	case len(s) == 0:
		return "its workers run programs only for a node with --keys"
	case n.Arch == jobs.NoArch:
		return "only the submitter has what it takes"
	case none(jobs.Needs{Arch: n.Arch}):
		return fmt.Sprintf("no type fits: %s is needed, and its machines are %s", n.Arch, most.Arch)
	case none(jobs.Needs{Cores: n.Cores}):
		return fmt.Sprintf("no type fits: %d cores are needed, and the largest has %d", n.Cores, most.Cores)
	case none(jobs.Needs{Memory: n.Memory}):
		return fmt.Sprintf("no type fits: %s MiB of memory are needed, and the largest has %s", jobs.Commas(n.Memory>>20), jobs.Commas(most.Memory>>20))
	}
	return fmt.Sprintf("no type fits: none has both %d cores and %s MiB of memory", n.Cores, jobs.Commas(n.Memory>>20))
}

// share returns the part of a machine that a job takes.
func (s Shapes) share(machineType string, n jobs.Needs) float64 {
	has := s[machineType]
	atOnce := int64(has.Cores / max(n.Cores, 1))
	if n.Memory > 0 && has.Memory > 0 {
		atOnce = min(atOnce, has.Memory/n.Memory)
	}
	return 1 / float64(max(atOnce, 1))
}

// unfit says why nothing is launched for a job, "" if something is.
func (in *Input) unfit(n jobs.Needs) string {
	why := in.Shapes.lack(n)
	if why == "" && in.WithoutPrograms >= failLimit {
		return noSandbox
	}
	return why
}

// load is work of programs, in machines.
type load struct {
	types    []string // that can do it
	due      float64  // machine-seconds within the drain time
	variance float64  // of the machines that arriving jobs keep busy
	atOnce   float64  // machines that it can keep busy
}

// programs is what a planner knows of programs.
type programs struct {
	oldest  map[string]time.Duration // run of each worker that has one
	common  load                     // that every type can do
	special []*load                  // that only some can
	running float64                  // machines that the runs would fill
	queued  int64                    // jobs that the fleet can do
	seconds float64                  // of machines, for all jobs
}

// findRuns notes which machines run programs.
func (p *planner) findRuns() {
	p.programs.oldest = map[string]time.Duration{}
	for _, k := range p.in.Programs {
		for _, r := range k.Running {
			p.programs.oldest[r.Worker] = max(p.programs.oldest[r.Worker], p.now.Sub(r.Since), 1)
		}
	}
}

// runs reports whether a machine runs a program.
func (p *planner) runs(m *Machine) bool { return p.programs.oldest[m.ID] > 0 }

// longRun reports whether too much would be lost if the machine drained: a program starts again.
func (p *planner) longRun(m *Machine) bool { return p.programs.oldest[m.ID] > p.cfg.shortIdle() }

// runTime returns how long a queued job of a kind will run. The runs that end first are the
// short ones, so those that are overdue count too, as if they were half done.
func (p *planner) runTime(k *Program) time.Duration {
	var ended, overdue, sum float64
	most := jobs.MaxTimeout
	if k.Measured { // one run of a day says little about runs of a second
		ended, most = float64(min(k.Ended, maxRuns)), k.Run+p.cfg.DrainTime(p.in.Boot)
	}
	var ages []time.Duration
	for _, r := range k.Running {
		age := p.now.Sub(r.Since)
		if ages = append(ages, age); age > k.Run {
			overdue, sum = overdue+1, sum+float64(min(2*age-k.Run, most))
		}
	}
	if overdue == 0 {
		return k.Run
	}
	// If all are overdue the kind has changed.
	return max(time.Duration((ended*float64(k.Run)+sum)/(ended+overdue)), slices.Min(ages))
}

// countPrograms adds the programs to the work and to the workers needed.
func (p *planner) countPrograms() {
	own := map[string]*Machine{}
	for _, m := range p.active {
		if own[m.ID] = m; m.WithoutPrograms && len(p.in.Programs) > 0 {
			p.note("%s has never asked for programs", m.ID)
		}
	}
	last := map[string]float64{} // seconds until the last run ends, by machine; "" is a new one
	noted := 0
	for i := range p.in.Programs {
		k := p.countKind(&p.in.Programs[i], own, last)
		if k.Queued+k.Running > 0 {
			p.out.Kinds = append(p.out.Kinds, k)
		}
		if k.Unfit > 0 && noted < maxNoted {
			noted++
			p.note("the fleet launches nothing for %s of kind %s: %s", jobs.Plural(k.Unfit, "job"), k.Kind, k.Why)
		}
	}
	var held float64
	for _, m := range p.active {
		held += last[m.ID]
	}
	p.programs.seconds = max(p.programs.seconds, held, last[""])
	p.programs.common.due += spare * math.Sqrt(p.programs.common.variance) * p.cfg.DrainTime(p.in.Boot).Seconds()
	p.out.Work += p.programs.common.due * p.lanes
}

// countKind adds the jobs of a kind that the fleet does or can do.
func (p *planner) countKind(k *Program, own map[string]*Machine, last map[string]float64) KindPlan {
	out := KindPlan{Kind: k.Kind, Running: int64(len(k.Running)), Run: p.runTime(k), Measured: k.Measured}
	for _, q := range k.Queued {
		out.Queued += q.Count
	}
	t := p.cfg.DrainTime(p.in.Boot).Seconds()
	coming := k.Rate * t / float64(max(out.Queued+out.Running, 1)) // for each open job, and like it
	add := func(n jobs.Needs, count int64, left time.Duration, on Instance) {
		l := p.loadOf(n)
		machines := float64(count) * p.in.Shapes.share(cmp.Or(on.Type, p.firstOf(l.types)), n)
		limit := cmp.Or(n.Timeout, jobs.MaxTimeout)
		each := min(left, limit).Seconds()
		due, steady := each, machines*coming*min(min(k.Usual, limit).Seconds(), t)
		if on.ID == "" {
			due *= haste
		}
		l.due += machines*min(due, t) + steady
		l.variance += steady / t * machines / float64(count)
		l.atOnce += machines * (1 + coming)
		p.programs.seconds += machines * each
		last[on.ID] = max(last[on.ID], each)
	}
	for _, q := range k.Queued {
		if why := p.in.unfit(q.Needs); why != "" {
			out.Unfit, out.Why = out.Unfit+q.Count, why
		} else if q.Count > 0 {
			p.programs.queued += q.Count
			add(q.Needs, q.Count, out.Run, Instance{})
		}
	}
	for _, r := range k.Running {
		if m := own[r.Worker]; m != nil { // one that is overdue is expected to be so for as long again
			p.programs.running += p.in.Shapes.share(m.Type, r.Needs)
			add(r.Needs, 1, max((k.Run-p.now.Sub(r.Since)).Abs(), time.Millisecond), m.Instance)
		}
	}
	return out
}

// firstOf returns which of the types is launched first; none stands for all.
func (p *planner) firstOf(types []string) string {
	for _, name := range p.cfg.Types {
		if len(types) == 0 || slices.Contains(types, name) {
			return name
		}
	}
	return ""
}

// loadOf returns the load that a job belongs to.
func (p *planner) loadOf(n jobs.Needs) *load {
	types := p.in.Shapes.fitting(n)
	if len(types) == len(p.in.Shapes) || len(types) == 0 { // or it runs on a type of earlier settings
		return &p.programs.common
	}
	for _, l := range p.programs.special {
		if slices.Equal(l.types, types) {
			return l
		}
	}
	l := &load{types: types}
	p.programs.special = append(p.programs.special, l)
	return l
}

// specialSlots returns how many machines are missing for jobs that only some types can run, and
// the slots that there are for them, which it occupies. The capacity that such jobs take is not
// there for others; taken is that in machines.
func (p *planner) specialSlots() (missing int, slots []Slot, taken float64) {
	t := p.cfg.DrainTime(p.in.Boot).Seconds()
	slices.SortStableFunc(p.programs.special, func(a, b *load) int { return cmp.Compare(len(a.types), len(b.types)) })
	used := map[*Machine]bool{}
	for _, l := range p.programs.special {
		want, have := ceil(l.due/t-rounding), 0
		p.out.Want += want
		for _, m := range p.active {
			if have < want && !used[m] && slices.Contains(l.types, m.Type) {
				used[m], have = true, have+1
			}
		}
		taken += min(float64(have), l.due/t)
		able := slices.DeleteFunc(slices.Clone(p.in.Slots), func(s Slot) bool { return !slices.Contains(l.types, s.Type) })
		for _, s := range pick(able, p.occupied, want-have) {
			slots, p.occupied[s.Slot] = append(slots, s), true
		}
		missing += want - have
		p.note("%s wanted for jobs that only %s can run", jobs.Plural(want, "machine"), strings.Join(l.types, " or "))
	}
	return missing, slots, taken
}

// rounding keeps a sum of shares that is one machine from counting as two.
const rounding = 1e-9

// estimate computes for how long machines will be paid until the programs are done and the
// machines have ended.
func (p *planner) estimate() {
	if p.programs.seconds == 0 {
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
	if len(ages) == 0 { // a limit holds it for now
		ages, booting = append(ages, 0), p.in.Boot
	}
	each := (p.programs.seconds + booting.Seconds()) / float64(len(ages))
	idle := min(p.cfg.longIdle(), p.cfg.hold()) // of the last one
	for _, age := range ages {
		p.out.MachineSeconds += max(each+(idle+p.cfg.interval()).Seconds(), (p.cfg.minAge() - age).Seconds())
		idle = p.cfg.shortIdle()
	}
}

// whyPrograms says what the work is if there are programs.
func (p *planner) whyPrograms() string {
	var open int64
	for _, k := range p.out.Kinds {
		open += k.Queued + k.Running
	}
	what := jobs.Plural(open, "job") + " of " + jobs.Plural(len(p.out.Kinds), "kind")
	if p.in.Jobs > 0 {
		what += " and " + jobs.Plural(p.in.Jobs, "chain")
	}
	if p.out.Work == 0 {
		return what
	}
	return fmt.Sprintf("%s: %.0f machine-seconds are wanted within %s, against %.0f of %s",
		what, p.out.Work/p.lanes, seconds(p.cfg.DrainTime(p.in.Boot)), p.out.Capacity/p.lanes, jobs.Plural(p.out.Have, "worker"))
}
