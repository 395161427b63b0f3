// Package pool hands out the slots of this machine and of hosts to the jobs of a run.
package pool

import (
	"container/list"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
)

// LocalName is the name of this machine among the hosts.
const LocalName = "this machine"

// Pool hands out the slots of this machine and of hosts, first come, first served. It is safe for
// concurrent use.
type Pool struct {
	mu               sync.Mutex // guards the rest, and the mutable fields of machines and slots
	machines         []*Machine // those that accept jobs
	idle             []*Slot
	waiters          list.List // elements are *Waiter
	usedNumbers      []bool    // usedNumbers[i] is set if a slot has the Number i+1
	latestFirstUntil time.Time // see PreferLatest
	// isGrowing means that another host is likely to join within seconds.
	isGrowing       bool
	recentDurations [64]time.Duration // the durations of the latest programs
	recorded        int               // number of durations written to recentDurations
}

// Machine is this machine or a host.
type Machine struct {
	Name string
	Host Host // nil for this machine
	// IsShared is set for a host that sees the run's directory. IsAllocation is set for a Slurm allocation, which is
	// released when idle.
	IsShared, IsAllocation bool

	joined time.Time

	slots     []*Slot
	busy      int // number of jobs granted a slot on this machine
	idleSince time.Time
	isGone    bool // the machine is retired, and gets no further jobs
	// closeCause is the error with which a retired machine's link is closed after its last job.
	closeCause error
	// hasSuspect is set while the machine runs a job that is suspected of crashing hosts.
	hasSuspect bool
	// pipelineDepth is the number of jobs that may be granted per slot. Jobs beyond the first wait on the host.
	pipelineDepth           int
	meanDuration, roundTrip time.Duration
}

// Hostname returns the name under which attempts are recorded.
func (m *Machine) Hostname() string {
	if m.Host == nil {
		return exec.Hostname()
	}
	return m.Name
}

// Slot is room for one program on a machine.
type Slot struct {
	*Machine
	Index  int // index on its machine, from 0
	Number int // number within the run, from 1
	load   int // number of jobs granted this slot
}

// Claim describes a job's requirements for a slot.
type Claim struct {
	// Order sorts the waiters. Equal ones are served in the order of their requests.
	Order int
	// FailedOn names machines that the job uses only if there is no other.
	FailedOn []string
	// MinTime is a lower bound on the job's duration: how long an earlier attempt ran before its host was lost.
	MinTime time.Duration
	// IsSuspect marks a job that may have killed a host. A host runs one such job at a time, so that the next loss can be
	// attributed.
	IsSuspect bool
	// Interruptions is how many times the job lost its host without that counting as a failure.
	Interruptions int
}

// Grant is a job's use of a slot.
type Grant struct {
	*Slot
	IsAhead   bool // the job is pipelined: the slot was busy, so it is queued behind another
	isSuspect bool
	// HasWholeAllocation is set if the host had nearly all of its time left at the grant, so that no other Slurm
	// allocation would give the job more time.
	HasWholeAllocation bool
	extension          time.Duration // Host.Extension when the slot was granted
}

// RunTime subtracts from d the time for which Slurm has suspended the host since the grant.
func (g *Grant) RunTime(d time.Duration) time.Duration {
	if g.Host == nil {
		return d
	}
	suspended := max(g.Host.Extension()-g.extension, 0)
	return max(d-suspended, 0)
}

// Waiter is a request for a slot.
type Waiter struct {
	Claim
	Ready   chan struct{} // closed when Grant is set
	Grant   *Grant
	element *list.Element
}

// Add makes n slots of a machine available.
func (p *Pool) Add(m *Machine, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m.joined = time.Now()
	m.idleSince = time.Now()
	m.pipelineDepth = 1
	for i, free := 0, 0; i < n; i++ {
		for free < len(p.usedNumbers) && p.usedNumbers[free] {
			free++
		}
		if free == len(p.usedNumbers) {
			p.usedNumbers = append(p.usedNumbers, false)
		}
		p.usedNumbers[free] = true
		m.slots = append(m.slots, &Slot{Machine: m, Index: i, Number: free + 1})
	}
	p.machines, p.idle = append(p.machines, m), append(p.idle, m.slots...)
	p.dispatch()
}

// retire gives a machine no further jobs, and closes its link with cause once it is idle. p.mu is held.
func (p *Pool) retire(m *Machine, cause error) {
	if m.isGone {
		return
	}
	m.isGone, m.closeCause = true, cause
	p.machines = slices.DeleteFunc(p.machines, func(other *Machine) bool { return other == m })
	p.idle = slices.DeleteFunc(p.idle, func(s *Slot) bool { return s.Machine == m })
	p.closeIfDone(m)
}

// closeIfDone frees the slot numbers and closes the link of a retired machine that has no jobs left. p.mu is held.
func (p *Pool) closeIfDone(m *Machine) {
	if !m.isGone || m.busy > 0 {
		return
	}
	for _, s := range m.slots {
		p.usedNumbers[s.Number-1] = false
	}
	if m.Host != nil {
		m.Host.Close(m.closeCause)
	}
}

// Size returns the number of slots.
func (p *Pool) Size() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.machines {
		n += len(m.slots)
	}
	return n
}

// Describe returns the slots of each machine.
func (p *Pool) Describe() (all []journal.Slots) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.machines {
		all = append(all, journal.Slots{Host: jobs.CleanHost(m.Hostname()), Count: len(m.slots)})
	}
	return all
}

// Request queues a claim. The caller calls either Await or Cancel.
func (p *Pool) Request(c Claim) *Waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &Waiter{Claim: c, Ready: make(chan struct{})}
	before := p.waiters.Back()
	for before != nil && before.Value.(*Waiter).Order > c.Order {
		before = before.Prev()
	}
	if before == nil {
		w.element = p.waiters.PushFront(w)
	} else {
		w.element = p.waiters.InsertAfter(w, before)
	}
	p.dispatch()
	return w
}

// Cancel withdraws a request, and releases its slot if it has one.
func (p *Pool) Cancel(w *Waiter) {
	p.mu.Lock()
	p.waiters.Remove(w.element)
	g := w.Grant
	p.mu.Unlock()
	if g != nil {
		p.Release(g)
	}
}

// Await returns the slot of a request.
func (p *Pool) Await(ctx context.Context, w *Waiter) (*Grant, error) {
	select {
	case <-w.Ready:
		return w.Grant, nil
	case <-ctx.Done():
		p.Cancel(w)
		return nil, context.Cause(ctx)
	}
}

// Release frees the slot of a grant.
func (p *Pool) Release(g *Grant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g.clearSuspect()
	g.busy--
	if g.busy == 0 && g.Host != nil {
		g.idleSince = time.Now()
	}
	g.load--
	if g.load == 0 && !g.isGone {
		p.idle = append(p.idle, g.Slot)
	}
	p.closeIfDone(g.Machine)
	p.dispatch()
}

// dispatch grants slots to waiters in order. p.mu is held.
func (p *Pool) dispatch() {
	e, step := p.waiters.Front(), (*list.Element).Next
	if !p.latestFirstUntil.IsZero() && time.Now().Before(p.latestFirstUntil) {
		e, step = p.waiters.Back(), (*list.Element).Prev
	}
	for e != nil && p.hasCapacity() {
		w, next := e.Value.(*Waiter), step(e)
		if s := p.chooseSlot(&w.Claim); s != nil {
			g := &Grant{Slot: s, IsAhead: s.load > 0, isSuspect: w.IsSuspect && s.Host != nil}
			if s.Host != nil {
				g.HasWholeAllocation = s.isNew()
				g.extension = s.Host.Extension()
			}
			s.load++
			s.busy++
			s.hasSuspect = s.hasSuspect || g.isSuspect
			p.waiters.Remove(e)
			w.Grant = g
			close(w.Ready)
		}
		e = next
	}
}

// PreferLatest serves the waiters in reverse order for a while. A node's workers lease the oldest jobs first. A slot
// granted to an old job would therefore be wasted: a worker probably has the job, and the node would refuse this run's
// lease request.
func (p *Pool) PreferLatest() {
	p.update(func() { p.latestFirstUntil = time.Now().Add(2 * time.Second) })
}

func (p *Pool) hasCapacity() bool {
	return len(p.idle) > 0 || slices.ContainsFunc(p.machines, p.hasPipelineCapacity)
}

// hasPipelineCapacity reports whether another job may be queued on a busy machine. Queued jobs start in any order, so none
// are queued if the run has only one slot, where jobs must start in order. p.mu is held.
func (p *Pool) hasPipelineCapacity(m *Machine) bool {
	isOnlySlot := len(m.slots) == 1 && len(p.machines) == 1
	return m.pipelineDepth > 1 && m.busy < m.pipelineDepth*len(m.slots) && !isOnlySlot
}

// chooseSlot returns the slot that has been idle longest, else the least loaded slot of a host that accepts queued jobs, else
// nil. p.mu is held.
func (p *Pool) chooseSlot(c *Claim) (best *Slot) {
	var rejected *Machine
	for i, s := range p.idle {
		if s.Machine != rejected && p.canStartOn(s.Machine, c) {
			if i == 0 {
				p.idle = p.idle[1:]
			} else {
				p.idle = slices.Delete(p.idle, i, i+1)
			}
			return s
		}
		rejected = s.Machine
	}
	for _, m := range p.machines {
		if p.hasPipelineCapacity(m) && !c.IsSuspect && p.canStartOn(m, c) {
			for _, s := range m.slots {
				isBetter := best == nil || s.load < best.load
				if s.load < m.pipelineDepth && isBetter {
					best = s
				}
			}
		}
	}
	return best
}

// canStartOn reports whether a job may start on a machine now. p.mu is held.
func (p *Pool) canStartOn(m *Machine, c *Claim) bool {
	if m.Host != nil {
		wouldHaveTwoSuspects := c.IsSuspect && m.hasSuspect
		if m.Host.IsClosed() || m.Host.IsSuspended() || wouldHaveTwoSuspects || !p.hasTimeFor(m, c) {
			return false
		}
	}
	return !slices.Contains(c.FailedOn, m.Name) || !p.hasOtherMachine(c.FailedOn)
}

// hasOtherMachine reports whether a machine that is not among names is connected or expected. p.mu is held.
func (p *Pool) hasOtherMachine(names []string) bool {
	return p.isGrowing || slices.ContainsFunc(p.machines, func(m *Machine) bool { return !slices.Contains(names, m.Name) })
}

// hasTimeFor reports whether a job is expected to end before Slurm ends a host. A new allocation
// accepts any job, since no later allocation would be longer. p.mu is held.
func (p *Pool) hasTimeFor(m *Machine, c *Claim) bool {
	left := m.Host.TimeLeft()
	if left == math.MaxInt64 {
		return true
	}
	const margin = time.Second
	expected := max(slices.Max(p.recentDurations[:]), c.MinTime)
	return left > expected+expected/10+margin || m.isNew()
}

// isNew reports whether a host has nearly all of its time left.
func (m *Machine) isNew() bool { return time.Since(m.joined) < min(m.Host.TimeLeft()/20, time.Minute) }

// maxPipelineDepth bounds Machine.pipelineDepth.
const maxPipelineDepth = 32

// Observe records the duration of a program, and the overhead of its request. The smallest overhead serves as the host's
// round-trip time. If mayPipeline is set, Observe adjusts the host's pipelineDepth: the shorter the jobs are compared with
// the round trip, the more of them are queued on the host.
func (p *Pool) Observe(g *Grant, duration, overhead time.Duration, mayPipeline bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recentDurations[p.recorded%len(p.recentDurations)] = duration
	p.recorded++
	if g.Host == nil || !mayPipeline {
		return
	}
	if g.roundTrip == 0 {
		g.meanDuration, g.roundTrip = duration, overhead
	}
	g.meanDuration += (duration - g.meanDuration) / 4
	g.roundTrip = max(min(g.roundTrip, overhead), 1)
	g.pipelineDepth = 1 + int(min((g.roundTrip+g.meanDuration/2)/max(g.meanDuration, time.Microsecond), maxPipelineDepth-1))
}

// update calls change with p.mu held, and then serves the waiters.
func (p *Pool) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.dispatch()
}
