package hosts

import (
	"errors"
	"fmt"
	"math"
	"time"

	"workmanager/jobs/joberr"
	"workmanager/node/runner"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/pool"
)

// This file decides which losses of a host count against the jobs that ran there. A suspect is a job that may be
// killing its hosts; a host runs one suspect at a time, so that a loss has one cause.

const (
	// minLossLimit is the number of counted losses at which a job fails. If --retries allows more attempts than that,
	// their number is the limit.
	minLossLimit = 3
	// maxProbation limits suspicion: only a job that ran for less than this is suspected of killing its host.
	maxProbation = time.Minute
	// interruptionsPerWarning is the number of uncounted losses between two warnings about a job.
	interruptionsPerWarning = 5
)

// hostLossCause is why a host was lost, as far as one job is concerned.
type hostLossCause int

const (
	beforeStart               hostLossCause = iota // the job was still waiting for its slot
	external                                       // preemption, scancel, a lost network, or the sleep of this machine
	timeLimitInUsedAllocation                      // the time limit, in an allocation that was partly used when the job started
	timeLimitInNewAllocation                       // the time limit, although the job had a whole allocation
	unexplained                                    // the job may have killed the host
)

// loss is an attempt that ended because its host was lost.
type loss struct {
	cause              hostLossCause
	elapsed            time.Duration
	hasPassedProbation bool // the attempt ran long enough to clear the job of suspicion; see job.Begin
}

// lossRecord summarizes the host losses of one job.
type lossRecord struct {
	pool.Claim
	counted    int  // losses that count against the job
	wasCleared bool // the job once ran long enough to be cleared of suspicion, and is not suspected again
}

func classifyLoss(lost *link.LostError, g *pool.Grant) hostLossCause {
	isWallTime := errors.Is(lost, link.ErrWallTime)
	switch {
	case g.IsAhead && !lost.HasStarted:
		return beforeStart
	case lost.HasSlept || link.IsExternal(lost):
		return external
	case isWallTime && g.HasWholeAllocation:
		return timeLimitInNewAllocation
	case isWallTime:
		return timeLimitInUsedAllocation
	}
	return unexplained
}

// withLoss returns the record after another loss, and whether the job then fails.
func (r lossRecord) withLoss(l loss, retries int) (_ lossRecord, isFinal bool) {
	if l.hasPassedProbation {
		r.counted = 0
		r.wasCleared = true
		r.IsSuspect = false
	}
	switch l.cause {
	case beforeStart:
		return r, false
	case timeLimitInUsedAllocation, timeLimitInNewAllocation:
		r.MinTime = math.MaxInt64 / 4 // only a new allocation has enough time left
	default:
		r.MinTime = max(r.MinTime, l.elapsed)
	}
	if l.cause == external || l.cause == timeLimitInUsedAllocation {
		r.Interruptions++
		return r, false
	}
	r.counted++
	limit := max(minLossLimit, retries+1)
	mayHaveCrashedHost := l.cause == unexplained && !r.wasCleared && l.elapsed < maxProbation
	r.IsSuspect = mayHaveCrashedHost && r.counted >= minLossLimit-1
	return r, r.counted >= limit
}

// countLoss records that a job's host was lost. It returns ErrMoved, so that the job runs again, or a final error if too
// many losses count against the job.
func (h *Group) countLoss(j *job, lost *link.LostError, l loss) error {
	host := j.Slot.Name
	if lost.HasSlept {
		l.elapsed = 0 // the duration is unknown
	}
	r, isFinal := lossRecord{j.Claim, j.losses, j.wasCleared}.withLoss(l, h.Policy.Retry.Retries)
	if r.Interruptions > j.Claim.Interruptions && r.Interruptions%interruptionsPerWarning == 0 {
		h.Notice(fmt.Sprintf("%s was interrupted %d times, last on %s: %v; it starts again until it completes", j.Name, r.Interruptions, host, lost))
	}
	j.Claim = r.Claim
	j.losses = r.counted
	j.wasCleared = r.wasCleared
	switch {
	case !isFinal:
		return runner.ErrMoved
	case l.cause == timeLimitInNewAllocation:
		return joberr.Final(fmt.Errorf("the job was lost %d times, last on %s: %w; raise --time in --slurm-args, or --retries if the job resumes from a checkpoint", r.counted, host, lost))
	}
	return joberr.Final(fmt.Errorf("the host was lost %d times while the job ran, so the job may be killing it; last on %s: %w", r.counted, host, lost))
}
