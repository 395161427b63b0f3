package programjobs

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// freezeThreshold is the gap between two readings of the clock above which the process counts as having been frozen.
// Any lease that is renewed every third of its period outlasts a shorter gap.
const freezeThreshold = jobs.MinTaskLease / 2

// freezeDetector measures the time that this process was frozen, and so could not receive renewals. The time that the
// node then spends behind its peer is part of the freeze. It is safe for concurrent use.
type freezeDetector struct {
	threshold time.Duration

	mu           sync.Mutex // guards the rest
	last         time.Time
	frozenFor    time.Duration // since the last takeFreeze
	isCatchingUp bool
}

func (p *freezeDetector) observe(clock func() time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := clock()
	if gap := now.Sub(p.last); gap > p.threshold || p.isCatchingUp {
		p.frozenFor += max(gap, 0)
	}
	p.last = now
}

// recordCatchUp counts all time until the next takeFreeze as frozen.
func (p *freezeDetector) recordCatchUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isCatchingUp = true
}

// takeFreeze returns for how long the process was frozen since the last call.
func (p *freezeDetector) takeFreeze() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	frozenFor := p.frozenFor
	p.frozenFor, p.isCatchingUp = 0, false
	return frozenFor
}

// expirer ends the leases and retry delays whose deadlines have passed. Time in which this node could not
// commit renewals does not count against a lease. Each lease gets a full period again after this node has
// started, had a full disk or failed to store its peer's rows. A freeze, or a stall of the store's writer, postpones
// the deadlines by its length.
// A lease expires only once this node has read the peer's feed up to the deadline, since the peer may have renewed it.
// An expirer is safe for concurrent use.
type expirer struct {
	leases  *store.Leases
	now     func() time.Time
	lag     func() time.Duration // see sync.Engine.Lag
	log     *slog.Logger
	freezes freezeDetector

	mu         sync.Mutex    // serializes the expiry of leases, and guards the rest
	mustResume bool          // the deadlines date from before the start of this node
	outage     time.Duration // time without renewals by which the deadlines have not been extended yet
}

func newExpirer(cfg *Config) *expirer {
	e := &expirer{leases: cfg.Store.Leases, now: cfg.Now, lag: cfg.Commit.Pair.Lag, log: cfg.Log, mustResume: true}
	e.freezes.last = cfg.Now()
	e.freezes.threshold = cmp.Or(cfg.FreezeThreshold, freezeThreshold)
	// The time before the start counts as an outage, except at a private node. A private node
	// restarts only when the next command needs it, so no worker has tried to renew a lease meanwhile.
	if !cfg.IsPrivate {
		e.outage = store.UnboundedOutage
	}
	return e
}

// recordOutage makes the next expireLeases give each lease a full period.
func (e *expirer) recordOutage() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.outage = store.UnboundedOutage
}

func (e *expirer) expireLeases(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.leases
	jump, err := s.AlignLeases(ctx)
	if err != nil {
		return err
	}
	if jump != 0 {
		e.log.Warn("the clock has jumped; leases keep their remaining time", "by", jump.Round(time.Millisecond))
	}
	now := s.LeaseTime() // read before checking for a freeze: a later freeze must not count against a lease
	e.freezes.observe(e.now)
	freeze := e.freezes.takeFreeze()
	e.outage = max(e.outage, freeze, s.TakeOutage())
	if e.mustResume || e.outage > 0 {
		if err := s.ResumeLeases(ctx, e.outage); err != nil {
			e.outage = store.UnboundedOutage // the outage continues
			return err
		}
		e.mustResume, e.outage = false, 0
	}
	// A freeze during a commit is also a stall, which the writer reports only when that commit ends. It counts once.
	if freeze > 0 {
		e.outage = max(s.TakeOutage()-freeze, 0)
	}
	return s.ExpireWithLag(ctx, now, e.lag()+e.outage)
}
