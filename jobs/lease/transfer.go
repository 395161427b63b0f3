package lease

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

// maxSkipped bounds the jobs that TakeForTransfer skips.
const maxSkipped = 4096

// TakeWanted is TakeForTransfer for the jobs that the peer's GrantOrWant has named. The rows must have all rollbacks.
func (t *Table) TakeWanted(now time.Time, to string, w Want) (held []jobs.LeaseRef) {
	l := &t.waiting.queues[min(max(w.Priority, 0), jobs.MaxPriority)]
	if w.Longest && len(l.byLength) > 0 {
		return append(held, t.holdForTransfer(now, l.byLength[0], to))
	}
	var sum uint64
	for len(held) < w.Jobs && len(l.byDeadline) > 0 && l.byDeadline[0].virtualDeadline < w.Before {
		e := l.byDeadline[0].e
		sum += e.remaining()
		if len(held) > 0 && sum > w.Iterations {
			break
		}
		held = append(held, t.holdForTransfer(now, e, to))
	}
	return held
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
