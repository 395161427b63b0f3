package client

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// A wait for a job polls in one of the places of Client.polls. While further waits are queued, polls are short and take
// turns, and a sweep asks for the jobs of many queued waits in one request. A sweep only hastens a wait: whatever it
// omits, such as an unknown job, is settled by the wait's own poll.
const (
	pollTime       = 5 * time.Second
	sharedPollTime = 500 * time.Millisecond

	sweepPath         = "/v1/runs/ended"
	maxSweepJobs      = 1000
	sweepPause        = 100 * time.Millisecond // before each sweep
	sweepFailurePause = time.Second
	sweepRefusalPause = time.Minute // at a node that has no sweeps; it may be upgraded
)

// Job returns one job. If wait is positive, Job blocks until the job ends or wait elapses,
// over several requests if necessary. A node that is stopping may end the wait early.
//
// Concurrent calls share a few connections. Beyond 32 waits, each may return up to 0.1 s late for every 1,000.
func (c *Client) Job(ctx context.Context, id jobs.ID, wait time.Duration) (v jobs.View, err error) {
	for deadline := time.Now().Add(wait); time.Now().Before(deadline); {
		v, isFinal, err := c.pollJob(ctx, id, deadline)
		if err != nil || isFinal {
			return v, err
		}
	}

	err = c.runInPlace(ctx, &c.reads, func(func()) error {
		v, err = c.fetchJob(ctx, id, 0)
		return err
	})
	return v, err
}

// pollJob waits for a place, and polls once. isFinal reports whether v is the result of the wait.
func (c *Client) pollJob(ctx context.Context, id jobs.ID, deadline time.Time) (v jobs.View, isFinal bool, err error) {
	t := c.awaitPoll(ctx, id, deadline)
	if t.ended != nil {
		v, err = toView(*t.ended)
		return v, true, err
	}
	if !t.hasPlace {
		return v, false, t.err
	}

	start := time.Now()
	wait := min(deadline.Sub(start), pollTime)
	if c.polls.hasQueue() {
		wait = min(wait, sharedPollTime)
	}
	err = c.usePlace(&c.polls, func(func()) error {
		v, err = c.fetchJob(ctx, id, wait)
		return err
	})

	isLast := wait == deadline.Sub(start)
	isNodeStopping := time.Since(start) < wait/2
	return v, v.Ended() || isLast || isNodeStopping, err
}

// awaitPoll takes a place for a poll, or queues the wait until its turn.
func (c *Client) awaitPoll(ctx context.Context, id jobs.ID, deadline time.Time) turn {
	call := c.polls.enter(id)
	if call == nil {
		return turn{hasPlace: true}
	}

	if c.sweeper.isRunning.CompareAndSwap(false, true) {
		time.AfterFunc(sweepPause, c.sweep)
	}
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	return c.polls.await(ctx, call, timer.C)
}

// sweeper is the state of a client's sweeps. A round of sweeps asks once for each queued wait.
type sweeper struct {
	isRunning atomic.Bool // a sweep is scheduled or running; it alone uses the other fields

	rounds      int    // the number of finished rounds
	refusedBy   string // a node's URL
	refusedTill time.Time
}

// sweep ends the queued waits whose jobs have ended, and schedules itself again while any is queued.
func (c *Client) sweep() {
	s := &c.sweeper
	pause := sweepPause

	node := c.nextNode()
	isRefused := node == s.refusedBy && time.Now().Before(s.refusedTill)
	if !isRefused {
		err := c.askEnded(s.nextCalls(&c.polls))
		if jobs.CodeOf(err) == jobs.CodeInvalid {
			s.refusedBy, s.refusedTill = node, time.Now().Add(sweepRefusalPause)
		} else if err != nil {
			pause = sweepFailurePause
		}
	}

	s.isRunning.Store(false)
	if c.polls.hasQueue() && s.isRunning.CompareAndSwap(false, true) {
		time.AfterFunc(pause, c.sweep)
	}
}

// nextNode returns the URL at which the next call starts, or "" if the client's settings are invalid.
func (c *Client) nextNode() string {
	if c.Check() != nil {
		return ""
	}
	nodes, at := c.nodes()
	return nodes[at].String()
}

// nextCalls returns the queued waits of the next sweep.
func (s *sweeper) nextCalls(p *places) (calls []*queuedCall) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for e := p.queue.Front(); e != nil; e = e.Next() {
		call := e.Value.(*queuedCall)
		if call.round > s.rounds {
			continue
		}
		if len(calls) == maxSweepJobs {
			return calls
		}
		call.round = s.rounds + 1
		calls = append(calls, call)
	}

	s.rounds++
	return calls
}

// askEnded makes the request of a sweep. It serves many callers, so it has the context of none.
func (c *Client) askEnded(calls []*queuedCall) error {
	if len(calls) == 0 {
		return nil
	}
	ids := make([]string, len(calls))
	for i, call := range calls {
		ids[i] = call.job.String()
	}

	ctx, cancel := context.WithTimeout(context.Background(), responseTimeout)
	defer cancel()
	r := jsonRequest(http.MethodPost, sweepPath, api.EndedQuery{IDs: ids})
	r.isScan = true
	page, err := fetchJSON[api.EndedJobs](ctx, c, r)

	byID := make(map[string]*api.Job, len(page.Jobs))
	for i := range page.Jobs {
		byID[page.Jobs[i].Job.ID] = &page.Jobs[i].Job
	}
	for i, call := range calls {
		if job := byID[ids[i]]; job != nil {
			c.polls.dismiss(call, turn{ended: job})
		}
	}
	return err
}
