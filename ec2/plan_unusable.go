package ec2

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// This file is the part of Plan that ends machines whatever the demand is.

// removeUnusable ends the machines that cost money without doing work, and collects the others in p.active.
func (p *planner) removeUnusable() {
	holders := map[int]string{} // instance ID, by slot
	for i := range p.in.Machines {
		m := &p.in.Machines[i]
		p.occupied[m.Slot] = true
		if m.State == ShuttingDown {
			continue // the slot stays occupied until the machine has ended
		}

		p.alive++
		if !p.endIfUnusable(m, holders) {
			p.active = append(p.active, m)
		}
	}
}

// endIfUnusable applies the first rule that ends a machine. Like each rule, it reports whether the machine is ending.
func (p *planner) endIfUnusable(m *Machine, holders map[int]string) bool {
	if m.Foreign {
		return p.endForeign(m) || p.endOverBudget(m)
	}
	return p.endOrdered(m) || p.endOverBudget(m) || p.endLost(m) || p.endObsolete(m, holders)
}

// endForeign drains a process of the other node, which this node cannot terminate.
func (p *planner) endForeign(m *Machine) bool {
	switch {
	case !m.DrainAt.IsZero():
	case m.Ordered != "":
		p.addAction(Drain, m, OperatorPause)
	case m.Quarantined != "":
		p.addAction(Drain, m, "its worker is quarantined: %s", m.Quarantined)
	default:
		return false
	}
	return true
}

// endOrdered carries out an end that an operator, EC2, a quarantine or an earlier decision has ordered.
func (p *planner) endOrdered(m *Machine) bool {
	switch {
	case m.Ending:
		p.addAction(Terminate, m, "its termination is not confirmed")
	case m.Ordered == Terminate:
		p.addAction(Terminate, m, OperatorPause)
	case m.State == Stopped:
		p.addAction(Terminate, m, "it is stopped, and its volume still costs money")
	case m.Quarantined != "" && !p.isBudgetSpent():
		p.endQuarantined(m)
	case !m.DrainAt.IsZero():
		if p.now.Sub(m.DrainAt) >= p.drainLimit(m) {
			p.addAction(Terminate, m, "it was ordered to drain %s ago and still runs", seconds(p.now.Sub(m.DrainAt)))
		}
	case m.Interrupted:
		p.addAction(Drain, m, "its worker has a Spot notice")
	case m.Ordered == Drain:
		p.addAction(Drain, m, OperatorPause)
	default:
		return false
	}
	return true
}

func (p *planner) drainLimit(m *Machine) time.Duration {
	if m.Interrupted {
		return drainLimit // its jobs may use the whole notice, which no TimeScale shortens
	}
	return p.cfg.Scaled(drainLimit)
}

// endOverBudget retires any machine once the budget is spent.
func (p *planner) endOverBudget(m *Machine) bool {
	if !p.isBudgetSpent() {
		return false
	}
	p.retire(m, "the day's budget of $%.2f is spent", max(0, p.cfg.BudgetPerDay))
	return true
}

// endLost lists a machine that seems lost as a suspect, and terminates it after suspectTime.
func (p *planner) endLost(m *Machine) bool {
	why := p.whyLost(m, p.now.Sub(m.LaunchedAt))
	if why == "" {
		return false
	}
	if p.in.PeerAway {
		p.addReason("%s is kept while the other node is away: %s", m.ID, why)
		return false
	}

	p.out.Suspects = append(p.out.Suspects, m.ID)
	if m.Worker == nil && m.Suspect.IsZero() {
		p.unregistered++
	}
	if !m.Suspect.IsZero() && p.now.Sub(m.Suspect) >= p.cfg.Scaled(suspectTime) {
		p.addAction(Terminate, m, "%s", why)
	}
	return true
}

// endObsolete retires a machine that is too old, or whose slot already has an entry in holders.
func (p *planner) endObsolete(m *Machine, holders map[int]string) bool {
	if other, isTaken := holders[m.Slot]; isTaken && m.Slot >= 0 && p.mayRetire(m) {
		p.retire(m, "slot %d belongs to %s, which is older", m.Slot, other)
		return true
	}
	holders[m.Slot] = m.ID

	if age := p.now.Sub(m.LaunchedAt); age >= maxAge && p.mayRetire(m) {
		p.retire(m, "it is %s old", seconds(age))
		return true
	}
	return false
}

// retireExcess retires the machines beyond Config.Max, highest slot first. There are such machines after the maximum
// was lowered, or after two leaders have filled different slots.
func (p *planner) retireExcess() {
	for i := len(p.active) - 1; i >= 0 && len(p.active) > p.cfg.Max; i-- {
		if m := p.active[i]; p.mayRetire(m) {
			p.retire(m, "--max-workers is %d", p.cfg.Max)
			p.active = slices.Delete(p.active, i, i+1)
		}
	}
	if excess := len(p.active) - p.cfg.Max; excess > 0 {
		p.addReason("the fleet exceeds --max-workers by %d until long jobs have ended and both nodes are up", excess)
	}
}

// mayRetire reports whether the machine is known to have no long job.
func (p *planner) mayRetire(m *Machine) bool { return !p.in.PeerAway && !p.hasLongProgram(m) }

func (p *planner) isBudgetSpent() bool {
	return p.cfg.BudgetPerDay != 0 && p.in.Spent >= p.cfg.BudgetPerDay
}

// endQuarantined terminates a machine whose worker is quarantined, once the worker has no leases. A node ends the leases
// when it learns of the quarantine, but the other node may learn of it later.
func (p *planner) endQuarantined(m *Machine) {
	switch {
	case p.in.PeerAway:
		// Keep the machine, because an operator may have lifted the quarantine at the peer. If the quarantine still
		// holds, the worker gets no jobs and ends at its idle timeout.
		p.addReason("%s is quarantined, and kept while the other node is away", m.ID)
	case m.worker().Leases > 0:
		p.addReason("%s is quarantined, and ends when its %s are requeued", m.ID, jobs.Plural(m.worker().Leases, "job"))
	default:
		p.addAction(Terminate, m, "its worker is quarantined: %s", m.Quarantined)
	}
}

// retire drains a machine that may have a worker, and terminates any other.
func (p *planner) retire(m *Machine, format string, args ...any) {
	if m.Worker == nil && !p.in.PeerAway {
		p.addAction(Terminate, m, format, args...)
		return
	}
	p.addAction(Drain, m, format, args...)
}

// whyLost returns why a machine seems lost, or "".
func (p *planner) whyLost(m *Machine, age time.Duration) string {
	switch {
	case p.isRunningProgram(m):
		// The worker is renewing a lease, so it is alive.
	case m.Worker != nil:
		if silent := p.now.Sub(m.Worker.SeenAt); silent >= p.cfg.Scaled(silenceLimit) {
			return "its worker has not reported for " + seconds(silent)
		}
	case m.Slot < 0 && age >= p.cfg.Scaled(slotlessRegisterLimit):
		return "it is in no slot, and has not registered in " + seconds(age)
	case age >= p.cfg.Scaled(registerLimit):
		return "it has not registered in " + seconds(age)
	}
	return ""
}
