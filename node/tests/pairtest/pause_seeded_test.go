package pairtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	peersync "workmanager/sync"
)

const (
	maxPauseRounds   = 30
	pauseTick        = 100 * time.Millisecond
	abandonedTTL     = 6 * time.Second
	replicationGrace = time.Second // see jobs.Task.Follow
)

// TestPrograms_pauseSeeded checks that repeated pauses delay the expiry of a dead worker's lease, and the detection of
// a dead peer, only by their length. A lease that is renewed must not expire, unless a node was alone beside a live peer.
//
// Guarantee: hung-nodes.
func TestPrograms_pauseSeeded(t *testing.T) {
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 40)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, walkWithPauses); err != nil {
				t.Error(err)
			}
		})
	}
}

// peerFault is what happens to one node's peer during a round.
type peerFault int

const (
	peerLives peerFault = iota
	peerIsCutOff
	peerDies
	peerDiesAndNodeRestarts
	peerFaultCount
)

// pauseWalk counts the checks that have met pauses.
type pauseWalk struct {
	*virtualPair
	expiries int // after at least two pauses
	silences int // noticed after at least one pause
	renewals int // leases without an excuse that have outlasted at least two pauses
}

// walkWithPauses runs a round with each fault, and continues until each kind of check has met pauses.
func walkWithPauses(p *virtualPair) {
	w := &pauseWalk{virtualPair: p}
	for i := 0; i < int(peerFaultCount) || min(w.expiries, w.silences, w.renewals) == 0; i++ {
		p.require(i < maxPauseRounds, "pauses have met only %d expiries, %d silences and %d renewed leases", w.expiries, w.silences, w.renewals)
		w.round(peerFault(i) % peerFaultCount)
	}
}

// pausedWait is a wait at one node.
type pausedWait struct {
	counted time.Duration // the time that the node must count
	pauses  int
}

// pauseObserver follows the waits of one node during a round.
type pauseObserver struct {
	*virtualNode
	wasFrozen   bool // at the previous tick
	wasExpiring bool // likewise; see checkExpiry
	hasExpired  bool

	lease, silence pausedWait
}

// round runs until a dead worker's lease has expired at each live node, while another worker renews its lease.
func (w *pauseWalk) round(fault peerFault) {
	abandoned, _ := pick(w.rng, w.nodes()...).leaseNewFor(abandonedTTL)
	renewed, ticket := pick(w.rng, w.nodes()...).leaseNewFor(leaseTTL)
	w.sleep(pauseTick) // replicates the leases
	n := pick(w.rng, w.nodes()...)
	w.inject(fault, n)
	live := w.liveNodes()
	var observers []*pauseObserver
	for _, n := range live {
		observers = append(observers, &pauseObserver{virtualNode: n})
	}
	stop := w.repeatPauses(pick(w.rng, live, live, []*virtualNode{n})...)

	var renewedAt time.Time
	isExcused := false
	start := time.Now()
	for slices.ContainsFunc(observers, func(o *pauseObserver) bool { return !o.hasExpired }) {
		w.require(time.Since(start) < 5*time.Minute, "the lease of %s never expires", abandoned)
		if !isExcused && time.Since(renewedAt) >= leaseTTL/3 && w.renew(ticket) {
			renewedAt = time.Now()
		}
		w.sleep(pauseTick)
		for _, o := range observers {
			isAlone := o.pair.State() == peersync.StateAlone
			isExcused = isExcused || isAlone && len(live) == 2
			w.require(isExcused || o.task(renewed.id).Phase == jobs.Leased, "the lease of %s has expired at %s, although its worker renews it", renewed, o)
			w.checkExpiry(o, abandoned)
			if fault != peerLives {
				w.checkSilence(o, isAlone)
			}
			o.recordFreeze()
		}
	}
	if !isExcused && slices.ContainsFunc(observers, func(o *pauseObserver) bool { return o.lease.pauses >= 2 }) {
		w.renewals++
	}
	stop()
	if n.peer.stop == nil {
		n.peer.start()
	}
	w.settle()
}

// inject applies a fault to the peer of n.
func (w *pauseWalk) inject(fault peerFault, n *virtualNode) {
	if fault == peerIsCutOff {
		w.partition()
	}
	if fault == peerDies || fault == peerDiesAndNodeRestarts {
		n.peer.pair.Refused() // otherwise the stop could wait for a handover
		n.peer.crash()
	}
	if fault == peerDiesAndNodeRestarts {
		n.pair.Refused()
		n.restart()
	}
}

// renew renews a lease at a node that is awake, and reports whether there is one.
func (w *pauseWalk) renew(ticket string) bool {
	awake := slices.DeleteFunc(w.liveNodes(), (*virtualNode).isFrozen)
	if len(awake) == 0 {
		return false
	}
	_, err := pick(w.rng, awake...).tasks.Dispatcher.Renew(w.ctx, ticket, leaseTTL, -1)
	w.must(err)
	return true
}

// recordFreeze ends a tick.
func (o *pauseObserver) recordFreeze() {
	if o.isFrozen() && !o.wasFrozen {
		o.lease.pauses++
		o.silence.pauses++
	}
	o.wasFrozen = o.isFrozen()
}

// checkExpiry checks the lease of a dead worker after a tick. Time counts unless the node is frozen, is behind or lags.
func (w *pauseWalk) checkExpiry(o *pauseObserver, j *programJob) {
	if o.hasExpired {
		return
	}
	if o.task(j.id).Phase != jobs.Leased {
		o.hasExpired = true
		if o.lease.pauses >= 2 {
			w.expiries++
		}
		return
	}
	isExpiring := !o.isFrozen() && o.pair.Behind() == nil && o.pair.Lag() == 0
	if isExpiring && o.wasExpiring {
		o.lease.counted += pauseTick
	}
	o.wasExpiring = isExpiring
	limit := abandonedTTL + replicationGrace + expiryStep + time.Duration(o.lease.pauses)*pauseSlack
	w.require(o.lease.counted <= limit, "the lease of %s has not expired at %s after %v and %d pauses", j, o, o.lease.counted, o.lease.pauses)
}

// checkSilence checks a node whose peer is silent after a tick. A long pause begins a new wait at a node that was alone.
func (w *pauseWalk) checkSilence(o *pauseObserver, isAlone bool) {
	switch {
	case isAlone:
		if o.silence.counted > 0 && o.silence.pauses > 0 {
			w.silences++
		}
		o.silence = pausedWait{}
	case !o.isFrozen() && !o.wasFrozen:
		o.silence.counted += pauseTick
		w.require(o.silence.counted <= aloneAfter+pauseTick, "%s is not alone after %v of silence and %d pauses", o, o.silence.counted, o.silence.pauses)
	}
}
