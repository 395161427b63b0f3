package jobs

import (
	"bytes"
	"cmp"
	"time"
)

// Merge merges two rows of a job. Merge is commutative, associative and idempotent (J6), so two nodes
// that have seen the same rows, in any order and any number of times, hold the same job. Merge is a
// product of lattice joins. In this list, "x over y" means that a row with x wins against a row with y:
//
//   - purged over not purged, before all else: a purge erases v1, so the two
//     rows can no longer be compared by their work;
//   - a job whose input is on some disk over one that is missing its input;
//   - the work (v1, iterations): if it differs, the row with the smaller work wins
//     and keeps its state. [Conflict] reports this reuse of an Idempotency-Key;
//   - a final rank: completed over cancelled, and both over all else. Of rows
//     that may still change, the later retry, and then failed over open;
//   - at equal rank, the row with a verified result, then the bytewise smaller
//     result, then the row whose output has expired, then the smaller error, then the earlier end;
//   - for the same work, the row with more restarts (rollbacks), which also
//     supplies the checkpoint and the kept checkpoints;
//   - the checkpoint of an open job: only rows with the most retries and the most
//     restarts count. The furthest checkpoint wins, then the higher Job.Lost;
//   - the kept checkpoints: those of the row with the higher Job.Keep, then the
//     longer list, then the bytewise smaller one;
//   - every other field by itself: the owner, if either row has one; the home
//     with the higher Job.OwnEpoch; the largest counters; and the earlier creation
//     time. Retention starts at the later of the two rows' starts.
func Merge(a, b Job) Job {
	m := a
	if cmpState(a, b) < 0 {
		m = b
	}
	if a.Purged == b.Purged && a.Missing == b.Missing && cmpWork(a, b) == 0 {
		m.Keep, m.Rungs = a.Keep, a.Rungs
		if cmpRungs(a, b) < 0 {
			m.Keep, m.Rungs = b.Keep, b.Rungs
		}
		m.ResumedFrom = max(a.ResumedFrom, b.ResumedFrom)
		m.Restarts = max(a.Restarts, b.Restarts)
		m.Retries = max(a.Retries, b.Retries)
		m.Checkpoint, m.Lost = Progress{}, 0
		if m.Rank == Open {
			m.Checkpoint, m.Lost = m.furthestCheckpoint(a, b)
		}
	}

	m.Home, m.OwnEpoch = a.Home, a.OwnEpoch
	if c := cmp.Compare(a.OwnEpoch, b.OwnEpoch); c < 0 || c == 0 && a.Home < b.Home {
		m.Home, m.OwnEpoch = b.Home, b.OwnEpoch
	}
	m.Owner = max(a.Owner, b.Owner) // rows of an ID have the same owner, or none if stored before schema 4
	m.Origin = min(a.Origin, b.Origin)
	m.Priority = max(a.Priority, b.Priority)
	m.Attempts = max(a.Attempts, b.Attempts)
	m.Pulled = a.Pulled || b.Pulled
	m.CreatedAt = earlier(a.CreatedAt, b.CreatedAt)
	m.GCAfter = later(a.GCAfter, b.GCAfter)
	if !a.CreatedAt.Equal(b.CreatedAt) {
		// Retention starts at the later of the two rows' starts. Otherwise the merged row could be deleted while
		// a delayed copy of the younger row is still accepted, which would bring the job back.
		m.GCAfter = later(a.Key(), b.Key())
	}
	return m
}

// furthestCheckpoint returns the furthest checkpoint of the rows that, like j, are open
// and have its retries and restarts. There may be none: one row was retried,
// and the other rolled back.
func (j Job) furthestCheckpoint(rows ...Job) (p Progress, lost uint32) {
	for _, r := range rows {
		if r.Rank == Open && r.Retries == j.Retries && r.Restarts == j.Restarts && cmpCheckpoint(r.Checkpoint, r.Lost, p, lost) > 0 {
			p, lost = r.Checkpoint, r.Lost
		}
	}
	return p, lost
}

// Conflict reports whether two rows of one ID are different work: one
// Idempotency-Key was sent with different data to the two nodes.
func Conflict(a, b Job) bool {
	return !a.Purged && !b.Purged && cmpWork(a, b) != 0
}

// Disagree reports whether two rows of the same work have different values at the end of the chain or
// at a kept checkpoint. A difference raises an alarm, which recomputing resolves. Disagree is also true
// if one row's value may have been computed from a checkpoint that the other row has rolled back.
func Disagree(a, b Job) bool {
	return a.Kind == "" && !a.Purged && !b.Purged && cmpWork(a, b) == 0 &&
		(a.Rank == Completed && b.Rank == Completed && a.Result != b.Result || hasConflictingRungs(a, b) || isOutdated(a, b) || isOutdated(b, a))
}

// isOutdated reports whether a's value may come from a checkpoint that b has rolled back: a has an unverified value
// and fewer restarts than b, which has no value.
func isOutdated(a, b Job) bool {
	return a.Rank == Completed && !a.Verified && b.Rank != Completed && a.Restarts < b.Restarts
}

// Diverge reports whether two open rows of the same work have different values after the same number
// of iterations. At least one value is then wrong, along with all later progress.
func Diverge(a, b Job) bool {
	return !a.Purged && !b.Purged && cmpWork(a, b) == 0 && a.Rank == Open && b.Rank == Open &&
		a.Restarts == b.Restarts && a.Checkpoint.Done == b.Checkpoint.Done && a.Checkpoint.Value != b.Checkpoint.Value
}

// cmpState decides which row's state the merge takes; it is positive for a's. It is a total order on (purged, missing,
// work, retries unless the rank is final, rank, verified, result, expired, error, end time).
func cmpState(a, b Job) int {
	return cmp.Or(
		CompareBool(a.Purged, b.Purged),
		cmpMissing(a, b),
		-cmpWork(a, b),
		cmpRetries(a, b),
		cmp.Compare(a.Rank, b.Rank),
		CompareBool(a.Verified, b.Verified),
		-bytes.Compare(a.Result[:], b.Result[:]),
		CompareBool(a.Expired, b.Expired),
		-cmp.Compare(a.Err, b.Err),
		-a.DoneAt.Compare(b.DoneAt),
	)
}

func cmpMissing(a, b Job) int {
	return -CompareBool(a.Missing, b.Missing)
}

// cmpWork orders two rows by what they compute. It is 0 if they are the same work.
func cmpWork(a, b Job) int {
	return cmp.Or(bytes.Compare(a.V1[:], b.V1[:]), cmp.Compare(a.Iterations, b.Iterations), cmp.Compare(a.Kind, b.Kind))
}

// cmpRetries orders two rows that may still change by their number of retries.
// A completed or cancelled row is never retried, and wins over a concurrent
// retry on the other node.
func cmpRetries(a, b Job) int {
	if a.Rank > Failed || b.Rank > Failed {
		return 0
	}
	return cmp.Compare(a.Retries, b.Retries)
}

// cmpCheckpoint orders the progress of two open rows of the same work.
func cmpCheckpoint(a Progress, lostA uint32, b Progress, lostB uint32) int {
	return cmp.Or(
		cmp.Compare(a.Done, b.Done),
		cmp.Compare(lostA, lostB),
		-bytes.Compare(a.Value[:], b.Value[:]),
	)
}

// cmpRungs orders two rows of the same work by their kept checkpoints.
func cmpRungs(a, b Job) int {
	return cmp.Or(cmp.Compare(a.Restarts, b.Restarts), cmp.Compare(a.Keep, b.Keep), cmp.Compare(len(a.Rungs), len(b.Rungs)), -cmp.Compare(a.Rungs, b.Rungs))
}

// CompareBool orders false before true, as cmp.Compare does numbers.
func CompareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
