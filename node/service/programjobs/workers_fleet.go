package programjobs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/placement"
	"workmanager/jobs/store"
)

// The fleet's workers are filled one after another, so that the spare ones become idle and end. A queue serves their
// requests in the order of package placement. An earlier worker may be waiting at the peer, or be between two
// requests, so a later one also leaves a new job to it for a moment. The jobs of a backlog are too old to wait.
//
// Filling saves nothing among the workers that --min-workers keeps, so that many come first and take turns. Each node
// keeps its own turns, so workers that ask different nodes may get unequal shares.

const (
	// placementDelay is the time in which a worker with a free slot is expected to lease a new job, at either node.
	placementDelay = 100 * time.Millisecond
	// maxFailureStreak is the number of consecutive failures after which a worker comes last, until it succeeds or
	// recordTTL has passed. Unlike a record, it covers all kinds.
	maxFailureStreak = 3
)

// fleetKey identifies a worker of the fleet, and the jobs that it asks for; see jobFilter.pool.
type fleetKey struct{ pool, worker string }

// pool names the workers that compete for the jobs of in. A kind belongs to one program, so the first kind is enough.
func (in jobFilter) pool() string {
	kind, _, _ := strings.Cut(in.kind, ",")
	return kind + "," + in.owner
}

// vacancy is the evidence that a worker has a free slot: it has open requests, or is about to send the next.
type vacancy struct {
	requests int
	until    time.Time
}

// fleetFailures counts a worker's failures since its last success.
type fleetFailures struct {
	count  int
	lastAt time.Time
}

// beginFleetRequest records the request of a fleet worker. The caller must call end when w is done.
func (ws *Workers) beginFleetRequest(in jobFilter, w *waiter) (end func()) {
	key := fleetKey{in.pool(), w.query.Worker}
	update := func(requests int, validFor time.Duration) {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		ws.vacancies[key] = vacancy{ws.vacancies[key].requests + requests, ws.now().Add(validFor)}
	}
	update(1, 0)
	return func() {
		if len(w.leases) < w.query.Max {
			update(-1, activeWindow) // if the worker switches nodes, the peer reports it by then
		} else {
			update(-1, placementDelay) // other slots may have become free during the request
		}
	}
}

// recordFleetAttempt updates the failure streak of a fleet worker. ws.mu is held.
func (ws *Workers) recordFleetAttempt(try *jobs.Try, now time.Time) {
	if try.Error == "" {
		delete(ws.streaks, try.Worker)
		return
	}
	count := ws.streaks[try.Worker].count + 1
	ws.streaks[try.Worker] = fleetFailures{count, now}
	if count == maxFailureStreak {
		ws.order = nil
	}
}

// vacantWorkers returns, by pool, the fleet's workers at this node that have a free slot and are not failing. It also
// forgets old vacancies and streaks.
func (ws *Workers) vacantWorkers(now time.Time) map[string][]string {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	maps.DeleteFunc(ws.streaks, func(_ string, s fleetFailures) bool { return now.Sub(s.lastAt).Abs() > recordTTL })
	maps.DeleteFunc(ws.vacancies, func(_ fleetKey, v vacancy) bool { return v.requests == 0 && now.After(v.until) })
	pools := map[string][]string{}
	for key := range ws.vacancies {
		if ws.streaks[key.worker].count < maxFailureStreak && !ws.roster.IsBarred(key.worker) {
			pools[key.pool] = append(pools[key.pool], key.worker)
		}
	}
	return pools
}

// fleetOrder is a snapshot of the order in which the fleet's workers get jobs.
type fleetOrder struct {
	holders   *holderTable
	isFailing map[string]bool
	isKept    map[string]bool     // the workers that take turns
	vacant    map[string][]string // the vacantWorkers of both nodes, sorted

	// isNeeded has the workers to which the earlier ones have left a job. They take further jobs without delay. It is
	// guarded by Workers.mu; the other fields do not change.
	isNeeded map[fleetKey]bool
}

// currentOrder returns the order of the fleet's workers, which is cached as long as the holders.
func (ws *Workers) currentOrder(ctx context.Context, now time.Time) *fleetOrder {
	ws.refreshHolders(ctx, now)
	ws.mu.Lock()
	o, holders := ws.order, ws.holders
	ws.mu.Unlock()
	if o != nil && o.holders == holders {
		return o
	}
	o = &fleetOrder{holders: holders, isFailing: map[string]bool{}, vacant: ws.vacantWorkers(now), isNeeded: map[fleetKey]bool{}}
	if report, receivedAt := ws.peer.lastReport(); now.Sub(receivedAt).Abs() <= peerReportTTL {
		for pool, names := range report.VacantWorkers {
			o.vacant[pool] = append(o.vacant[pool], names...)
		}
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for worker, s := range ws.streaks {
		o.isFailing[worker] = s.count >= maxFailureStreak
	}
	if ws.minWorkers > 1 {
		o.isKept = o.firstWorkers(ws.minWorkers, ws.order)
	}
	for pool, names := range o.vacant {
		o.vacant[pool] = o.sortNames(names)
	}
	ws.order = o
	return o
}

// firstWorkers returns the first n workers. A full worker counts if previous, which may be nil, has kept it.
func (o *fleetOrder) firstWorkers(n int, previous *fleetOrder) map[string]bool {
	names := slices.Concat(slices.Collect(maps.Values(o.vacant))...)
	if previous != nil {
		for name := range previous.isKept {
			if o.holders.running[name] > 0 {
				names = append(names, name)
			}
		}
	}
	names = o.sortNames(names)

	first := map[string]bool{}
	for _, name := range names[:min(n, len(names))] {
		first[name] = true
	}
	return first
}

// sortNames sorts workers, and removes duplicates.
func (o *fleetOrder) sortNames(names []string) []string {
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(o.compare(a, b), cmp.Compare(a, b)) })
	return slices.Compact(names)
}

// compare orders two workers. Failing workers come last, and are equal so that they take turns.
func (o *fleetOrder) compare(a, b string) int {
	switch {
	case o.isFailing[a] && o.isFailing[b]:
		return 0
	case o.isFailing[a]:
		return 1
	case o.isFailing[b]:
		return -1
	case o.isKept[a] || o.isKept[b]:
		return jobs.CompareBool(o.isKept[b], o.isKept[a])
	}
	running := o.holders.running
	return placement.Compare(placement.Worker{Name: a, Running: running[a]}, placement.Worker{Name: b, Running: running[b]})
}

// precedes reports whether a is served before b, whichever came first. A nil order prefers no waiter.
func (o *fleetOrder) precedes(a, b *waiter) bool {
	return o != nil && o.compare(a.query.Worker, b.query.Worker) < 0
}

func (o *fleetOrder) sort(waiters []*waiter) {
	slices.SortStableFunc(waiters, func(a, b *waiter) int { return o.compare(a.query.Worker, b.query.Worker) })
}

// delay returns how long a worker leaves a new job to others, at most twice placementDelay. The snapshot may be out of
// date. So the third vacant worker waits longer than the second, in case the first has become full, and an idle worker
// waits longer than a busy one, which may have finished a job.
func (o *fleetOrder) delay(key fleetKey, kind string) time.Duration {
	earlier, _ := slices.BinarySearchFunc(o.vacant[key.pool], key.worker, o.compare)
	steps := min(earlier, 2)
	isBusy := func(h holder) bool { return o.holders.running[h.worker] > 0 }
	mayEnd := o.holders.running[key.worker] == 0 && !o.isKept[key.worker]
	if mayEnd && slices.ContainsFunc(o.holders.byKind[kind], isBusy) {
		steps++
	}
	if steps == 0 {
		return 0
	}
	return placementDelay + time.Duration(steps-1)*placementDelay/2
}

// placementWait returns how much longer a request leaves a job to the fleet's earlier workers, or 0. Retries follow the
// rules of prefersOther instead.
func (c *chooser) placementWait(ctx context.Context, q *jobs.LeaseQuery, j *store.ReadyJob) time.Duration {
	ws, o := c.workers, c.order
	if o == nil || q.Wait <= 0 || len(j.Task.Tries) > 0 {
		return 0
	}
	key := fleetKey{c.queue.pool(), q.Worker}
	delay := o.delay(key, j.Kind)
	ws.mu.Lock()
	isNeeded := o.isNeeded[key]
	ws.mu.Unlock()
	if delay == 0 || isNeeded {
		return 0
	}
	job, _, err := ws.taskTable.Job(ctx, j.ID)
	if err != nil { // the lease reports the error
		return 0
	}
	if age := c.since(laterTime(job.CreatedAt, j.Task.ReadyAt)); age < delay {
		return delay - age
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	o.isNeeded[key] = true
	return 0
}
