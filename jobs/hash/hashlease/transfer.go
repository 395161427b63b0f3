package hashlease

import (
	"time"

	"workmanager/jobs"
)

// TakeForTransfer leases up to n waiting jobs to another node, for a takeover. It takes the next jobs in
// order that have at least minLeft iterations left or, if too many smaller jobs are ahead, the longest jobs.
// HandBack undoes the transfer of a job.
func (t *Table) TakeForTransfer(now time.Time, to string, n int, minLeft uint64) []jobs.LeaseRef {
	var held []jobs.LeaseRef
	var skipped []*entry
	take := func(e *entry) { held = append(held, t.holdForTransfer(now, e, to)) }
	for p := len(t.waiting.queues) - 1; p >= 0; p-- {
		l := &t.waiting.queues[p]
		for len(held) < n && len(l.byDeadline) > 0 && len(skipped) < maxSkipped {
			// A rolled-back job is skipped too: its row's checkpoint is untrusted, so no node may resume from it.
			if e := l.byDeadline[0].e; e.remaining() < minLeft || e.isRolledBack() {
				t.waiting.remove(e)
				skipped = append(skipped, e)
			} else {
				take(e)
			}
		}
		for len(held) < n && len(l.byLength) > 0 && len(skipped) < 2*maxSkipped {
			if e := l.byLength[0]; e.isRolledBack() {
				t.waiting.remove(e)
				skipped = append(skipped, e)
			} else {
				take(e)
			}
		}
	}
	for _, e := range skipped {
		t.waiting.push(e)
	}
	return held
}

// maxSkipped bounds the jobs that one transfer skips.
const maxSkipped = 4096

// TakeWanted is TakeForTransfer for the jobs that the peer's GrantOrWant has named. The rows must have all rollbacks.
func (t *Table) TakeWanted(now time.Time, to string, w Want) (held []jobs.LeaseRef) {
	l := t.waiting.queueOf(w)
	if w.Longest && len(l.byLength) > 0 {
		return append(held, t.holdForTransfer(now, l.byLength[0], to))
	}
	var sum uint64
	for len(held) < w.Jobs && l.hasJobBefore(w.Before) {
		e := l.byDeadline[0].e
		sum += e.remaining()
		if len(held) > 0 && sum > w.Iterations {
			break
		}
		held = append(held, t.holdForTransfer(now, e, to))
	}
	return held
}

// TakeAhead continues TakeWanted with up to n jobs that the peer's workers will want later, so that one transfer serves
// many leases. share is the peer's fraction of all workers. The jobs are spread evenly over the queue, so both nodes
// advance through it at the same pace, and this node has no reason to fetch them back.
func (t *Table) TakeAhead(now time.Time, to string, w Want, share float64, n int) (held []jobs.LeaseRef) {
	l := t.waiting.queueOf(w)
	var skipped []*entry
	for len(held) < n && len(skipped) < maxSkipped && l.hasJobBefore(w.Before) {
		e := l.byDeadline[0].e
		isPeersTurn := float64(len(held)+1) <= share*float64(len(held)+len(skipped)+1)
		if isPeersTurn && e.attempts == 0 { // a move would lose the history of earlier attempts
			held = append(held, t.holdForTransfer(now, e, to))
		} else {
			t.waiting.remove(e)
			skipped = append(skipped, e)
		}
	}

	for _, e := range skipped {
		t.waiting.push(e)
	}
	return held
}

func (o *grantOrder) queueOf(w Want) *jobQueue {
	return &o.queues[min(max(w.Priority, 0), jobs.MaxPriority)]
}

func (l *jobQueue) hasJobBefore(deadline int64) bool {
	return len(l.byDeadline) > 0 && l.byDeadline[0].virtualDeadline < deadline
}

// holdForTransfer leases a waiting job to another node, which does not count as an attempt.
func (t *Table) holdForTransfer(now time.Time, e *entry, to string) jobs.LeaseRef {
	t.waiting.remove(e)
	t.fence++
	t.assignLease(now, e, to, 0, jobs.Fence{Boot: t.boot, N: t.fence})
	e.attempts--
	return jobs.LeaseRef{ID: e.id, Fence: e.fence}
}

// Owns reports whether the table has the job, and the job has not moved to another node.
func (t *Table) Owns(id jobs.ID) bool {
	e := t.entries[id]
	return e != nil && !e.detached
}
