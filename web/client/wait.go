package client

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// A call that asks for its job alone polls in the pool Client.polls. While further calls are queued, as when a node
// refuses their watches or lacks their jobs, polls are short and take turns.
const (
	pollTime       = 5 * time.Second
	sharedPollTime = 500 * time.Millisecond
)

// Job returns one job. If wait is positive, Job blocks until the job ends or wait elapses,
// over several requests if necessary. A node that is stopping may end the wait early.
//
// Concurrent waits share a few requests. One may return up to 0.1 s late for every 1,000 of them.
//
// A handler that waits here keeps its slot, which can deadlock its worker; [Leased.Run] frees the slot.
func (c *Client) Job(ctx context.Context, id jobs.ID, wait time.Duration) (v jobs.View, err error) {
	if wait > 0 {
		end := beginPlainWait(ctx)
		defer func() { end(err == nil && !v.Ended()) }()

		v, isFinal, err := c.awaitEnd(ctx, id, time.Now().Add(wait))
		if err != nil || isFinal {
			return v, err
		}
	}

	err = c.runInPool(ctx, &c.reads, func(func()) error {
		v, err = c.fetchJob(ctx, id, 0)
		return err
	})
	return v, err
}

// awaitEnd waits for a job's end. Unless isFinal is set, the deadline has passed without a response.
func (c *Client) awaitEnd(ctx context.Context, id jobs.ID, deadline time.Time) (v jobs.View, isFinal bool, err error) {
	defer c.beginWait()()
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()

	for !isFinal && err == nil && time.Now().Before(deadline) {
		var news api.WatchNews
		news, err = c.watcher.news(ctx, api.Watch{ID: id.String()}, timer.C)
		if news.Job != nil {
			v, err = toView(*news.Job)
			return v, true, err
		}
		if err == nil && time.Now().Before(deadline) {
			v, isFinal, err = c.pollJob(ctx, id, deadline, timer.C)
		}
	}
	return v, isFinal, err
}

// pollJob waits for admission, and polls for one job. isFinal reports whether v is the result of the wait. The
// channel expired fires at the deadline.
func (c *Client) pollJob(ctx context.Context, id jobs.ID, deadline time.Time, expired <-chan time.Time) (v jobs.View, isFinal bool, err error) {
	if reason := c.polls.acquire(ctx, expired); !reason.isAdmitted {
		return v, false, reason.err
	}

	start := time.Now()
	wait := min(deadline.Sub(start), c.lonePollTime())
	err = c.runAdmitted(&c.polls, func(func()) error {
		v, err = c.fetchJob(ctx, id, wait)
		return err
	})

	isLast := wait == deadline.Sub(start)
	isNodeStopping := time.Since(start) < wait/2
	return v, v.Ended() || isLast || isNodeStopping, err
}

// lonePollTime returns the wait of a poll for one job.
func (c *Client) lonePollTime() time.Duration {
	if c.polls.hasQueue() {
		return sharedPollTime
	}
	return pollTime
}
