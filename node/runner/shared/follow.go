package shared

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// The interval between two requests of a follower grows from minFollowDelay while no job ends.
	minFollowDelay, maxFollowDelay = 20 * time.Millisecond, 250 * time.Millisecond
	// maxInlineOutput is the largest output that the node sends along with a job's status.
	maxInlineOutput = 16 << 10
	// endedRetention is the minimum time for which a follower keeps an ended job that nothing was waiting for.
	endedRetention = 2 * time.Second
)

// follower fetches in one request the jobs of a run that the node's workers have ended. It is only an optimization: it
// misses jobs when a node fails, so each waiting job still polls its status occasionally.
type follower struct {
	queue Queue
	load  *runner.Window
	query api.EndedQuery

	mu       sync.Mutex // guards the rest
	isActive bool       // the last query succeeded
	waiting  map[jobs.ID]chan Status
	// recentlyEnded has the jobs that completed while nothing waited for them, in two generations. New jobs go to index 0.
	// Every endedRetention, that map moves to index 1 and replaces the older one; rotated is when that last happened.
	recentlyEnded [2]map[jobs.ID]Status
	rotated       time.Time
}

func newFollower(queue Queue, cfg *Config) *follower {
	return &follower{
		queue: queue, load: cfg.Load, waiting: map[jobs.ID]chan Status{},
		query: api.EndedQuery{Run: cfg.Tag, Kind: cfg.Kind, ExceptWorker: cfg.Worker, MaxOutputBytes: maxInlineOutput},
	}
}

// start makes the first poll, and must be called before any job is submitted. It returns a function that polls until ctx
// is done.
func (f *follower) start(ctx context.Context) (run func()) {
	_, _ = f.poll(ctx) // the next poll tries again
	return func() {
		for delay := minFollowDelay; ctxtime.Sleep(ctx, delay) == nil; {
			if n, _ := f.poll(ctx); n > 0 {
				delay = minFollowDelay
			} else {
				delay = min(2*delay, maxFollowDelay)
			}
		}
	}
}

// poll delivers one page of ended jobs, and returns their number.
func (f *follower) poll(ctx context.Context) (int, error) {
	page, err := f.queue.Ended(ctx, f.query)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isActive = err == nil
	if err != nil {
		return 0, err
	}
	f.query.After = page.Cursor
	if time.Since(f.rotated) > endedRetention {
		f.recentlyEnded, f.rotated = [2]map[jobs.ID]Status{{}, f.recentlyEnded[0]}, time.Now()
	}
	f.load.Adapt(page.Queued, len(f.waiting))
	for _, j := range page.Jobs {
		if ended, ok := f.waiting[j.ID]; ok {
			ended <- endedStatus(j)
			delete(f.waiting, j.ID)
		} else if j.Rank == jobs.Completed { // a failure is not kept, since the job may be reopened
			j.Output = nil
			f.recentlyEnded[0][j.ID] = endedStatus(j)
		}
	}
	return len(page.Jobs), nil
}

func endedStatus(j client.EndedJob) Status {
	return Status{View: j.View, HasStderr: true, Stderr: j.Stderr, Output: j.Output}
}

// watch returns a channel that receives the status of a job when it has ended, until stop is called.
// isActive reports whether the follower's last query succeeded; if not, the channel may never receive anything.
func (f *follower) watch(id jobs.ID) (_ <-chan Status, isActive bool, stop func()) {
	ended := make(chan Status, 1)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, recent := range f.recentlyEnded {
		if s, ok := recent[id]; ok {
			delete(recent, id)
			ended <- s
			return ended, true, func() {}
		}
	}
	f.waiting[id] = ended
	return ended, f.isActive, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.waiting, id)
	}
}
