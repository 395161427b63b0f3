package programjobs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// This file throttles a broken worker. One that fails at once is always free and would take most jobs, so protecting
// only the retries cannot keep up. A worker that has failed far more often in a row than another gets single jobs as
// probes, at growing intervals, until one succeeds.
//
// A new name inherits nothing, or a replacement would idle beside last retries. So a restart that cures nothing fails a few
// more attempts. Probes are jobs that have not failed yet, if there are any, so that those attempts are not the last.

// Without a witness, a throttle lasts for twice the usual duration of a job: at least minPatience, and firstPatience if no
// job of the kind has succeeded yet.
const (
	minPatience   = time.Minute
	firstPatience = 15 * time.Minute
)

// burstMargin is how long after the start of a streak a new job still counts as older. The first jobs of a burst fail while
// its last ones are being submitted.
const burstMargin = time.Second

// rivalsKey is the key under which a chooser caches the result of findRivals.
type rivalsKey struct {
	recordKey
	needs       jobs.Needs
	includePeer bool
}

// rivals describes the other active workers that can take a job.
type rivals struct {
	exist          bool
	fewestFailures int // the length of their shortest streak
}

// declinedJob is a job that a throttled worker has declined in a search that gave it no job of that kind.
type declinedJob struct {
	job *store.ReadyJob
	at  time.Time
}

func (d declinedJob) isExpired(now time.Time) bool { return now.Sub(d.at).Abs() >= minProbeInterval }

// throttleOf reports whether a worker gets only probes of jobs like j, and returns a copy of its record unless it is
// healthy. Such a worker is exempt once its throttle has lapsed, and while no rival does far better.
func (c *chooser) throttleOf(ctx context.Context, worker string, j *store.ReadyJob) (r *record, isThrottled bool) {
	ws := c.workers
	r = ws.unhealthyRecord(recordKeyOf(worker, j.Owner, j.Kind, &j.Task))
	if r == nil {
		return nil, false
	}

	// The jobs may be at fault, while the other workers are too busy to show it.
	usualDuration := time.Duration(ws.taskTable.Kind(j.Kind).Seconds * float64(time.Second))
	patience := max(cmp.Or(2*usualDuration, firstPatience), minPatience)
	if r.state == throttled && c.since(r.since) > patience {
		return r, false
	}

	others := c.findRivals(ctx, worker, j, r.state)
	return r, others.exist && r.isOutlier(others.fewestFailures)
}

// unhealthyRecord returns a copy of a record, or nil if the worker is healthy.
func (ws *Workers) unhealthyRecord(key recordKey) *record {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if r := ws.records[key]; !r.isHealthy() {
		return new(*r)
	}
	return nil
}

// findRivals returns the rivals of a worker for jobs like j, given the state of its record.
func (c *chooser) findRivals(ctx context.Context, worker string, j *store.ReadyJob, state recordState) rivals {
	// The peer's idle workers count only while they may still take the job. Otherwise both nodes could throttle theirs.
	ws := c.workers
	includePeer := c.since(laterTime(j.CreatedAt, j.Task.ReadyAt)) < activeWindow
	key := rivalsKey{recordKeyOf(worker, j.Owner, j.Kind, &j.Task), j.Task.Needs, includePeer}
	if known, isKnown := c.rivals[key]; isKnown {
		return known
	}

	// The failures of a submitter are not recorded, so it counts only after a success.
	similar := &store.ReadyJob{Kind: j.Kind, Owner: j.Owner, Task: j.Task}
	similar.Task.Tries = nil
	found := rivals{exist: state >= confirmed && c.bestSubmitter(similar) < rankFailing}

	c.eachActiveWorker(ctx, similar, includePeer, func(other string) bool {
		if other == worker {
			return true
		}
		failures := ws.records[recordKeyOf(other, j.Owner, j.Kind, &j.Task)].streakLength()
		if !found.exist || failures < found.fewestFailures {
			found = rivals{true, failures}
		}
		return found.fewestFailures > 0
	})

	if c.rivals == nil {
		c.rivals = map[rivalsKey]rivals{}
	}
	c.rivals[key] = found
	return found
}

// probeVerdict is how suitable a job is as a probe for a worker, from best to worst.
type probeVerdict int

const (
	notThrottled probeVerdict = iota
	goodProbe
	poorProbe // the job has failed before, so the worker gets it only for want of a good probe
	noProbe   // no probe is due, or it is the job's last retry
)

func (c *chooser) judgeProbe(ctx context.Context, worker string, j *store.ReadyJob) probeVerdict {
	r, isThrottled := c.throttleOf(ctx, worker, j)
	switch {
	case !isThrottled:
		return notThrottled
	case c.now.Before(r.probes.nextAt):
		return noProbe
	case isLastRetry(&j.Task) && c.now.Sub(r.failedAt) < maxDeferral: // after that long, the worker may have been repaired
		return noProbe
	case j.Task.Failures > 0:
		return poorProbe
	}
	return goodProbe
}

// needsLastJob reports whether j would be a probe for the worker, and the last job in sight would be a better one.
func (c *chooser) needsLastJob(ctx context.Context, worker string, j *store.ReadyJob) bool {
	r, isThrottled := c.throttleOf(ctx, worker, j)
	return isThrottled && r.needsLastJob()
}

// isTooNewToProbe reports whether the worker's next probe passes over j, if j is not the next job anyway.
func (c *chooser) isTooNewToProbe(worker string, j *store.ReadyJob) bool {
	r := c.workers.unhealthyRecord(recordKeyOf(worker, j.Owner, j.Kind, &j.Task))
	return r != nil && r.needsOlderJob() && j.CreatedAt.Sub(r.since) > burstMargin
}

// recordDeclined notes that the throttle has kept j from a request.
func (c *chooser) recordDeclined(q *jobs.LeaseQuery, j *store.ReadyJob) {
	ws := c.workers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.declined[workerKey{j.Kind, q.Owner, q.Worker}] = declinedJob{j, c.now}
	if r := ws.records[recordKeyOf(q.Worker, j.Owner, j.Kind, &j.Task)]; r != nil {
		r.onDecline(c.now)
	}
}

// excludeThrottledKinds removes from q the kinds of which its worker has just declined every job, and would decline the last
// of them again. It reports whether there are any. Otherwise each of the worker's requests would read a thousand rows.
func (c *chooser) excludeThrottledKinds(ctx context.Context, q *jobs.LeaseQuery) bool {
	ws := c.workers
	ws.mu.Lock()
	hasDeclined := len(ws.declined) > 0
	ws.mu.Unlock()
	if !hasDeclined {
		return false
	}

	listed := *q
	ws.catalog.listKinds(&listed)
	kept := slices.DeleteFunc(slices.Clone(listed.Kinds), func(kind string) bool {
		ws.mu.Lock()
		d := ws.declined[workerKey{kind, q.Owner, q.Worker}]
		ws.mu.Unlock()
		return d.job != nil && !d.isExpired(c.now) && c.judgeProbe(ctx, q.Worker, d.job) == noProbe
	})
	if len(kept) == len(listed.Kinds) {
		return false
	}
	q.Kinds = kept
	return true
}

// recordGrant notes that j is chosen for a request.
func (c *chooser) recordGrant(ctx context.Context, q *jobs.LeaseQuery, j *store.ReadyJob) {
	_, isThrottled := c.throttleOf(ctx, q.Worker, j)

	ws := c.workers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.declined, workerKey{j.Kind, q.Owner, q.Worker})

	r := ws.records[recordKeyOf(q.Worker, j.Owner, j.Kind, &j.Task)]
	switch {
	case r.isHealthy():
	case isThrottled:
		r.onProbe(c.now, ws.holders.running[q.Worker] > 0)
	default:
		r.onExemption()
	}
}
