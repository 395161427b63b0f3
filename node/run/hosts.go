package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/ctxtime"
	"workmanager/node/agent"
	"workmanager/node/link"
)

// This file decides what happens when a host (a machine reached by ssh or Slurm) joins, is lost or fails a job. A
// machine that is set aside gets no further jobs. A Frontend is "workmanager parallel".
// A slot is room for one program, and an allocation is a host that Slurm grants for a limited time (the wall time).
// A suspect is a job that may be killing its hosts; a host runs one suspect at a time, so that a loss has one cause.

const (
	// hostTick is how often a run reviews its hosts.
	hostTick = 100 * time.Millisecond
	// idleTimeout is how long a run keeps an allocation without jobs.
	idleTimeout = 30 * time.Second
	// maxLosses is the number of hosts that may be lost under one job, and maxMoves the number of
	// times that a job may move for any reason besides its own failure.
	maxLosses, maxMoves = 3, 50
	// maxBlame is the number of consecutive failures that pass elsewhere before a machine is set aside.
	maxBlame = 3
	// maxProbation is the longest duration before a loss for which a job is suspected of killing its host.
	maxProbation = time.Minute
)

// hostPool connects a link.Group with the pool of a run. It implements link.Pool.
type hostPool struct {
	*engine
	runErr func() error // the Err method of the run's context
	// pool.mu guards these.
	blame   map[string]int  // by machine, the failures since its last success that passed elsewhere
	lacking map[string]bool // the machines whose inability to run a job was reported
	// notices are held back while the run has no slot, since its error may be about to repeat them.
	notices []string
}

// run keeps the hosts of the run until ctx is done, and ends the run if jobs wait in vain.
func (h *hostPool) run(ctx context.Context) {
	disconnected := make(chan struct{})
	go func() {
		defer close(disconnected)
		h.Hosts.Run(ctx, h.transfers.plan, h)
	}()
	for began := time.Now(); ctxtime.Sleep(ctx, hostTick) == nil; {
		state := h.Hosts.State()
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
			h.stop(state.Err)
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
			h.Observer.Notice(text)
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
		if isUseless || m.host.IsAllocation && time.Since(m.idleSince) > idleTimeout {
			h.pool.retire(m, link.ErrReleased)
		}
	}
}

func (h *hostPool) Add(host *link.Host) {
	h.pool.add(&machine{Slot: &hostSlot{h.engine, host}, name: host.Name, host: host}, host.Slots)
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
	n = int(h.ready.Load()) // includes the jobs that wait for their turn
	for _, m := range h.pool.machines {
		n -= m.busy
	}
	return max(n, h.pool.waiters.Len())
}

// resize passes the number of slots to the limit on submitted jobs, to the node and to the progress display.
func (h *hostPool) resize() {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.pool.size()
	h.inFlight.setSlots(n + 1) // two jobs can wait, so that two allocations can be pending
	h.Observer.Planned(n, h.monitor.setSlots(n, h.pool.hostSlots()))
}

// errMoved is the error of an attempt that another slot repeats without using a retry.
var errMoved = errors.New("the job moves to another slot")

// judge applies the outcome of an attempt to the job and its machine. It replaces x.err with
// errMoved if the attempt does not count.
func (h *hostPool) judge(j *job, x *execution) {
	g := j.slot
	if lost, ok := errors.AsType[*link.LostError](x.err); ok {
		x.err = h.countLoss(j, x, lost)
	} else if errors.Is(x.err, link.ErrBusy) {
		h.pool.update(func() { g.depth = 1 }) // stop sending jobs ahead to busy slots
		x.err = errMoved
	} else if x.err == nil {
		h.pool.observe(g, x.Duration, x.elapsed-x.Duration, !h.ControlsStarts())
		h.countSuccess(j, g.name)
	} else if !errors.Is(x.err, context.Canceled) {
		h.countFailure(j, x)
	}
	if x.err == errMoved {
		if j.moves++; j.moves > maxMoves {
			x.err = finalError{fmt.Errorf("no host ran the job in %d attempts; the last was %s: %w", maxMoves, g.name, x.Err)}
		}
	}
	x.Err = x.err
}

// countLoss returns errMoved unless a job has lost too many hosts.
func (h *hostPool) countLoss(j *job, x *execution, lost *link.LostError) error {
	if lost.HasSlept || j.slot.isAhead && !lost.HasStarted { // this machine slept, or the job still waited on the host
		return errMoved
	}
	isWallTime := errors.Is(lost, link.ErrWallTime)
	if x.hasPassedProbation.Load() {
		j.losses, j.wasCleared = 0, true
	}
	j.losses++
	j.claim.minTime = max(j.claim.minTime, x.elapsed) // the time that the next host must have left
	j.claim.isSuspect = j.losses == maxLosses-1 && !isWallTime && !j.wasCleared && x.elapsed < maxProbation
	switch {
	case isWallTime && j.losses < maxLosses:
		j.claim.minTime = unlimited / 2 // only a new allocation
	case isWallTime:
		return finalError{fmt.Errorf("the job was lost %d times, last on %s: %w; raise --time in --slurm-args", j.losses, j.slot.name, lost)}
	case j.losses >= maxLosses:
		return finalError{fmt.Errorf("the host was lost %d times while the job ran, so the job may be killing it; last on %s: %w", j.losses, j.slot.name, lost)}
	}
	return errMoved
}

// startProbation clears a suspect that clearly outlives its earlier losses: another job caused them.
func (h *hostPool) startProbation(j *job, x *execution) (stop func() bool) {
	g := j.slot
	if !j.claim.isSuspect {
		return func() bool { return false }
	}
	return time.AfterFunc(2*j.claim.minTime+time.Second, func() {
		x.hasPassedProbation.Store(true)
		h.pool.update(func() {
			if g.isSuspect {
				g.isSuspect, g.hasSuspect = false, false
			}
		})
	}).Stop
}

// countFailure makes a job prefer other machines. The job moves at once if the machine lacks a
// program or has a fault, and another machine may do better.
func (h *hostPool) countFailure(j *job, x *execution) {
	name := j.slot.name
	f, isFailure := errors.AsType[*agent.Failure](x.err)
	_, isFault := errors.AsType[*link.FaultError](x.err)
	if isFailure {
		h.suggestWithForHost(j, f)
	}
	isUnable := isFault || isFailure && f.Cause == agent.Missing
	isNew, mayMove := !slices.Contains(j.claim.failedOn, name), false
	if isNew && (isFailure || isFault) {
		j.claim.failedOn = append(j.claim.failedOn, name)
	}
	isFirst := false
	h.pool.update(func() {
		if mayMove = isUnable && isNew && h.pool.hasOtherMachine(j.claim.failedOn); mayMove && !h.lacking[name] {
			h.lacking[name], isFirst = true, true
		}
	})
	if isFirst {
		h.Notice(fmt.Sprintf("%s cannot run %s: %v; trying another machine", name, j.name, x.err))
	}
	switch {
	case mayMove:
		x.err = errMoved
	case h.Frontend != nil && j.attempts+1 < h.Frontend.Attempts && !h.starts.isClosed():
		j.attempts++
		j.moves-- // the user has asked for these attempts
		x.err = errMoved
	case j.slot.host != nil && !errors.Is(x.err, command.ErrTooLarge):
		x.err = fmt.Errorf("%w (on %s)", x.err, name)
	}
}

// countSuccess blames the other machines on which a job has failed.
func (h *hostPool) countSuccess(j *job, name string) {
	var setAside []string
	h.pool.update(func() {
		delete(h.blame, name)
		for _, other := range j.claim.failedOn {
			if other == name {
				continue
			}
			if h.blame[other]++; h.blame[other] < maxBlame {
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
	h.updateSummary(func(sum *Summary) {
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
