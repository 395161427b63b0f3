package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/ctxtime"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/run/hosts/link"
)

// This file decides what happens when a host joins or fails a job. A machine that is set aside gets no further jobs.

const (
	// hostTick is how often a run reviews its hosts.
	hostTick = 100 * time.Millisecond
	// idleTimeout is how long a run keeps an allocation without jobs.
	idleTimeout = 30 * time.Second
	// maxMoves is the number of times that a job may move because a host is busy or cannot run it.
	maxMoves = 50
	// maxBlame is the number of consecutive failures that pass elsewhere before a machine is set aside.
	maxBlame = 3
)

// hostPool connects a link.Group with the pool of a run. It implements link.Pool.
type hostPool struct {
	cfg       *Config
	policy    *Policy
	dir       currentDir
	doubts    *doubts
	gaps      gaps
	abort     abortFunc
	pool      *pool
	window    *window
	tally     *tally
	suggester *suggester
	transfers *transfers
	prepare   func() error // finds what the hosts need, before the first job
	resizing  sync.Mutex   // held while the number of slots is passed on
	runErr    func() error // the Err method of the run's context
	// pool.mu guards these.
	blame   map[string]int // by machine, the failures since its last success that passed elsewhere
	outages outageFilter
	lacking map[string]bool // the machines whose inability to run a job was reported
	// notices are held back while the run has no slot, since its error may be about to repeat them.
	notices []string
}

// run keeps the hosts of the run until ctx is done, and ends the run if jobs wait in vain.
func (h *hostPool) run(ctx context.Context) {
	disconnected := make(chan struct{})
	go func() {
		defer close(disconnected)
		h.cfg.Hosts.Run(ctx, h.transfers.plan, h)
	}()
	for began := time.Now(); ctxtime.Sleep(ctx, hostTick) == nil; {
		state := h.cfg.Hosts.State()
		isStuck, before := false, h.pool.size()
		h.pool.update(func() {
			h.pool.isGrowing = state.IsExpected
			h.releaseIdle()
			isStuck = len(h.pool.machines) == 0 && h.pool.waiters.Len() > 0
		})
		if h.pool.size() != before {
			h.resize()
		}
		if isStuck && state.Err != nil {
			h.pool.update(func() { h.notices = nil })
			h.abort(state.Err)
		} else if time.Since(began) > time.Second {
			h.flushNotices()
		}
	}
	h.flushNotices()
	<-disconnected
}

// awaitCancellation waits for a job's context if the run has ended. The cancellation may first reach a
// link, which fails the job, or another job, which frees a slot.
func (h *hostPool) awaitCancellation(ctx context.Context) {
	if h.runErr() != nil {
		<-ctx.Done()
	}
}

func (h *hostPool) Notice(text string) {
	h.pool.update(func() { h.notices = append(h.notices, text) })
	if h.pool.size() > 0 {
		h.flushNotices()
	}
}

func (h *hostPool) flushNotices() {
	h.pool.update(func() {
		for _, text := range h.notices {
			h.cfg.Observer.Notice(text)
		}
		h.notices = nil
	})
}

// releaseIdle retires the allocations that have been idle too long, and the idle hosts whose time
// is too short for every waiting job. pool.mu is held.
func (h *hostPool) releaseIdle() {
	for _, m := range slices.Clone(h.pool.machines) {
		if m.host == nil || m.busy > 0 {
			continue
		}
		isUseless := h.pool.waiters.Len() > 0
		for e := h.pool.waiters.Front(); e != nil && isUseless; e = e.Next() {
			isUseless = !h.pool.hasTimeFor(m, &e.Value.(*waiter).claim)
		}
		hasTimedOut := m.host.IsAllocation && time.Since(m.idleSince) > idleTimeout
		if isUseless || hasTimedOut {
			h.pool.retire(m, link.ErrReleased)
		}
	}
}

func (h *hostPool) Add(host *link.Host) {
	if h.cfg.Sharing == link.MaybeShared && !host.IsShared {
		h.gaps.warn(h.doubts, link.NotShared)
	}
	h.pool.add(&machine{Slot: &hostSlot{h.cfg, h.policy, h.dir, h.transfers, host}, name: host.Name, host: host}, host.Slots)
	h.resize()
}

func (h *hostPool) Remove(host *link.Host) {
	h.pool.update(func() {
		if i := slices.IndexFunc(h.pool.machines, func(m *machine) bool { return m.host == host }); i >= 0 {
			h.pool.retire(h.pool.machines[i], nil)
		}
	})
	h.resize()
}

func (h *hostPool) Waiting() (n int) {
	h.pool.mu.Lock()
	defer h.pool.mu.Unlock()
	if h.pool.waiters.Len() == 0 {
		return 0
	}
	n = int(h.window.ready.Load()) // includes the jobs that wait for their turn
	for _, m := range h.pool.machines {
		n -= m.busy
	}
	return max(n, h.pool.waiters.Len())
}

// resize passes the number of slots to the window and the tally.
func (h *hostPool) resize() {
	h.resizing.Lock()
	defer h.resizing.Unlock()
	machines := h.pool.describe()
	h.window.setSlots(countSlots(machines) + 1) // two jobs can wait, so that two allocations can be pending
	h.tally.setSlots(machines)
}

// errMoved is the error of an attempt that another slot repeats without using a retry.
var errMoved = errors.New("the job moves to another slot")

// review applies the outcome of an attempt to the job and its machine. It replaces x.Err with errMoved if the
// attempt does not count.
func (h *hostPool) review(ctx context.Context, j *job, x *execution) {
	g, cause := j.slot, x.Err
	if cause == nil {
		h.pool.observe(g, g.runTime(x.Duration), x.elapsed-x.Duration, !h.cfg.ControlsStarts())
		h.countSuccess(j, g.name, time.Now().Add(-x.elapsed))
		return
	}
	h.awaitCancellation(ctx)
	lost, isLost := errors.AsType[*link.LostError](cause)
	switch {
	case ctx.Err() != nil || errors.Is(cause, context.Canceled):
	case isLost:
		x.Err = h.countLoss(j, x, lost)
		return
	case errors.Is(cause, link.ErrBusy):
		h.pool.update(func() { g.depth = 1 }) // stop sending jobs ahead to busy slots
		x.Err = errMoved
	default:
		x.Err = h.countFailure(j, cause)
	}
	if x.Err != errMoved {
		return
	}
	j.attempts.moves++
	if j.attempts.moves > maxMoves {
		x.Err = joberr.Final(fmt.Errorf("no host ran the job in %d attempts; the last was %s: %w", maxMoves, g.name, cause))
	}
}

// countFailure makes a job prefer other machines, and returns the attempt's error. That is errMoved if the
// machine lacks a program or has a fault, and another machine may do better.
func (h *hostPool) countFailure(j *job, err error) error {
	name, host := j.slot.name, j.slot.host
	f, isFailure := errors.AsType[*exec.Failure](err)
	_, isFault := errors.AsType[*link.FaultError](err)
	if isFailure && host != nil && !host.IsShared && h.policy.TracksFiles {
		h.suggester.suggest(j.jobSpec, failureElsewhere{
			machine: name, machines: "hosts", reason: f.Reason, stderr: jobs.DecodeLog(f.Stderr).Joined(), sent: h.transfers.sentNames(),
		})
	}
	lacksProgram := isFailure && f.Cause == exec.Missing
	blamesMachine := isFailure || isFault
	if blamesMachine && !slices.Contains(j.attempts.claim.failedOn, name) {
		j.attempts.claim.failedOn = append(j.attempts.claim.failedOn, name)
		isUnable := isFault || lacksProgram
		h.pool.update(func() {
			if isUnable || h.outages.countsAgainst(name, time.Now()) {
				j.attempts.blamed = append(j.attempts.blamed, name)
			}
		})
		if isUnable && h.moveOn(j, err) {
			return errMoved
		}
	}
	if host != nil && !errors.Is(err, command.ErrTooLarge) {
		return fmt.Errorf("%w (on %s)", err, name)
	}
	return err
}

// moveOn reports whether a job that its machine cannot run has another machine to try, and reports that once.
func (h *hostPool) moveOn(j *job, cause error) (hasOther bool) {
	name, isFirst := j.slot.name, false
	h.pool.update(func() {
		hasOther = h.pool.hasOtherMachine(j.attempts.claim.failedOn)
		if hasOther && !h.lacking[name] {
			h.lacking[name], isFirst = true, true
		}
	})
	if isFirst {
		h.Notice(fmt.Sprintf("%s cannot run %s: %v; trying another machine", name, j.name, cause))
	}
	return hasOther
}

// countSuccess blames the other machines whose failures at a job count against them.
func (h *hostPool) countSuccess(j *job, name string, start time.Time) {
	var setAside []string
	h.pool.update(func() {
		delete(h.blame, name)
		h.outages.addSuccess(start)
		for _, other := range j.attempts.blamed {
			if other == name {
				continue
			}
			h.blame[other]++
			if h.blame[other] < maxBlame {
				continue
			}
			for _, m := range slices.Clone(h.pool.machines) {
				if m.name == other && len(h.pool.machines) > 1 {
					h.pool.retire(m, link.ErrSetAside)
					setAside = append(setAside, other)
				}
			}
		}
	})
	h.tally.update(func(sum *Summary) {
		if sum.Hosts == nil {
			sum.Hosts = map[string]int{}
		}
		sum.Hosts[name]++
	})
	for _, other := range slices.Compact(setAside) {
		h.Notice(fmt.Sprintf("%s is set aside: %s failed there and passed elsewhere", other, jobs.Plural(maxBlame, "job")))
		h.resize()
	}
}
