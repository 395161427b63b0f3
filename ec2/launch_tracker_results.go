package ec2

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
)

const (
	// unverifiedRetry is the pause between launches while AWS verifies the account.
	unverifiedRetry = time.Minute

	quotaLimitTTL   = 5 * time.Minute  // how long a quota counts as used up after a refusal
	launchPauseTime = 15 * time.Minute // how long launches pause after an invalid launch or repeated failures
	minThrottle     = 10 * time.Second // minThrottle and maxThrottle bound the backoff after a throttled call
	maxThrottle     = 5 * time.Minute
)

// recordLaunch records the result of a launch and describes it. tryOther reports whether to try another slot.
func (t *launchTracker) recordLaunch(now time.Time, x Slot, i Instance, err error) (outcome string, tryOther bool) {
	var refusal *Refusal
	switch {
	case err == nil:
		outcome = t.recordInstance(now, x, i)
	case errors.As(err, &refusal):
		outcome, tryOther = t.recordRefusal(now, x, refusal)
		outcome = refusal.Error() + "; " + outcome
	default:
		outcome, tryOther = t.recordNoAnswer(now, x, err)
	}
	return outcome, tryOther
}

// recordInstance records the instance that a launch has returned, which an earlier request may have created.
func (t *launchTracker) recordInstance(now time.Time, x Slot, i Instance) (outcome string) {
	t.pause.throttle = 0
	t.ledger.markAnswered(x.Slot)
	m := t.inventory.machines[i.ID]
	hasEnded := i.State.Dead() || m != nil && m.isDead()
	t.ledger.advance(x.Slot, newGenState(x.Gen, hasEnded))
	if hasEnded {
		return fmt.Sprintf("%s of generation %d has ended; the next generation is requested", i.ID, x.Gen)
	}

	t.spot.set(t.ledger.spotRefusal(now, x.Offer))
	listedBy := now.Add(t.cfg.Scaled(describeLag))
	if m != nil {
		m.presumedAliveUntil = listedBy
		return i.ID + " is already running"
	}

	t.countLaunch(now)
	t.counts.launched++
	delete(t.ledger.shortAt, poolOf(x.Offer))
	i.Slot, i.Gen, i.Offer = x.Slot, x.Gen, x.Offer
	i.LaunchedAt = now
	t.inventory.machines[i.ID] = &machine{Instance: i, isLaunchedHere: true, launchedAt: now, seenAt: now, presumedAliveUntil: listedBy, price: t.price(x.Offer)}
	t.log.Info("fleet launch", "instance", i.ID, "slot", x.Slot, "gen", x.Gen, "type", x.Type, "zone", x.Zone, "spot", x.Spot)
	return i.ID
}

// recordNoAnswer records a launch whose outcome is unknown.
func (t *launchTracker) recordNoAnswer(now time.Time, x Slot, err error) (outcome string, tryOther bool) {
	t.counts.unanswered[t.cfg.Token(x.Slot, x.Gen)] = now
	t.ledger.markUnanswered(now, x.Slot)
	t.stall.noteRefusal(now, HeldRefused, "no answer")

	// One zone may fail while another works. A network error is not specific to a zone.
	if errors.As(err, new(*ServiceError)) && (!t.inventory.listing.failingSince.IsZero() || t.ledger.countServiceError(x) >= maxServiceErrors) {
		pause := t.ledger.startZoneCooldown(now, x.Offer, "EC2 returns server errors there")
		return fmt.Sprintf("no answer (%v); the zone is in cooldown for %s", err, pause), true
	}
	return fmt.Sprintf("no answer (%v); the same launch is retried", err), false
}

// recordRefusal blocks the launches that EC2 would refuse for the same reason.
func (t *launchTracker) recordRefusal(now time.Time, x Slot, refusal *Refusal) (outcome string, tryOther bool) {
	t.counts.refused++
	if refusal.Kind != Throttled {
		t.pause.throttle = 0
	}
	if refusal.Kind != Ended {
		t.stall.noteRefusal(now, refusal.limit(), refusal.Code)
	}

	switch refusal.Kind {
	case Ended:
		t.ledger.advance(x.Slot, newGenState(x.Gen, true))
		return fmt.Sprintf("generation %d has ended, the next one is requested", x.Gen), false

	case Capacity:
		t.ledger.shortAt[poolOf(x.Offer)] = now
		t.ledger.markAnswered(x.Slot)
		pause := t.ledger.startCooldown(now, x.Offer, refusal.Code)
		return "in cooldown for " + pause.String(), true

	case NoSpot:
		t.ledger.exclude(now, spotDisabledTime, refusal.Code, func(o Offer) bool { return o.Spot })
		return "only on-demand instances are launched for a day", true

	case FreePlan:
		isSameType := func(o Offer) bool { return o.Type == x.Type }
		if t.ledger.exclude(now, launchPauseTime, "the account's Free plan excludes this type", isSameType) {
			return "other types are tried", true
		}
		t.pause.extend(now.Add(launchPauseTime), freePlanPause)
		t.log.Error("launch rejected", "code", refusal.Code, "text", freePlanPause.text)
		return "launches pause for " + launchPauseTime.String(), false

	case Unverified:
		if t.pause.why.cause != causeUnverified {
			t.log.Warn("launch rejected", "code", refusal.Code, "text", unverifiedPause.text)
		}
		t.pause.extend(now.Add(t.cfg.Scaled(unverifiedRetry)), unverifiedPause)
		return unverifiedPause.text, false

	case Mismatch:
		pause := t.ledger.handleMismatch(now, t.inventory.listing.completeAt, x)
		if pause == 0 {
			return fmt.Sprintf("no instance has generation %d, the next one is requested", x.Gen), false
		}
		return "the slot is blocked for " + pause.String(), false

	case Quota:
		t.ledger.markAnswered(x.Slot)
		limit := t.inventory.aliveByQuota(now)[x.quotaName()]
		t.ledger.limitQuota(now, x.Offer, limit, refusal.Code)
		if t.ledger.quotaMax(now) > 0 {
			return fmt.Sprintf("at most %s for %s", jobs.Plural(t.ledger.quotaMax(now), "worker"), quotaLimitTTL), false
		}
		return fmt.Sprintf("at most %d %s for %s", limit, x.quotaName(), quotaLimitTTL), true

	case Throttled:
		if t.ledger.throttledAt.IsZero() {
			t.ledger.throttledAt = now
		}
		if t.pause.throttle == 0 || t.pause.throttledSince.IsZero() {
			t.pause.throttledSince = now
		}
		t.pause.throttle = min(max(2*t.pause.throttle, minThrottle), maxThrottle)
		if t.pause.throttle == maxThrottle { // the search does not advance, so its refusals are outdated
			t.ledger.throttledAt = time.Time{}
		}
		wait := time.Duration(t.jitter(int64(t.pause.throttle))) + time.Second
		t.pause.extend(now.Add(wait), pauseReason{causeOther, refusal.Code})
		return "retried in " + seconds(wait), false
	}

	// The code does not show whether a policy or a setting rules out this offer or all of them.
	t.log.Error("launch rejected", "offer", x.Offer, "code", refusal.Code, "text", refusal.Text)
	if t.ledger.exclude(now, launchPauseTime, refusal.Code, func(o Offer) bool { return o == x.Offer }) {
		return "other offers are tried", true
	}
	t.pause.extend(now.Add(launchPauseTime), pauseReason{causeOther, refusal.Error()})
	return "launches pause for " + launchPauseTime.String(), false
}

// endSearch forgets that the search for capacity was throttled, unless launches pause.
func (t *launchTracker) endSearch(now time.Time) {
	if !now.Before(t.pause.until) {
		t.ledger.throttledAt = time.Time{}
		t.pause.throttledSince = time.Time{}
	}
}

// handleEnd updates cooldowns, quotas and failure counts after an instance has ended.
func (t *launchTracker) handleEnd(now time.Time, m *machine) {
	spot := m.wasInterrupted()
	if spot || t.hasShutDownItself(m) {
		t.ledger.startCooldown(now, t.offer(m), "a Spot instance was interrupted")
	}
	switch {
	case m.registered, m.surplus, spot, !m.drainAt.IsZero():
	case m.lackedCapacity():
		t.ledger.shortAt[poolOf(t.offer(m))] = now
		t.ledger.startCooldown(now, t.offer(m), "Server.InsufficientInstanceCapacity")
		t.stall.noteRefusal(now, HeldSlots, "Server.InsufficientInstanceCapacity")
		// Like any other refusal, this leaves the hourly limit for the offers that are still to be tried.
		if i := slices.IndexFunc(t.counts.lastHour, m.launchedAt.Equal); i >= 0 {
			t.counts.lastHour = slices.Delete(t.counts.lastHour, i, i+1)
		}
	case strings.HasPrefix(m.Reason, "Client.VolumeLimitExceeded"):
		// The account's volume limit applies to all instance types, so cap every quota at its current number of instances.
		have := t.inventory.aliveByQuota(now)
		t.stall.noteRefusal(now, HeldQuota, "Client.VolumeLimitExceeded")
		for _, o := range t.cfg.offers() {
			t.ledger.limitQuota(now, o, have[o.quotaName()], "Client.VolumeLimitExceeded")
		}
	default:
		t.countUnregistered(now, m)
	}
}

// offer returns an instance's offer as configured, including the zone. The offer of its slot may differ, if the settings
// have changed since the launch.
func (t *launchTracker) offer(m *machine) Offer {
	for _, o := range t.cfg.offers() {
		if o.Type == m.Type && o.Subnet == m.Subnet && o.Spot == m.Spot {
			return o
		}
	}
	return m.Offer
}

// hasShutDownItself reports whether a busy Spot instance shut down without an order. Workers shut down on an
// interruption notice, long before EC2 shows the interruption as the reason.
func (t *launchTracker) hasShutDownItself(m *machine) bool {
	if m.endedAt.Before(m.seenAt) {
		return false // the peer may have given an order while this node was absent
	}
	_, idle := t.inventory.localInstructions.Idle[m.ID]
	return m.Spot && m.registered && !idle && m.drainAt.IsZero() && !m.isTerminating && strings.Contains(m.Reason, "InstanceInitiatedShutdown")
}

func (t *launchTracker) countUnregistered(now time.Time, m *machine) {
	if m.countedUnregistered {
		return
	}
	m.countedUnregistered = true
	t.log.Warn("instance never registered", "instance", m.ID, "reason", m.Reason)
	if t.unregistered++; t.unregistered >= failLimit {
		why := fmt.Sprintf("%d launches in a row never registered", t.unregistered)
		if m.Reason != "" {
			why += ", the last for " + m.Reason
		}
		// EC2 gives these reasons if a KMS permission is missing.
		if strings.HasPrefix(m.Reason, "Client.InternalError") || strings.HasPrefix(m.Reason, "Client.InvalidKMSKey") {
			why += "; the nodes may lack permission for the key that encrypts volumes: setup.sh --kms-key"
		}
		t.pause.extend(now.Add(launchPauseTime), pauseReason{causeOther, why})
	}
}

// lackedCapacity reports whether EC2 accepted the launch, and then ended the instance for lack of capacity.
func (i Instance) lackedCapacity() bool {
	return strings.HasPrefix(i.Reason, "Server.InsufficientInstanceCapacity")
}
