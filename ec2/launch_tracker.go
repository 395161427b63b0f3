package ec2

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// launchTracker knows what may be launched, and at what price. It learns from the results of launches, and from the ends
// of instances.
type launchTracker struct {
	env
	jitter       func(n int64) int64 // returns a random number in [0, n)
	ledger       ledger
	counts       launchCounts
	allowance    allowance
	pause        launchPause
	spotPrices   spotPrices
	spot         spotState
	stall        stallState
	unregistered int // launches in a row that never registered
}

// launchCounts has the times of the last hour's launches, and the totals since this process started.
type launchCounts struct {
	lastHour          []time.Time
	launched, refused int64
	// unanswered has the times of the launches of unknown outcome, by token. They count once their instance is listed.
	unanswered map[string]time.Time
}

// spotPrices has the Spot prices in dollars an hour, and when they were read.
type spotPrices struct {
	byOffer map[Offer]float64
	at      time.Time
}

func newLaunchTracker(e env, jitter func(int64) int64) launchTracker {
	return launchTracker{
		env: e, jitter: jitter, ledger: newLedger(*e.cfg),
		counts:    launchCounts{unanswered: map[string]time.Time{}},
		allowance: allowance{isUnused: map[string]bool{}},
	}
}

// fillInput sets the fields of in that determine what may be launched.
func (t *launchTracker) fillInput(now time.Time, in *Input) {
	in.Slots = t.freeSlots(now)
	in.QuotaMax, in.ShortTypes = t.ledger.quotaMax(now), t.ledger.shortTypes(now)
	in.LaunchesLastHour, in.Allowed = len(t.counts.lastHour), t.allowance.eligibleVersions(now)
	in.Unregistered = t.unregistered

	in.PausedUntil, in.Pause = t.pause.until, t.pause.why.text
	if t.pause.blocked != "" {
		in.PausedUntil, in.Pause = now.Add(t.cfg.interval()), t.pause.blocked
		in.Slots = nil // their subnets and prices may be unknown
	}
	if t.pause.isByOperator() {
		in.PausedUntil, in.Pause = now.Add(t.cfg.interval()), OperatorPause
	}
	in.Price = t.nextPrice(in.Slots)
}

// freeSlots returns the slots that may be filled. It omits those whose cost would escape the budget, unless that leaves
// none: Plan then gives the reason.
func (t *launchTracker) freeSlots(now time.Time) []Slot {
	free := t.ledger.freeSlots(now, t.inventory.aliveByQuota(now))
	if !slices.ContainsFunc(free, t.isAccountable) {
		return free
	}
	return slices.DeleteFunc(free, func(x Slot) bool { return !t.isAccountable(x) })
}

// isFullWithout reports whether the other slots may already have Max instances, counting the launches of unknown
// outcome. Repeating the slot's own launch adds no instance.
func (t *launchTracker) isFullWithout(now time.Time, slot int) bool {
	n := 0
	isCounted := map[int]bool{slot: true}
	for _, m := range t.inventory.machines {
		if m.mayBeAlive(now) {
			n++
			isCounted[m.Slot] = true
		}
	}
	for k := range t.ledger.slots {
		if now.Before(t.ledger.slots[k].unansweredUntil) && !isCounted[k] {
			n++
		}
	}
	return n >= t.cfg.Max
}

// price returns the price of an offer in dollars an hour, or 0 if it is unknown.
func (t *launchTracker) price(o Offer) float64 {
	if o.Spot {
		return t.spotPrices.byOffer[o]
	}
	return t.cfg.Prices[o.Type]
}

// isAccountable reports whether the slot's price is known, or there is no budget that needs it.
func (t *launchTracker) isAccountable(x Slot) bool {
	return t.cfg.BudgetPerDay == 0 || t.price(x.Offer) > 0
}

// nextPrice returns the hourly price of the next launch, for Input.Price. While a cooldown or a quota leaves no free
// slot, it uses the price of the first slot, so that a shortage is not reported as an unknown price.
func (t *launchTracker) nextPrice(free []Slot) float64 {
	if len(free) > 0 {
		return t.price(free[0].Offer)
	}
	first := t.cfg.Offer(0)
	return cmp.Or(t.price(first), t.cfg.Prices[first.Type])
}

// countLaunch counts a new instance towards the hourly limit.
func (t *launchTracker) countLaunch(at time.Time) {
	t.allowance.countLaunch(at, len(t.counts.lastHour) >= t.cfg.HourLimit())
	t.counts.lastHour = append(t.counts.lastHour, at)
	slices.SortFunc(t.counts.lastHour, time.Time.Compare)
}

// dropOld forgets the launches that no longer count towards the hourly limit.
func (t *launchTracker) dropOld(now time.Time) {
	isOld := func(at time.Time) bool { return now.Sub(at) >= time.Hour }
	t.counts.lastHour = slices.DeleteFunc(t.counts.lastHour, isOld)
	maps.DeleteFunc(t.counts.unanswered, func(_ string, at time.Time) bool { return isOld(at) })
}

// explain adds the cooldowns to the reason of a decision, if there is work.
func (t *launchTracker) explain(now time.Time, why string, in Input) string {
	if !t.inventory.listing.failingSince.IsZero() {
		why += fmt.Sprintf("; EC2 has not listed the fleet since %s, so its instances are requested zone by zone", t.inventory.listing.failingSince.UTC().Format(time.TimeOnly))
	}
	if in.Jobs > 0 || len(in.Programs) > 0 || t.cfg.Min > 0 {
		for _, a := range t.ledger.explain(now) {
			why += "; " + a
		}
	}
	return why
}
