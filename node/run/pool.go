package run

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/run/hosts/link"
	"workmanager/node/run/journal"
)

// localName is the name of this machine among the hosts.
const localName = "this machine"

// pool hands out the slots of this machine and of hosts, first come, first served. It is safe for
// concurrent use.
type pool struct {
	mu               sync.Mutex // guards the rest, and the mutable fields of machines and slots
	machines         []*machine // those that accept jobs
	idle             []*slot
	waiters          list.List // of *waiter
	numbers          []bool    // the slot numbers in use, from 1 at index 0
	latestFirstUntil time.Time // see preferLatest
	// isGrowing means that another host is likely to join within seconds.
	isGrowing bool
	recent    [64]time.Duration // the durations of the latest programs
	recorded  int
}

// machine is this machine or a host.
type machine struct {
	Slot
	name   string
	host   *link.Host // nil for this machine
	joined time.Time

	slots     []*slot
	busy      int // granted jobs
	idleSince time.Time
	isGone    bool
	// closeCause ends the link of a machine that is gone, after its last job.
	closeCause error
	// hasSuspect means that a job is running that may have killed hosts.
	hasSuspect bool
	// depth is the number of jobs that may be granted per slot. Jobs beyond the first wait on the host.
	depth           int
	mean, roundTrip time.Duration
}

// hostname returns the name under which attempts are recorded.
func (m *machine) hostname() string {
	if m.host == nil {
		return exec.Hostname()
	}
	return m.name
}

// slot is room for one program on a machine.
type slot struct {
	*machine
	index  int // on its machine, from 0
	number int // in the run, from 1
	load   int // granted jobs
}

// claim is what a job asks of a slot.
type claim struct {
	// order sorts the waiters. Equal ones are served in the order of their requests.
	order int
	// failedOn names machines that the job uses only if there is no other.
	failedOn []string
	// minTime is how long the job ran before it was lost with its host.
	minTime time.Duration
	// isSuspect keeps the job from hosts that run another suspect, so that the next loss has one cause.
	isSuspect bool
	// interruptions is the number of losses that did not count against the job.
	interruptions int
}

// grant is a job's use of a slot.
type grant struct {
	*slot
	isAhead   bool // the slot was busy
	isSuspect bool
	// hasWholeAllocation means that no other allocation would give the job more time.
	hasWholeAllocation bool
	extension          time.Duration // of the host, when the slot was granted
}

// runTime returns a duration within the grant without the time for which Slurm has suspended the host.
func (g *grant) runTime(d time.Duration) time.Duration {
	if g.host == nil {
		return d
	}
	suspended := max(g.host.Extension()-g.extension, 0)
	return max(d-suspended, 0)
}

type waiter struct {
	claim
	ready   chan struct{} // closed when grant is set
	grant   *grant
	element *list.Element
}

// add makes n slots of a machine available.
func (p *pool) add(m *machine, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m.joined = time.Now()
	m.idleSince = time.Now()
	m.depth = 1
	for i, free := 0, 0; i < n; i++ {
		for free < len(p.numbers) && p.numbers[free] {
			free++
		}
		if free == len(p.numbers) {
			p.numbers = append(p.numbers, false)
		}
		p.numbers[free] = true
		m.slots = append(m.slots, &slot{machine: m, index: i, number: free + 1})
	}
	p.machines, p.idle = append(p.machines, m), append(p.idle, m.slots...)
	p.dispatch()
}

// retire gives a machine no further jobs, and closes its link with cause once it is idle. p.mu is held.
func (p *pool) retire(m *machine, cause error) {
	if m.isGone {
		return
	}
	m.isGone, m.closeCause = true, cause
	p.machines = slices.DeleteFunc(p.machines, func(other *machine) bool { return other == m })
	p.idle = slices.DeleteFunc(p.idle, func(s *slot) bool { return s.machine == m })
	p.closeIfDone(m)
}

func (p *pool) closeIfDone(m *machine) {
	if !m.isGone || m.busy > 0 {
		return
	}
	for _, s := range m.slots {
		p.numbers[s.number-1] = false
	}
	if m.host != nil {
		m.host.Close(m.closeCause)
	}
}

// size returns the number of slots.
func (p *pool) size() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.machines {
		n += len(m.slots)
	}
	return n
}

// describe returns the slots of each machine.
func (p *pool) describe() (all []journal.Slots) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.machines {
		all = append(all, journal.Slots{Host: jobs.CleanHost(m.hostname()), Count: len(m.slots)})
	}
	return all
}

// request queues a claim. The caller calls either await or cancel.
func (p *pool) request(c claim) *waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &waiter{claim: c, ready: make(chan struct{})}
	before := p.waiters.Back()
	for before != nil && before.Value.(*waiter).order > c.order {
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

// cancel withdraws a request, and releases its slot if it has one.
func (p *pool) cancel(w *waiter) {
	p.mu.Lock()
	p.waiters.Remove(w.element)
	g := w.grant
	p.mu.Unlock()
	if g != nil {
		p.release(g)
	}
}

// await returns the slot of a request.
func (p *pool) await(ctx context.Context, w *waiter) (*grant, error) {
	select {
	case <-w.ready:
		return w.grant, nil
	case <-ctx.Done():
		p.cancel(w)
		return nil, context.Cause(ctx)
	}
}

func (p *pool) release(g *grant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g.isSuspect {
		g.isSuspect, g.hasSuspect = false, false
	}
	g.busy--
	if g.busy == 0 && g.host != nil {
		g.idleSince = time.Now()
	}
	g.load--
	if g.load == 0 && !g.isGone {
		p.idle = append(p.idle, g.slot)
	}
	p.closeIfDone(g.machine)
	p.dispatch()
}

// dispatch grants slots to waiters in order. p.mu is held.
func (p *pool) dispatch() {
	e, step := p.waiters.Front(), (*list.Element).Next
	if !p.latestFirstUntil.IsZero() && time.Now().Before(p.latestFirstUntil) {
		e, step = p.waiters.Back(), (*list.Element).Prev
	}
	for e != nil && p.hasRoom() {
		w, next := e.Value.(*waiter), step(e)
		if s := p.choose(&w.claim); s != nil {
			g := &grant{slot: s, isAhead: s.load > 0, isSuspect: w.isSuspect && s.host != nil}
			if s.host != nil {
				g.hasWholeAllocation = s.isNew()
				g.extension = s.host.Extension()
			}
			s.load++
			s.busy++
			s.hasSuspect = s.hasSuspect || g.isSuspect
			p.waiters.Remove(e)
			w.grant = g
			close(w.ready)
		}
		e = next
	}
}

// preferLatest serves the last waiters first for a while. A node's workers lease the oldest jobs, so
// each of those would cost the slot a refused request.
func (p *pool) preferLatest() {
	p.update(func() { p.latestFirstUntil = time.Now().Add(2 * time.Second) })
}

func (p *pool) hasRoom() bool {
	return len(p.idle) > 0 || slices.ContainsFunc(p.machines, p.hasRoomAhead)
}

// hasRoomAhead reports whether a busy machine may get another job. Jobs sent ahead start in any order,
// so the only slot of a run gets none. p.mu is held.
func (p *pool) hasRoomAhead(m *machine) bool {
	isOnlySlot := len(m.slots) == 1 && len(p.machines) == 1
	return m.depth > 1 && m.busy < m.depth*len(m.slots) && !isOnlySlot
}

// choose returns the slot that has been idle longest, else the least loaded slot of a host that
// takes jobs ahead, else nil. p.mu is held.
func (p *pool) choose(c *claim) (best *slot) {
	var rejected *machine
	for i, s := range p.idle {
		if s.machine != rejected && p.accepts(s.machine, c) {
			if i == 0 {
				p.idle = p.idle[1:]
			} else {
				p.idle = slices.Delete(p.idle, i, i+1)
			}
			return s
		}
		rejected = s.machine
	}
	for _, m := range p.machines {
		if p.hasRoomAhead(m) && !c.isSuspect && p.accepts(m, c) {
			for _, s := range m.slots {
				isBetter := best == nil || s.load < best.load
				if s.load < m.depth && isBetter {
					best = s
				}
			}
		}
	}
	return best
}

// accepts reports whether a job may start on a machine now. p.mu is held.
func (p *pool) accepts(m *machine, c *claim) bool {
	if m.host != nil {
		wouldHaveTwoSuspects := c.isSuspect && m.hasSuspect
		if m.host.IsClosed() || m.host.IsSuspended() || wouldHaveTwoSuspects || !p.hasTimeFor(m, c) {
			return false
		}
	}
	return !slices.Contains(c.failedOn, m.name) || !p.hasOtherMachine(c.failedOn)
}

// hasOtherMachine reports whether a machine that is not among names is connected or expected. p.mu is held.
func (p *pool) hasOtherMachine(names []string) bool {
	return p.isGrowing || slices.ContainsFunc(p.machines, func(m *machine) bool { return !slices.Contains(names, m.name) })
}

// hasTimeFor reports whether a job is expected to end before Slurm ends a host. A new allocation
// accepts any job, since no later allocation would be longer. p.mu is held.
func (p *pool) hasTimeFor(m *machine, c *claim) bool {
	if m.host.Deadline.IsZero() {
		return true
	}
	const margin = time.Second
	expected := max(slices.Max(p.recent[:]), c.minTime)
	return m.host.TimeLeft() > expected+expected/10+margin || m.isNew()
}

// isNew reports whether a host has nearly all of its time left.
func (m *machine) isNew() bool { return time.Since(m.joined) < min(m.host.TimeLeft()/20, time.Minute) }

// maxDepth bounds machine.depth.
const maxDepth = 32

// observe records the duration of a program, and the time that its request took in addition. A
// host gets jobs ahead only while they are short compared with the round trip, and only if mayPipeline.
func (p *pool) observe(g *grant, duration, overhead time.Duration, mayPipeline bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recent[p.recorded%len(p.recent)] = duration
	p.recorded++
	if g.host == nil || !mayPipeline {
		return
	}
	if g.roundTrip == 0 {
		g.mean, g.roundTrip = duration, overhead
	}
	g.mean += (duration - g.mean) / 4
	g.roundTrip = max(min(g.roundTrip, overhead), 1)
	g.depth = 1 + int(min((g.roundTrip+g.mean/2)/max(g.mean, time.Microsecond), maxDepth-1))
}

// update calls change with p.mu held, and then serves the waiters.
func (p *pool) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.dispatch()
}
