package link

import (
	"context"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// This file queries Slurm about an unresponsive host. "scontrol suspend", preemption and gang scheduling
// stop all processes of an allocation, and continue them later.

const (
	// unresponsiveTicks is the time without input after which Slurm is queried, in units of keepAliveInterval.
	unresponsiveTicks = 3
	// suspendedInterval is the time between the queries about a suspended allocation.
	suspendedInterval = 30 * time.Second
)

// slurmJob is the allocation of a host.
type slurmJob struct {
	id    string
	login *Host

	isSuspended atomic.Bool
	isRouteDown atomic.Bool  // the latest query has failed, so the login node or Slurm's controller may be unreachable
	extension   atomic.Int64 // see Host.Extension
}

// IsSuspended reports whether Slurm has suspended the host.
func (h *Host) IsSuspended() bool { return h.job != nil && h.job.isSuspended.Load() }

// Extension returns how far Slurm has moved Deadline, which it does by the duration of each suspension.
func (h *Host) Extension() time.Duration {
	if h.job == nil {
		return 0
	}
	return time.Duration(h.job.extension.Load())
}

// TimeLeft returns the time until Slurm ends the host. Without a limit, that is the maximum duration.
func (h *Host) TimeLeft() time.Duration {
	if h.Deadline.IsZero() {
		return math.MaxInt64
	}
	return time.Until(h.Deadline) + h.Extension()
}

// addSlurmHost is like Group.addHost, for a host that was started by srun on the login node.
func (g *Group) addSlurmHost(h, login *Host, onUp func()) error {
	out, _ := h.output(h.conn.ctx, "/bin/sh", "-c", `echo "$SLURM_JOB_ID"`) // Group.addHost reports a broken link
	id, _ := strconv.ParseUint(strings.TrimSpace(out), 10, 32)              // 0 after an error, which is no valid job ID
	h.job = &slurmJob{id: strconv.FormatUint(id, 10), login: login}
	ctx, cancel := context.WithCancel(h.conn.ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() { g.watchJob(ctx, h) })
	return g.addHost(h, 0, onUp)
}

// show returns the output of "scontrol show job".
func (j *slurmJob) show(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, controllerTimeout)
	defer cancel()
	return j.login.output(ctx, "scontrol", "show", "job", j.id)
}

func (h *Host) isUnresponsive() bool { return h.conn.idleTicks.Load() >= unresponsiveTicks }

// watchJob queries Slurm each time a host becomes unresponsive, until ctx is done. It also does so after a
// stop of this process, which may have been suspended with the allocation.
func (g *Group) watchJob(ctx context.Context, h *Host) {
	wasUnresponsive, wokeAt := false, h.conn.wokeAt.Load()
	for ctxtime.Sleep(ctx, keepAliveInterval) == nil {
		hasStoppedResponding := h.isUnresponsive() && !wasUnresponsive
		if latest := h.conn.wokeAt.Load(); hasStoppedResponding || latest != wokeAt {
			wokeAt = latest
			g.awaitResumption(ctx, h)
		}
		wasUnresponsive = h.isUnresponsive()
	}
}

// awaitResumption keeps a link open for as long as its allocation is suspended.
func (g *Group) awaitResumption(ctx context.Context, h *Host) {
	h.conn.isTimeoutDisabled.Store(true)
	defer h.conn.isTimeoutDisabled.Store(false)
	if isSuspended, _ := h.querySuspension(ctx); !isSuspended { // if the query fails, the link times out
		return
	}
	h.job.isSuspended.Store(true)
	defer h.job.isSuspended.Store(false)
	g.pool.Notice(h.Name + ": Slurm has suspended the allocation; its jobs wait until it is resumed")
	for confirmed := time.Now(); time.Since(confirmed) < retryWindow; {
		for began := time.Now(); h.isUnresponsive() && time.Since(began) < suspendedInterval; {
			if ctxtime.Sleep(ctx, keepAliveInterval/4) != nil {
				return
			}
		}
		isSuspended, err := h.querySuspension(ctx)
		isResumed := err == nil && !isSuspended
		if isResumed || !h.isUnresponsive() {
			h.conn.idleTicks.Store(0) // the host may need a moment to respond
			g.pool.Notice(h.Name + ": the allocation is no longer suspended")
			return
		}
		if err == nil {
			confirmed = time.Now()
		}
	}
}

// querySuspension reports whether Slurm has suspended a host, and updates the host's Extension.
func (h *Host) querySuspension(ctx context.Context) (bool, error) {
	text, err := h.job.show(ctx)
	h.job.isRouteDown.Store(err != nil)
	if _, timeLeft := parseJobLimits(text, 0); timeLeft > 0 && !h.Deadline.IsZero() {
		h.job.extension.Store(int64(timeLeft - time.Until(h.Deadline)))
	}
	state := parseJobFields(text)["JobState"]
	return state == "SUSPENDED" || state == "STOPPED", err
}
