package browse

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/timeline"
	"workmanager/web/api"
)

// Reading a large run takes seconds, so the attempts of its ended jobs stay in memory while someone
// watches. A later request reads only the open jobs and the rows that have changed.

const (
	// maxTimelineJobs bounds the ended jobs of a timeline. The cache holds about twice as many.
	maxTimelineJobs = 250_000
	// maxTimelines bounds the cached runs of a caller.
	maxTimelines jobs.Quota = 16
	timelineTTL             = time.Minute // how long a run stays cached after its last request
)

type timelineKey struct{ owner, run string }

// timelineCache holds the recently requested runs.
type timelineCache struct {
	mu   sync.Mutex // guards runs, and the size and expiry of each
	runs map[timelineKey]*cachedRun
}

// cachedRun is the attempts of a run as of head, a position in the store's commit order.
type cachedRun struct {
	caller string // who requested the run first
	size   int    // the number of cached jobs
	expiry *time.Timer

	busy        chan struct{} // holds a token while the fields below are in use
	head        jobs.LSeq
	ended       map[jobs.ID][]timeline.Attempt // nil until loaded
	isTruncated bool
	// layout caches the layout of the ended jobs. It is nil if they have changed since, or if open jobs have attempts.
	layout *timeline.Layout
}

// Timeline lays out the attempts of a run that is visible to the caller.
func (b *Browser) Timeline(ctx context.Context, q api.TimelineQuery) (api.Timeline, error) {
	f, visible := rights.Restrict(ctx, jobs.Filter{Owner: q.Owner, Run: q.Run})
	if !visible {
		return timeline.New(nil).View(q), nil
	}
	run := b.timelines.get(timelineKey{f.Owner, f.Run}, rights.OwnerOf(ctx))
	select {
	case run.busy <- struct{}{}:
		defer func() { <-run.busy }()
	case <-ctx.Done():
		return api.Timeline{}, context.Cause(ctx)
	}
	// Open jobs are read first, so that a job that ends meanwhile is not missed.
	open, err := b.openAttempts(ctx, f)
	if err == nil {
		err = run.update(ctx, b.Store.Browser, f)
	}
	if err != nil {
		return api.Timeline{}, err
	}
	b.timelines.resize(run, len(run.ended))
	t := run.layoutWith(open).View(q)
	t.Truncated = run.isTruncated
	return t, nil
}

func (c *timelineCache) get(key timelineKey, caller string) *cachedRun {
	c.mu.Lock()
	defer c.mu.Unlock()
	if run := c.runs[key]; run != nil {
		run.expiry.Reset(timelineTTL)
		return run
	}
	run := &cachedRun{caller: caller, busy: make(chan struct{}, 1)}
	run.expiry = time.AfterFunc(timelineTTL, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.runs[key] == run {
			delete(c.runs, key)
		}
	})
	if c.runs == nil {
		c.runs = map[timelineKey]*cachedRun{}
	}
	c.runs[key] = run
	c.evict(run)
	return run
}

// resize records the number of cached jobs of a run.
func (c *timelineCache) resize(run *cachedRun, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	run.size = size
	c.evict(run)
}

// evict makes room for a run among the runs of the same caller. The runs of others are evicted only if
// the cache still has too many jobs, and are read again when requested. c.mu is held.
func (c *timelineCache) evict(run *cachedRun) {
	callerRuns, total := 0, 0
	for _, r := range c.runs {
		total += r.size
		if r.caller == run.caller {
			callerRuns++
		}
	}
	remove := func(key timelineKey, r *cachedRun) {
		r.expiry.Stop()
		delete(c.runs, key)
		total -= r.size
	}
	for key, r := range c.runs {
		isFull := callerRuns > maxTimelines.Share(run.caller) || total > 2*maxTimelineJobs
		if isFull && r != run && r.caller == run.caller {
			remove(key, r)
			callerRuns--
		}
	}
	for key, r := range c.runs {
		if r != run && total > 2*maxTimelineJobs {
			remove(key, r)
		}
	}
}

// update brings the ended jobs up to date.
func (r *cachedRun) update(ctx context.Context, s *store.Browser, f jobs.Filter) error {
	head := s.Head()
	// On a busy node, reading a small run again is cheaper than reading all changes.
	if r.ended != nil && uint64(head-r.head) <= uint64(4*len(r.ended)) {
		err := s.ChangedAttempts(ctx, f, r.head, head, func(j store.JobAttempts, isMatch bool) {
			if isMatch {
				r.ended[j.ID], r.layout = attemptsOf(&j), nil
			} else if _, ok := r.ended[j.ID]; ok {
				delete(r.ended, j.ID)
				r.layout = nil
			}
		})
		if err != nil {
			return err
		}
		r.head = head
		// Rows deleted by retention do not appear among the changes, so read the run again if the cache has more ended
		// jobs than the store.
		t, err := s.Totals(ctx, f)
		if err != nil || int64(len(r.ended)) <= min(t.Of("")-t.Of(jobs.StateOpen), maxTimelineJobs*5/4) {
			return err
		}
	}
	ended := map[jobs.ID][]timeline.Attempt{}
	if err := s.EndedAttempts(ctx, f, maxTimelineJobs+1, func(j store.JobAttempts) { ended[j.ID] = attemptsOf(&j) }); err != nil {
		return err
	}
	r.head, r.ended, r.layout, r.isTruncated = head, ended, nil, len(ended) > maxTimelineJobs
	return nil
}

// layoutWith lays out the ended jobs and the attempts of open jobs.
func (r *cachedRun) layoutWith(open []timeline.Attempt) *timeline.Layout {
	if r.layout != nil && len(open) == 0 {
		return r.layout
	}
	all := make([]*timeline.Attempt, 0, len(r.ended)+len(open))
	for _, attempts := range r.ended {
		for i := range attempts {
			all = append(all, &attempts[i])
		}
	}
	for i := range open {
		if _, hasEnded := r.ended[open[i].Job]; !hasEnded {
			all = append(all, &open[i])
		}
	}
	l := timeline.New(all)
	if r.layout = nil; len(open) == 0 {
		r.layout = l
	}
	return l
}

// attemptsOf returns the finished attempts of a job.
func attemptsOf(j *store.JobAttempts) []timeline.Attempt {
	return timeline.AttemptsOf(j.ID, j.Rank, &j.Task)
}

// openAttempts returns the finished and running attempts of the open jobs that match f.
func (b *Browser) openAttempts(ctx context.Context, f jobs.Filter) (attempts []timeline.Attempt, _ error) {
	invocations := b.Store.Browser.Invocations()
	slotOf, isWaiting := runningSlots(&invocations, &f)
	err := b.Store.Browser.OpenAttempts(ctx, f, maxTimelineJobs, func(j store.JobAttempts) {
		attempts = append(attempts, attemptsOf(&j)...)
		if j.Task.Phase != jobs.Leased || isWaiting[j.ID] {
			return
		}
		if since, ok := invocations.Started(j.ID, j.Owner, &j.Task); ok {
			try := jobs.Try{Worker: j.Task.Worker, At: since, Secs: max(invocations.Now.Sub(since).Seconds(), 0), Usage: slotOf[j.ID]}
			attempts = append(attempts, timeline.Attempt{Job: j.ID, Name: j.Task.Name, State: timeline.Running, Try: try})
		}
	})
	return attempts, err
}

// runningSlots returns the host and slot of the jobs that heartbeats list as running. A run sends short
// jobs to a host ahead of time, so all but the oldest job of a slot are waiting.
func runningSlots(invocations *jobs.Invocations, f *jobs.Filter) (slotOf map[jobs.ID]jobs.Usage, isWaiting map[jobs.ID]bool) {
	slotOf, isWaiting = map[jobs.ID]jobs.Usage{}, map[jobs.ID]bool{}
	for _, v := range invocations.All {
		if !v.IsLive(invocations.Now) || !f.Covers(&v) {
			continue
		}
		oldest := map[jobs.Usage]jobs.StartedJob{}
		for _, j := range v.Running {
			place := jobs.Usage{Host: j.Host, Slot: j.Slot}
			slotOf[j.ID] = place
			if other, ok := oldest[place]; ok && j.Slot > 0 {
				if other.For > j.For {
					j, other = other, j
				}
				isWaiting[other.ID] = true
			}
			oldest[place] = j
		}
	}
	return slotOf, isWaiting
}
