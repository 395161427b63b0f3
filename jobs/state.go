package jobs

import (
	"fmt"
	"math"
	"time"
)

// Rank is a job's stored state: open, failed, cancelled or completed. In a merge the higher wins (J1).
type Rank uint8

// The ranks. Completed is the highest because a client that has seen a value must
// never see it vanish.
const (
	Open Rank = iota
	Failed
	Cancelled
	Completed
)

// String returns the rank's name.
func (r Rank) String() string {
	switch r {
	case Open:
		return "open"
	case Failed:
		return "failed"
	case Cancelled:
		return "cancelled"
	case Completed:
		return "completed"
	}
	return fmt.Sprintf("Rank(%d)", uint8(r))
}

// State is a job's state as shown to clients.
type State string

// The states. A job of rank Open is queued, or leased while a worker has it.
const (
	StateQueued    State = "queued"
	StateLeased    State = "leased"
	StateCompleted State = "completed"
	StateFailed    State = "failed"
	StateCancelled State = "cancelled"
)

// States lists every state.
var States = []State{StateQueued, StateLeased, StateCompleted, StateFailed, StateCancelled}

// StateOf returns the state shown for a rank; leased matters only for an open job.
func StateOf(r Rank, leased bool) State {
	switch {
	case r == Completed:
		return StateCompleted
	case r == Cancelled:
		return StateCancelled
	case r == Failed:
		return StateFailed
	case leased:
		return StateLeased
	}
	return StateQueued
}

// Ended reports whether the job needs no more work.
func (j Job) Ended() bool { return j.Rank != Open }

// Start returns where the next lease begins: the checkpoint, or v1.
func (j Job) Start() Progress {
	if j.Checkpoint.Done > 0 {
		return j.Checkpoint
	}
	return Progress{Done: 1, Value: j.V1}
}

// end gives j the rank r at now. It clears the checkpoint and the count of lost
// workers (J7), and retention counts from now.
func (j Job) end(r Rank, now time.Time) Job {
	j.Rank, j.DoneAt = r, now
	j.Checkpoint, j.Lost = Progress{}, 0
	if j.GCAfter.Before(now) {
		j.GCAfter = now
	}
	return j
}

// Each method below applies an event and returns the changed job. The second
// result reports whether anything changed: an event that arrives late, or twice,
// changes nothing, so every one is safe to repeat.

// Advance records a checkpoint: the value reached after p.Done iterations.
func (j Job) Advance(p Progress) (Job, bool) {
	if j.Ended() || p.Done <= j.Start().Done || p.Done >= j.Iterations {
		return j, false
	}
	j.Checkpoint, j.Lost = p, 0
	return j, true
}

// TakeBack rolls an open job back to a trusted position, which is v1 if to.Done is 1. Every later checkpoint is dropped, and no
// earlier row or report can restore the checkpoints (J8). seen is the value of Job.Restarts in the row that proved wrong. If
// the job has been rolled back since then, TakeBack changes nothing.
func (j Job) TakeBack(to Progress, seen uint32) (Job, bool) {
	if j.Ended() || j.Restarts != seen || j.Restarts == math.MaxUint32 || to.Done < 1 || to.Done >= j.Iterations || to.Done == 1 && to.Value != j.V1 {
		return j, false
	}
	j.Restarts++
	switch {
	case to.Done == 1:
		j.Checkpoint = Progress{}
	case to.Done <= j.Start().Done:
		j.Checkpoint = to
	}
	j.Rungs = j.Rungs.First(RungsBy(j.Iterations, int(j.Keep), to.Done))
	return j, true
}

// Distrust rolls a job back to v1 when two of its rows have different values
// after the same number of iterations.
func (j Job) Distrust() (Job, bool) { return j.TakeBack(Progress{Done: 1, Value: j.V1}, j.Restarts) }

// Complete records the value. A correct value is accepted from anyone at any
// time, except for a job that its owner has cancelled or purged.
func (j Job) Complete(v Value, now time.Time) (Job, bool) {
	if j.Rank == Completed || j.Rank == Cancelled || j.Purged {
		return j, false
	}
	j = j.end(Completed, now)
	j.Result, j.Err, j.Missing = v, "", false
	return j, true
}

// Settle sets the recomputed value as verified, which wins over any value reported on either node. A
// value that was verified before stays.
func (j Job) Settle(v Value, now time.Time) (Job, bool) {
	if j.Rank == Cancelled || j.Purged || j.Verified {
		return j, false
	}
	if j.Rank != Completed {
		j = j.end(Completed, now)
		j.Err = ""
	}
	j.Result, j.Verified = v, true
	return j, true
}

// Correct replaces wrong checkpoints of a completed job by the recomputed checkpoints. The change
// increments Job.Restarts, so that no earlier row restores the wrong values.
func (j Job) Correct(r Rungs) (Job, bool) {
	if j.Rank != Completed || j.Purged || len(r) != len(j.Rungs) || r == j.Rungs || j.Restarts == math.MaxUint32 {
		return j, false
	}
	j.Rungs = r
	j.Restarts++
	return j, true
}

// Fail records why the job cannot be computed; a reason over MaxErrBytes loses its middle.
func (j Job) Fail(reason string, now time.Time) (Job, bool) {
	if j.Ended() {
		return j, false
	}
	j = j.end(Failed, now)
	j.Err = shortenError(reason)
	return j, true
}

// Cancel withdraws the job. One that has completed or failed stays as it is.
func (j Job) Cancel(now time.Time) (Job, bool) {
	if j.Ended() {
		return j, false
	}
	return j.end(Cancelled, now), true
}

// Miss fails a job whose input was lost with a disk before this node could fetch it. This node has never had the job.
// Submitting the job again reopens it.
func (j Job) Miss(now time.Time) Job {
	j = j.end(Failed, now)
	j.Missing, j.Err, j.Result, j.Retries = true, "its input was only on a disk that is gone: submit it again", Value{}, 0
	return j
}

// Resend reopens a job whose input was missing, after the job was submitted again.
func (j Job) Resend(now time.Time) (Job, bool) {
	if !j.Missing || j.Purged {
		return j, false
	}
	j.Rank, j.Err, j.DoneAt, j.Missing = Open, "", time.Time{}, false
	j.GCAfter = later(j.GCAfter, now)
	return j, true
}

// Expire records that the output of a completed job is not kept any more.
func (j Job) Expire() (Job, bool) {
	if j.Kind == "" || j.Rank != Completed || j.Purged || j.Expired {
		return j, false
	}
	j.Expired = true
	return j, true
}

// Retry reopens a failed job, from the last kept checkpoint or from v1. A cancelled job was withdrawn
// by the owner and stays cancelled.
func (j Job) Retry(now time.Time) (Job, bool) {
	if j.Rank != Failed || j.Purged || j.Missing || j.Retries == math.MaxUint32 {
		return j, false
	}
	j.Rank, j.Err, j.DoneAt = Open, "", time.Time{}
	j.Retries++
	if n := j.Rungs.Len(); n > 0 {
		j.Checkpoint = Progress{Done: RungAt(j.Iterations, int(j.Keep), n-1), Value: j.Rungs.At(n - 1)}
	}
	j.GCAfter = later(j.GCAfter, now)
	return j, true
}

// Lose records that a worker vanished with the job without reporting. After
// MaxLost losses without progress in between the job fails with that reason.
func (j Job) Lose(now time.Time) (Job, bool) {
	if j.Ended() {
		return j, false
	}
	j.Lost++
	if j.Lost >= MaxLost {
		return j.Fail(fmt.Sprintf("%d workers lost while computing it", MaxLost), now)
	}
	return j, true
}

// Purge erases v1, value, error and checkpoints; an open job becomes cancelled first.
func (j Job) Purge(now time.Time) (Job, bool) {
	if j.Purged && j.Err == "" { // a row that 0.17.0 has purged is stored with its error
		return j, false
	}
	j, _ = j.Cancel(now)
	j.Err = ""
	j.V1, j.Result, j.Checkpoint = Value{}, Value{}, Progress{}
	j.Keep, j.Rungs, j.ResumedFrom, j.Restarts, j.Retries = 0, "", 0, 0, 0
	j.Verified, j.Missing, j.Expired, j.Purged = false, false, false, true
	return j, true
}

// Pull marks the result as delivered by a consuming pull.
func (j Job) Pull() (Job, bool) {
	if j.Rank != Completed || j.Purged || j.Pulled {
		return j, false
	}
	j.Pulled = true
	return j, true
}

// MaxLost is how many workers a job may lose, without progress between the
// losses and without a reported reason, before it fails.
const MaxLost = 5

// MaxFailures is how many failure reports make a hash job fail, with the last reason. The count is in
// the memory of the job's home node, and is reset when that node restarts or the peer takes the job over.
const MaxFailures = 3

// Truncate cuts s to at most n bytes without splitting a character.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xC0 == 0x80 {
		n--
	}
	return s[:n]
}
