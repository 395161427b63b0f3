package ec2

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs/registry"
)

// This file is the part of Plan that decides how many machines to launch, and into which slots.

// planLaunches fills as many slots as the work needs and the limits allow.
func (p *planner) planLaunches() {
	have := len(p.active)
	missing, restricted, taken := p.planRestrictedSlots()
	common := max(p.countLaunchesForWork(taken), p.cfg.Min-have-len(restricted), 0)
	if p.programs.extraLaunchReason != "" {
		common = max(common, 1)
		p.addReason("%s", p.programs.extraLaunchReason)
	}
	p.launchesNeeded = common + missing
	if p.launchesNeeded == 0 {
		if have == 0 && p.in.Outside > 0 {
			p.addReason("nothing is launched for jobs that workers outside the fleet hold")
		} else if p.out.Want > have {
			p.addReason("nothing is launched for jobs that are only expected")
		}
		return
	}

	free := slices.Concat(restricted, p.cfg.pickFreeSlots(p.in.Slots, p.occupied, common))
	limits := p.launchLimits()
	limits.add(HeldSlots, len(free), "no slot is usable: all are taken or in cooldown")
	n := p.applyLimits(p.launchesNeeded, limits)
	if p.out.lacksType && len(restricted) > 0 {
		p.makeRoom(limits)
	}

	if extra := min(n, have+n-max(p.out.Want, p.cfg.Min)); extra > 0 && p.programs.extraLaunchReason == "" && missing == 0 {
		p.addReason("the boot time calls for %d more", extra)
	}
	for _, s := range free[:n] {
		p.out.Actions = append(p.out.Actions, Action{Do: Launch, Slot: s, Why: p.whyLaunch()})
	}
}

// countLaunchesForWork returns the launches needed by the jobs that fit every type. It first lowers the capacity by
// the machines that other jobs have taken.
func (p *planner) countLaunchesForWork(taken float64) int {
	t := p.cfg.DrainTime(p.in.Boot)
	p.out.Capacity = max(0, p.out.Capacity-taken*p.lanes*t.Seconds())
	if p.out.Work <= p.out.Capacity {
		return 0
	}

	needed := ceil((p.out.Work - p.out.Capacity) / (p.lanes * max(p.cfg.minAge(), t-p.in.Boot).Seconds()))
	// A machine that the open jobs leave empty would end at its idle timeout, and be launched again.
	fillable := ceil(float64(p.in.Jobs-p.in.Outside)/p.lanes + max(0, p.programs.common.parallelism.max+taken-epsilon))
	return min(needed, fillable-len(p.active))
}

// launchLimit is the number of launches that one Limit allows now.
type launchLimit struct {
	held    Limit
	allowed int
	why     string
}

type launchLimits []launchLimit

func (l *launchLimits) add(held Limit, allowed int, format string, args ...any) {
	*l = append(*l, launchLimit{held, max(allowed, 0), fmt.Sprintf(format, args...)})
}

// applyLimits returns how many of n launches are allowed, and records each limit that lowers the number.
func (p *planner) applyLimits(n int, limits launchLimits) int {
	for _, l := range limits {
		if l.allowed < n {
			n = l.allowed
			p.out.Held, p.out.whyHeld = l.held, l.why
			p.addReason("%s", l.why)
		}
	}
	return n
}

// launchLimits returns the limits that apply to a launch into any slot.
func (p *planner) launchLimits() (l launchLimits) {
	l.add(HeldMax, p.cfg.Max-p.alive, "--max-workers is %d", p.cfg.Max)
	if p.in.QuotaMax > 0 {
		p.out.MaxNow = min(p.out.MaxNow, p.in.QuotaMax)
		l.add(HeldQuota, p.in.QuotaMax-p.alive, "EC2 allows no more than %d for now", p.in.QuotaMax)
	}
	l.add(HeldHour, p.launchesLeft(), "--max-launches-per-hour is %d, and %d were made", p.cfg.HourLimit(), p.in.LaunchesLastHour)
	p.addBudgetLimit(&l)
	p.addPauseLimit(&l)
	p.addUnhealthyLimit(&l)
	return l
}

func (p *planner) addBudgetLimit(l *launchLimits) {
	switch budget := p.cfg.BudgetPerDay; {
	case budget == 0:
	case budget < 0:
		l.add(HeldBudget, 0, "--budget-per-day is 0")
	case p.in.Price <= 0:
		l.add(HeldPrice, 0, "the price of a launch is unknown, so the budget cannot be enforced: set --prices")
	default:
		l.add(HeldBudget, int(min((budget-p.in.Spent)/p.launchCost(), 1e9)), "$%.2f of the day's $%.2f are spent", p.in.Spent, budget)
	}
}

// addPauseLimit adds the limit of a pause, or of launches that never registered.
func (p *planner) addPauseLimit(l *launchLimits) {
	switch {
	case p.now.Before(p.in.PausedUntil) && p.in.Pause == OperatorPause:
		l.add(HeldOperator, 0, "launches pause: %s", OperatorPause)
	case p.now.Before(p.in.PausedUntil):
		held := HeldRefused
		switch {
		case p.in.Unregistered >= failLimit:
			held = HeldUnregistered
		case p.in.Unhealthy >= failLimit:
			held = HeldUnhealthy
		}
		l.add(held, 0, "launches pause until %s: %s", p.in.PausedUntil.UTC().Format(time.TimeOnly), p.in.Pause)
	case p.unregistered > 0 && p.in.Unregistered+p.unregistered >= failLimit:
		l.add(HeldUnregistered, 0, "%d launches in a row never registered", p.in.Unregistered+p.unregistered)
	case p.in.Unregistered >= failLimit:
		booting := p.countMachines(func(m *Machine) bool { return m.Worker == nil })
		l.add(HeldUnregistered, 1-booting, "%d launches in a row never registered, so one at a time is tried", p.in.Unregistered)
	}
}

func (p *planner) addUnhealthyLimit(l *launchLimits) {
	if p.in.Unhealthy >= failLimit {
		unproven := p.countMachines(func(m *Machine) bool { return m.Unproven && !m.Ending && !m.State.Dead() })
		l.add(HeldUnhealthy, 1-unproven, "%d workers in a row were quarantined, so one at a time is tried", p.in.Unhealthy)
	}
}

func (p *planner) countMachines(match func(*Machine) bool) (n int) {
	for i := range p.in.Machines {
		if match(&p.in.Machines[i]) {
			n++
		}
	}
	return n
}

// launchCost returns the dollars that the budget must have left for a launch.
func (p *planner) launchCost() float64 {
	return p.in.Price * max(p.cfg.minAge(), p.cfg.DrainTime(p.in.Boot)+p.in.Boot).Hours()
}

// pickFreeSlots returns up to n of the slots that are not occupied. It fills the first Max slots in order, and picks
// stand-ins from the first one on that is missing from the list.
func (c Config) pickFreeSlots(slots []Slot, occupied map[int]bool, n int) []Slot {
	n = min(n, c.Max)
	var out []Slot
	hasGap := false
	for k := 0; k < c.Max && len(out) < n; k++ {
		if len(slots) == 0 || slots[0].Slot != k {
			hasGap = true
			if occupied[k] {
				continue
			}
			break
		}
		if !occupied[k] {
			out = append(out, slots[0])
		}
		slots = slots[1:]
	}

	if !hasGap || len(out) == n {
		return out
	}
	return append(out, c.pickStandIns(slots, occupied, n-len(out))...)
}

// pickStandIns returns up to n of the slots that are not occupied: Spot first, and then in the order of Types.
func (c Config) pickStandIns(slots []Slot, occupied map[int]bool, n int) []Slot {
	rank := func(s Slot) int {
		if s.Spot {
			return slices.Index(c.Types, s.Type)
		}
		return len(c.Types) + slices.Index(c.Types, s.Type)
	}
	free := slices.DeleteFunc(slices.Clone(slots), func(s Slot) bool { return occupied[s.Slot] })
	slices.SortFunc(free, func(a, b Slot) int { return cmp.Or(rank(a)-rank(b), a.Slot-b.Slot) })
	return free[:min(n, len(free))]
}

// makeRoom retires a machine of a full fleet, for jobs that none of its machines can run.
func (p *planner) makeRoom(limits launchLimits) {
	isObstacle := func(l launchLimit) bool { return l.allowed == 0 && l.held != HeldMax }
	if len(p.active) != p.cfg.Max || p.alive > p.cfg.Max || slices.ContainsFunc(limits, isObstacle) {
		return
	}
	for i, m := range slices.Backward(p.active) {
		isBusy := m.worker().Leases > 0 || p.isRunningProgram(m)
		if isBusy && !p.isRoomUseful {
			continue
		}
		if m.Worker != nil && !p.hasLongProgram(m) && !p.programs.isAssigned[m] {
			p.retire(m, "queued jobs need another type, and --max-workers is %d", p.cfg.Max)
			p.active = slices.Delete(p.active, i, i+1)
			return
		}
	}
	if !p.isRoomUseful {
		p.addReason("no busy worker is drained for a type that every zone has recently refused")
	}
}

// claimAllowance is called for a version that needs a machine. If the version has not used its allowance, this decision
// may exceed the hourly limit by one launch.
func (p *planner) claimAllowance(version *registry.Program) {
	if p.in.Allowed[version.ID.String()] {
		p.programs.hasAllowance = true
	}
}

// launchesLeft returns how many launches the hourly limit permits now.
func (p *planner) launchesLeft() int {
	limit := p.cfg.HourLimit()
	left := limit - p.in.LaunchesLastHour
	if limit > 0 && p.programs.hasAllowance {
		return max(left, 1)
	}
	return left
}
