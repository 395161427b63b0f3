package programjobs

import (
	"context"
	"time"

	"workmanager/jobs"
)

// A lease is answered as soon as this node has committed it. If it waited for the peer, a crash would repeat no job
// either, but short jobs would lose a quarter to a third of their rate, and each of those repeats would become a wait
// for the lease to expire. The exception is a lease that was granted around a pause of this process, during which the
// peer may have leased the same job.

// maxLeaseCatchUp bounds how long a committed lease waits for this node to catch up after a pause.
const maxLeaseCatchUp = 5 * time.Second

// catchUpAfterPause reports whether this process has paused since Engine.Pauses returned pauses. If so, it first waits
// for the node to catch up.
func (d *Dispatcher) catchUpAfterPause(ctx context.Context, pauses int) (hasPaused bool) {
	if d.pair.Pauses() == pauses {
		return false
	}

	// The worker has probably given up. Its leases must be checked even so, or they would be released as undelivered.
	_, _ = d.awaitCatchUp(context.WithoutCancel(ctx), maxLeaseCatchUp) // otherwise this node's own copy decides
	return true
}

// isSuperseded reports whether a job has another lease than the granted one, or has ended that attempt. The caller then
// withholds the lease. It must not release it, since that would end the peer's lease of the same attempt.
func (d *Dispatcher) isSuperseded(ctx context.Context, id jobs.ID, granted *jobs.Task) bool {
	if d.replica.ParkedResult(id) {
		return true
	}
	stored, err := d.taskTable.Tasks(context.WithoutCancel(ctx), []jobs.ID{id})
	if err != nil {
		return false
	}

	t, exists := stored[id]
	switch {
	case !exists, t.Phase == jobs.Over, t.Attempt > granted.Attempt, t.Returned:
		return true
	case t.Phase != jobs.Leased: // the lease has expired, and the worker's renewal will revive it
		return false
	case t.Worker != granted.Worker:
		return true
	}

	// The worker may have asked the peer too. Since alone does not show that, because a jump of the clock moves it
	// in this node's own lease.
	return t.By == d.taskTable.Reading().Peer && t.Since.UnixMicro() != granted.Since.UnixMicro()
}

// withholdSubmitterLeases removes the tickets of superseded leases from the outcomes of a batch.
func (d *Dispatcher) withholdSubmitterLeases(ctx context.Context, batch []jobs.TaskSpec, out []jobs.Outcome) {
	for i := range out {
		id, attempt, err := d.leases.ParseTicket(out[i].Ticket)
		if err == nil && d.isSuperseded(ctx, id, &jobs.Task{Attempt: attempt, Worker: batch[i].Worker}) {
			out[i].Ticket = ""
		}
	}
}
