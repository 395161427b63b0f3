package handler

import (
	"fmt"
	"time"
)

// maxKillDelay is how long a kill waits for the other jobs of a shared process. They may never finish, since the
// cancelled job may block their event loop.
const maxKillDelay = time.Minute

// scheduleKill kills the process if the cancelled call c does not end within the grace period. That kill waits up to
// maxKillDelay for the other calls. The caller calls stop when c has ended.
func (p *process) scheduleKill(c *call, cause error) (stop func()) {
	reason := fmt.Errorf("killed after %s job %s was cancelled: %w", c.job.Kind, c.job.ID, cause)
	if cause == ErrBlocked { // the call's timer has included the grace period, and no other call can proceed
		p.mu.Lock()
		p.markKilled()
		p.mu.Unlock()
		p.kill(reason)
		return func() {}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calls[c.seq] != nil {
		c.cancelledAt, c.killReason = time.Now(), reason
		p.cancelled = append(p.cancelled, c)
	}

	earliest := time.AfterFunc(p.grace, p.killIfDue)
	latest := time.AfterFunc(p.grace+maxKillDelay, p.killIfDue)
	return func() {
		earliest.Stop()
		latest.Stop()
	}
}

// killIfDue kills the process if isKillDue.
func (p *process) killIfDue() {
	p.mu.Lock()
	if !p.isKillDue() {
		p.mu.Unlock()
		return
	}
	reason := p.cancelled[0].killReason
	p.markKilled()
	p.mu.Unlock()

	p.kill(reason)
}

// isKillDue reports whether all calls have outlasted their grace periods, or one has waited long enough for the others.
// p.mu is held.
func (p *process) isKillDue() bool {
	if p.isKilled || len(p.cancelled) == 0 {
		return false
	}

	oldest, newest := p.cancelled[0], p.cancelled[len(p.cancelled)-1]
	if time.Since(oldest.cancelledAt) >= p.grace+maxKillDelay {
		return true
	}
	return len(p.cancelled) == len(p.calls) && time.Since(newest.cancelledAt) >= p.grace
}

// markKilled records that the process is about to be killed because of a call. p.mu is held.
func (p *process) markKilled() {
	p.isKilled = true
	p.hasCulprit = len(p.cancelled) > 0
}

// awaitKill waits for the end of a process whose kill has begun, so that it gets no other job.
func (p *process) awaitKill() {
	p.mu.Lock()
	isKilled := p.isKilled
	p.mu.Unlock()

	if isKilled {
		<-p.ended
	}
}
