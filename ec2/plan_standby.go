package ec2

import (
	"cmp"
	"slices"
	"time"

	"workmanager/jobs"
)

// This file keeps workers that the open jobs do not need: one for a stream of short jobs, and spare ones near the hourly
// limit. One worker, the standby, stays even without work while that limit is all that would prevent the launch of a
// replacement. Without the standby, the next job would wait for up to an hour.

const (
	// standbyIdle is the standby's idle timeout. It bounds the cost even if no further decision is made.
	standbyIdle = time.Hour
	// maxHold is the longest that other spare workers stay because of the hourly limit. It comes from simulation.
	maxHold = 10 * time.Minute
)

// reserveForStreams keeps one machine until its idle timeout for each kind that was recently active. Short jobs start
// and end between two decisions, so the machine would otherwise seem surplus, and the next job would launch another.
func (p *planner) reserveForStreams() {
	p.hasStream = p.now.Sub(p.in.ArrivedAt) < p.cfg.longIdle() // any machine can take hash jobs
	for i := range p.in.Programs {
		k := &p.in.Programs[i]
		if _, isNeeded := p.fleetWorkOf(k); !isNeeded || p.now.Sub(k.ActiveAt) >= p.cfg.longIdle() {
			continue
		}
		m := p.machineFor(k)
		if m == nil {
			continue
		}
		if !p.programs.reserved[m.ID] && len(k.Queued)+len(k.Running) == 0 {
			p.addReason("%s is kept for the next jobs of kind %s", m.ID, k.Kind)
		}
		p.programs.reserved[m.ID] = true
		p.hasStream = true
	}
}

// machineFor returns the machine to keep for a kind's next job, or nil if none can run it. It prefers a busy machine,
// which stays anyway, and then the one that the dispatcher fills first.
func (p *planner) machineFor(k *Program) *Machine {
	types := p.in.Shapes.fittingTypes(k.Needs)
	able := slices.DeleteFunc(slices.Clone(p.active), func(m *Machine) bool {
		if k.Handler != nil {
			return p.in.LeaderLacksHandlers || !m.canServe(k.Handler)
		}
		return m.WithoutPrograms || !slices.Contains(types, m.Type)
	})
	if len(able) == 0 {
		return nil
	}
	return slices.MinFunc(able, func(a, b *Machine) int {
		return cmp.Or(
			cmp.Compare(p.programs.oldest[b.ID], p.programs.oldest[a.ID]),
			jobs.CompareBool(a.Worker == nil, b.Worker == nil),
			cmp.Compare(a.ID, b.ID),
		)
	})
}

// holdForHourlyLimit returns the least time that a spare worker stays, so that shrinking does not spend the launches that
// a later burst needs. It is 0 far from the limit, and once the work has ended.
func (p *planner) holdForHourlyLimit() time.Duration {
	hasWork := p.hasStream || p.in.Jobs+p.programs.queued > 0 || p.programs.running.max > 0
	if !hasWork || p.cfg.HourLimit() == 0 || p.cfg.Max == 0 {
		return 0
	}
	// spare is the number of launches that would be left after filling the fleet. Each worker that ends takes one.
	spare := p.launchesLeft() - (p.cfg.Max - len(p.active))
	// The hold begins below ample, and grows slowly at first. The default limit leaves twice Max to spare, so the workers
	// of one batch end without a hold. While jobs keep arriving, a worker that ends is more likely to be launched again.
	ample := p.cfg.Max
	if p.hasStream {
		ample *= 2
	}
	used := max(1-float64(max(spare, 0))/float64(ample), 0)
	return p.cfg.Scaled(time.Duration(used * used * float64(maxHold)))
}

// chooseStandby chooses the healthy machine in the lowest slot as the standby. It chooses one that is booting or has not
// reported recently only if there is no other. It ignores which machine is busy, because the choice could otherwise move
// to a worker whose idle timeout has just expired.
func (p *planner) chooseStandby() {
	if p.cfg.Min > 0 || !p.isBlockedOnlyByHourlyLimit() {
		return
	}
	i := slices.IndexFunc(p.active, func(m *Machine) bool { return m.isHealthy() && p.hasReportedRecently(m) })
	if i < 0 {
		i = slices.IndexFunc(p.active, (*Machine).isHealthy)
	}
	if i >= 0 {
		p.standby = p.active[i]
	}
}

// isBlockedOnlyByHourlyLimit reports whether a non-zero hourly limit, and nothing else, would prevent the replacement of
// a worker. It need not check slots and quotas, because a worker that ends frees its slot and its share of the quota.
func (p *planner) isBlockedOnlyByHourlyLimit() bool {
	budget := p.cfg.BudgetPerDay
	switch {
	case !p.now.Before(p.in.NextLaunchAt):
		return false
	case p.cfg.Max == 0 || p.now.Before(p.in.PausedUntil):
		return false
	case budget == 0:
		return true
	}
	return p.in.Price > 0 && p.in.Spent+p.launchCost() <= budget
}

func (p *planner) hasReportedRecently(m *Machine) bool {
	return m.Worker != nil && p.now.Sub(m.Worker.SeenAt) < peerReportTTL
}

// isHealthy reports whether nothing suggests that an active machine will fail to take the next job.
func (m *Machine) isHealthy() bool {
	has := func(state VersionState) bool {
		return slices.ContainsFunc(m.Versions, func(v Version) bool { return v.State == state })
	}
	if m.WithoutPrograms || m.WithoutHandlers {
		return false
	}
	return !has(VersionFailed) || has(VersionReady) || has(VersionStarting)
}

// keepStandby gives the idle standby its timeout.
func (p *planner) keepStandby() {
	p.out.Idle[p.standby.ID] = standbyIdle
	p.addReason("%s stays until %s UTC, because --max-launches-per-hour is %d and allows no replacement before then",
		p.standby.ID, p.in.NextLaunchAt.UTC().Format(time.TimeOnly), p.cfg.HourLimit())
}
