package hashlease

import "workmanager/jobs"

// Place returns the waiting jobs and iterations ahead of j if no more are enqueued. j need not be in this table.
// The position is an estimate, because a chain on the critical path is granted early and lower priorities get a
// share of the work (see order.go). Place scans the waiting jobs.
func (t *Table) Place(j jobs.Job) (ahead int, work jobs.Work) {
	e := t.entries[j.ID]
	if e == nil {
		e = &entry{iterations: j.Iterations, start: j.Start(), priority: j.Priority, createdAt: j.CreatedAt.UnixMicro()}
	}
	own := heapItem{virtualDeadline: e.virtualDeadline(), e: e}
	for p := range t.waiting.queues {
		l := &t.waiting.queues[p]
		switch {
		case p > int(e.priority):
			ahead += len(l.byDeadline)
			work = work.Plus(l.work)
		case p == int(e.priority):
			for _, s := range l.byDeadline {
				if before(s, own) {
					ahead++
					work = work.Add(s.e.remaining())
				}
			}
		}
	}
	return ahead, work
}

// LeasedBefore counts the leased jobs that have a higher priority than j, or the same priority and are older.
func (t *Table) LeasedBefore(j jobs.Job) (n int) {
	for _, held := range t.holders {
		for _, e := range held {
			isOlder := e.priority == j.Priority && e.createdAt < j.CreatedAt.UnixMicro()
			if isOlder || e.priority > j.Priority {
				n++
			}
		}
	}
	return n
}

// Longest returns the most iterations that a single job has left: a chain is serial, so the queue
// cannot finish sooner. rate is the mean iterations per second of the leased jobs that have reported a
// rate, or 0. Longest scans the leases.
func (t *Table) Longest() (left uint64, rate float64) {
	for i := range t.waiting.queues {
		if l := t.waiting.queues[i].byLength; len(l) > 0 {
			left = max(left, l[0].remaining())
		}
	}
	n, sum := 0, 0.0
	for _, held := range t.holders {
		for _, e := range held {
			if done := max(e.progress.Done, e.start.Done); done < e.iterations {
				left = max(left, e.iterations-done)
			}
			if e.rate > 0 {
				n++
				sum += e.rate
			}
		}
	}
	if n > 0 {
		rate = sum / float64(n)
	}
	return left, rate
}
