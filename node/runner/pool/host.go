package pool

import (
	"slices"
	"time"

	"workmanager/jobs/command"
)

// KeepAliveInterval is the longest time between two writes by either end of the link to a host.
const KeepAliveInterval = time.Second

// StopDelay is how long a host's programs may keep running after this machine has closed the link or died.
const StopDelay = 3*KeepAliveInterval + command.StopDelay

// idleTimeout is how long a run keeps a Slurm allocation without jobs.
const idleTimeout = 30 * time.Second

// Host is the link to another machine.
type Host interface {
	// TimeLeft returns the time until Slurm ends the host, or math.MaxInt64 if there is no time limit.
	TimeLeft() time.Duration
	// Extension returns the total time for which Slurm has suspended the host, and so extended its deadline.
	Extension() time.Duration
	IsSuspended() bool
	Close(cause error)
	IsClosed() bool
	// HasStopped reports whether the host has confirmed that its programs are dead.
	HasStopped() bool
}

// SetGrowing records whether another host is likely to join within seconds.
func (p *Pool) SetGrowing(isGrowing bool) { p.update(func() { p.isGrowing = isGrowing }) }

// ReleaseIdle retires the Slurm allocations that have been idle too long, and the idle hosts that have too little time
// left for any of the waiting jobs. It reports whether jobs are waiting and no machine is left.
func (p *Pool) ReleaseIdle(cause error) (isStuck bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range slices.Clone(p.machines) {
		if m.Host == nil || m.busy > 0 {
			continue
		}
		lacksTimeForAll := p.waiters.Len() > 0
		for e := p.waiters.Front(); e != nil && lacksTimeForAll; e = e.Next() {
			lacksTimeForAll = !p.hasTimeFor(m, &e.Value.(*Waiter).Claim)
		}
		hasTimedOut := m.IsAllocation && time.Since(m.idleSince) > idleTimeout
		if lacksTimeForAll || hasTimedOut {
			p.retire(m, cause)
		}
	}
	return len(p.machines) == 0 && p.waiters.Len() > 0
}

// Remove retires a host whose link has ended.
func (p *Pool) Remove(host Host) {
	p.update(func() {
		if i := slices.IndexFunc(p.machines, func(m *Machine) bool { return m.Host == host }); i >= 0 {
			p.retire(p.machines[i], nil)
		}
	})
}

// SetAside retires the machines with the given name, but never the pool's last machine. It reports whether it has
// retired any.
func (p *Pool) SetAside(name string, cause error) (hasRetiredAny bool) {
	p.update(func() {
		for _, m := range slices.Clone(p.machines) {
			if m.Name == name && len(p.machines) > 1 {
				p.retire(m, cause)
				hasRetiredAny = true
			}
		}
	})
	return hasRetiredAny
}

// Waiting returns the number of jobs without a slot. ready is the number of jobs that are running or waiting to run.
func (p *Pool) Waiting(ready int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters.Len() == 0 {
		return 0
	}
	for _, m := range p.machines {
		ready -= m.busy
	}
	return max(ready, p.waiters.Len())
}

// HasAlternative reports whether a machine that is not among names is connected or expected.
func (p *Pool) HasAlternative(names []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hasOtherMachine(names)
}

// StopPipelining stops queueing jobs behind the busy slots of a grant's host.
func (p *Pool) StopPipelining(g *Grant) { p.update(func() { g.pipelineDepth = 1 }) }

// ClearSuspect lets the host of a grant run another suspect job; see Claim.IsSuspect.
func (p *Pool) ClearSuspect(g *Grant) { p.update(g.clearSuspect) }

func (g *Grant) clearSuspect() {
	if g.isSuspect {
		g.isSuspect, g.hasSuspect = false, false
	}
}

// Sharing says whether hosts see the run's directory.
type Sharing int

const (
	NotShared   Sharing = iota // files are copied
	Shared                     // a host that does not see the directory is refused
	MaybeShared                // files are copied to a host that does not see the directory
)
