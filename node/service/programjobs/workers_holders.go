package programjobs

import (
	"context"
	"time"

	"workmanager/jobs"
)

// holdersInterval is how long the table of holders is cached.
const holdersInterval = time.Second

// holder is a worker that holds, or has just held, a lease of a job with this kind and owner.
type holder struct {
	workerKey
	since  time.Time // the start of the lease
	seenAt time.Time // when the lease was last seen in the store
}

// holderTable has the holders of both nodes. It is read from the store, so it survives a restart, and is
// not modified afterwards. The zero value is empty.
type holderTable struct {
	readAt  time.Time
	byKind  map[string][]holder  // without the runs that execute their own jobs
	seenAt  map[string]time.Time // by worker
	running map[string]int       // the number of leases, by worker
}

// refreshHolders reads the holders, at most once per holdersInterval. A holder stays for activeWindow after
// its lease, because it is about to ask for the next job.
func (ws *Workers) refreshHolders(ctx context.Context, now time.Time) {
	ws.mu.Lock()
	old := ws.holders
	ws.mu.Unlock()
	if now.Sub(old.readAt).Abs() < holdersInterval {
		return
	}

	next := &holderTable{readAt: now, byKind: map[string][]holder{}, seenAt: map[string]time.Time{}, running: map[string]int{}}
	isAdded := map[workerKey]bool{}
	var usage jobs.QuotaUsage
	add := func(h holder) {
		if isAdded[h.workerKey] || !usage.Acquire(maxWorkers, h.owner) {
			return
		}
		isAdded[h.workerKey] = true
		next.byKind[h.kind] = append(next.byKind[h.kind], h)
		if h.seenAt.After(next.seenAt[h.worker]) {
			next.seenAt[h.worker] = h.seenAt
		}
	}

	err := ws.taskTable.EachLease(ctx, func(kind, owner string, task *jobs.Task) {
		if !task.IsRun(task.Worker) {
			add(holder{workerKey{kind, owner, task.Worker}, task.Since, now})
			next.running[task.Worker]++
		}
	})
	if err != nil {
		return
	}

	for _, ofKind := range old.byKind {
		for _, h := range ofKind {
			if now.Sub(h.seenAt).Abs() < activeWindow {
				add(h)
			}
		}
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.holders = next
}

// offersLostAt returns the last time at which this node lost track of workers' offers: its start, or the expiry of the
// peer's last report if no report has arrived since.
func (ws *Workers) offersLostAt(now time.Time) time.Time {
	_, receivedAt := ws.peer.lastReport()
	if end := receivedAt.Add(peerReportTTL); end.Before(now) && end.After(ws.startedAt) {
		return end
	}
	return ws.startedAt
}
