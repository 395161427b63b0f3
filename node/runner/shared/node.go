package shared

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// maxRefusals bounds the temporary refusals of one job or call, which are resubmitDelay apart.
	maxRefusals = int(jobs.MaxOutputWait / resubmitDelay)
	// refusalNoticeInterval is the shortest time between two notices about refusals.
	refusalNoticeInterval = time.Minute
)

// Client is the client of a node's API.
type Client = client.Client

// Node is a node or a pair, and implements runner.Node. Its methods retry after temporary refusals, and report them.
type Node struct {
	// Queue, unless nil, replaces the node's API for jobs. Tests set it.
	Queue Queue

	client *Client
	notice func(text string)
	// hasSecrets is set if the jobs must be purged at the end of the run. A job's description at the node
	// has the values of --env, and is immutable.
	hasSecrets bool

	mu         sync.Mutex // guards lastNotice
	lastNotice time.Time
}

// NewNode returns a Node for one run.
func NewNode(c *Client) *Node { return &Node{client: c, notice: func(string) {}} }

// Join prepares n for the run that cfg describes, and adjusts cfg.Worker. With the returned context, the refusals that
// the API client retries internally are also reported to the user.
func (n *Node) Join(ctx context.Context, cfg *runner.Config) context.Context {
	n.notice = cfg.Observer.Notice
	n.hasSecrets = len(cfg.Env) > 0 && cfg.Key == "" && cfg.Hosts == nil
	cfg.Worker = WorkerName(cfg.Worker, modeOf(cfg), cfg.Key != "")
	return client.WithRefusalHook(ctx, n.noteRefusal)
}

// Discard removes the jobs of a run that starts over.
func (n *Node) Discard(ctx context.Context, tag string) {
	_ = n.DropJobs(ctx, tag) // a failure does not affect the new run
	if !n.hasSecrets {
		return
	}
	if err := n.PurgeRun(ctx, tag); err != nil {
		n.notice("warning: " + describeUnpurgedSecrets(tag, err))
	}
}

// HasRun reports whether the node has a job with the given tag.
func (n *Node) HasRun(ctx context.Context, tag string) (hasJobs bool) {
	err := n.retryRefused(ctx, func() error {
		page, _, err := n.client.Find(ctx, client.Search{Run: tag, Limit: 1})
		hasJobs = len(page.Jobs) > 0
		return err
	})
	return err == nil && hasJobs
}

// EachJob calls f for each job of a run, oldest first.
func (n *Node) EachJob(ctx context.Context, tag string, f func(jobs.View)) error {
	return eachJob(ctx, n.client, api.JobFilter{Run: tag}, f)
}

func eachJob(ctx context.Context, c *Client, filter api.JobFilter, f func(jobs.View)) error {
	for search := (client.Search{JobFilter: filter}); ; {
		page, _, err := c.Find(ctx, search)
		for _, v := range page.Jobs {
			f(v)
		}
		if err != nil || !page.More {
			return err
		}
		search.After = page.Cursor
	}
}

// CancelOpenJobs cancels the jobs of a run that no invocation will finish.
func (n *Node) CancelOpenJobs(ctx context.Context, tag string) error {
	var open []string
	for _, state := range []jobs.State{jobs.StateQueued, jobs.StateLeased} {
		err := eachJob(ctx, n.client, api.JobFilter{Run: tag, State: string(state)}, func(v jobs.View) {
			if !v.Ended() {
				open = append(open, v.ID.String())
			}
		})
		if err != nil {
			return err
		}
	}
	for ids := range slices.Chunk(open, client.MaxOwnBatch) {
		if _, err := n.client.Act(ctx, api.ActionRequest{Do: "cancel", IDs: ids}, nil); err != nil {
			return err
		}
	}
	return nil
}

// DropOutputs deletes the stored outputs of jobs.
func (n *Node) DropOutputs(ctx context.Context, ids []jobs.ID) error {
	return n.client.DropOutputs(ctx, ids)
}

// DropJobs cancels the open jobs of a run that no invocation will finish, and deletes its stored outputs.
func (n *Node) DropJobs(ctx context.Context, tag string) error {
	if err := n.CancelOpenJobs(ctx, tag); err != nil {
		return err
	}
	var stored []jobs.ID
	err := eachJob(ctx, n.client, api.JobFilter{Run: tag, State: string(jobs.StateCompleted)}, func(v jobs.View) {
		if !v.Expired {
			stored = append(stored, v.ID)
		}
	})
	if err != nil {
		return err
	}
	return n.DropOutputs(ctx, stored)
}

// PurgeRun erases all jobs of a run.
func (n *Node) PurgeRun(ctx context.Context, tag string) error {
	return n.act(ctx, api.ActionRequest{Do: "purge", Filter: &api.JobFilter{Run: tag}})
}

// PurgeJobs erases jobs.
func (n *Node) PurgeJobs(ctx context.Context, all []jobs.ID) error {
	for ids := range slices.Chunk(all, client.MaxOwnBatch) {
		r := api.ActionRequest{Do: "purge"}
		for _, id := range ids {
			r.IDs = append(r.IDs, id.String())
		}
		if err := n.act(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) act(ctx context.Context, r api.ActionRequest) error {
	return n.retryRefused(ctx, func() error {
		_, err := n.client.Act(ctx, r, nil)
		return err
	})
}

// isTemporary reports whether err is a transient refusal.
func isTemporary(err error) bool {
	isWaitOver := errors.Is(err, jobs.ErrOutputWait) // the output has already been refused for jobs.MaxOutputWait
	return !isWaitOver && client.IsTemporary(err)
}

// isUnavailable reports whether the node is briefly unavailable and will recover without an operator.
func isUnavailable(err error) bool {
	e, ok := errors.AsType[*jobs.Error](err)
	return ok && e.Code == jobs.CodeUnavailable && e.RetryAfter < client.MaxRetryAfter
}

// noteRefusal reports why the run waits, at most once a minute.
func (n *Node) noteRefusal(err error) {
	n.mu.Lock()
	isDue := time.Since(n.lastNotice) >= refusalNoticeInterval
	if isDue {
		n.lastNotice = time.Now()
	}
	n.mu.Unlock()
	if isDue {
		n.notice("waiting for the node: " + err.Error())
	}
}

// waitAfterRefusal waits before the next try, or returns an error after too many refusals.
func (n *Node) waitAfterRefusal(ctx context.Context, refusals int, err error) error {
	if refusals > maxRefusals {
		return fmt.Errorf("the node has refused requests for more than %.0f minutes: %w", jobs.MaxOutputWait.Minutes(), err)
	}
	n.noteRefusal(err)
	if ctxtime.Sleep(ctx, resubmitDelay) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// retryRefused repeats a call that belongs to no single job for as long as the node refuses it temporarily.
func (n *Node) retryRefused(ctx context.Context, call func() error) error {
	for refusals := 1; ; refusals++ {
		err := call()
		if !isTemporary(err) && !isUnavailable(err) {
			return err
		}
		if err := n.waitAfterRefusal(ctx, refusals, err); err != nil {
			return err
		}
	}
}
