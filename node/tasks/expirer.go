package tasks

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"workmanager/jobs/store"
)

// freezeThreshold is the gap between two readings of the clock above which the process counts as having been frozen.
const freezeThreshold = time.Second

// freezeDetector detects that this process was frozen for a time, and so could not receive renewals. It is safe for
// concurrent use.
type freezeDetector struct {
	mu        sync.Mutex // guards the rest
	last      time.Time
	wasFrozen bool
}

func (p *freezeDetector) observe(clock func() time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := clock()
	p.last, p.wasFrozen = now, p.wasFrozen || now.Sub(p.last) > freezeThreshold
}

// takeFreeze reports whether the process was frozen since the last call.
func (p *freezeDetector) takeFreeze() (wasFrozen bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wasFrozen, p.wasFrozen = p.wasFrozen, false
	return wasFrozen
}

// expirer ends the leases and retry delays whose deadlines have passed. Time in which this node could not
// commit renewals does not count against a lease. Each lease gets a full period again after this node has
// started, been frozen, had a full disk or been behind its peer. A stall of the store's writer postpones the deadlines.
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
	// The time before the start counts as an outage, except at a private node (one with an Inbox). A private node
	// restarts only when the next command needs it, so no worker has tried to renew a lease meanwhile.
	if cfg.Inbox == "" {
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
	if e.freezes.takeFreeze() {
		e.outage = store.UnboundedOutage
	}
	e.outage = max(e.outage, s.TakeOutage())
	if e.mustResume || e.outage > 0 {
		if err := s.ResumeLeases(ctx, e.outage); err != nil {
			e.outage = store.UnboundedOutage // the outage continues
			return err
		}
		e.mustResume, e.outage = false, 0
	}
	return s.ExpireWithLag(ctx, now, e.lag())
}
