package service

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

const (
	// reconnectTimeout is how long a command keeps retrying while no node responds.
	reconnectTimeout = time.Minute
	// pollInterval is the time between progress requests, and waitConcurrency is the number of concurrent requests.
	pollInterval    = 500 * time.Millisecond
	waitConcurrency = 8
)

// reconnector retries requests while the nodes are down, such as during a restart. It gives up
// after reconnectTimeout without a response. Until one request has succeeded, it does not retry
// at all. Concurrent requests may share a reconnector.
type reconnector struct {
	ui           *term.Terminal
	mu           sync.Mutex // guards the rest
	hasResponded bool
	downSince    time.Time // zero while a node responds
}

// shouldRetry reports whether a request that returned err should be retried, and if so waits first.
func (a *reconnector) shouldRetry(ctx context.Context, err error) bool {
	a.mu.Lock()
	if err == nil {
		a.hasResponded, a.downSince = true, time.Time{}
		a.mu.Unlock()
		return false
	}
	waits := ctx.Err() == nil && a.hasResponded && isTransient(err)
	if waits && a.downSince.IsZero() {
		a.downSince = time.Now()
		a.ui.Say("request failed, retrying: %v", err)
	}
	waits = waits && time.Since(a.downSince) <= reconnectTimeout
	a.mu.Unlock()
	return waits && ctxtime.Sleep(ctx, pollInterval) == nil
}

// await waits until a job has ended.
func await(ctx context.Context, cl *client.Client, id jobs.ID, t *screen.Item, retry *reconnector) (jobs.View, error) {
	wait := pollInterval
	if t.HasBar() {
		wait = pollInterval / 10 // show progress early
	}
	for ; ; wait = pollInterval {
		v, err := cl.Job(ctx, id, wait)
		if retry.shouldRetry(ctx, err) {
			continue
		}
		if err != nil {
			return v, err
		}
		if showJob(t, v); v.Ended() {
			return v, nil
		}
	}
}

// isTransient reports whether err is transient: the nodes are unreachable, stopping or busy.
func isTransient(err error) bool {
	code := jobs.CodeOf(err)
	return errors.Is(err, client.ErrUnreachable) || code == jobs.CodeStopping || code == jobs.CodeLimited || code == jobs.CodeBusy || code == jobs.CodeUnavailable
}

// showJob updates t, the job's entry in the progress display.
func showJob(t *screen.Item, v jobs.View) {
	t.SetTotal(v.Iterations)
	text := string(v.State())
	if v.Leased {
		text = fmt.Sprintf("%s/%s", display.Number(float64(v.Done)), display.Number(float64(v.Iterations)))
		if n := jobNote(v); n != "" {
			text += "  " + n
		}
	}
	t.Set(v.Done, text)
	if v.Ended() {
		t.Finish()
	}
}

// awaitAll waits for the jobs and passes each ended job to done, in the order of ids. The first
// error ends the wait; a failed job is not an error.
func awaitAll(ctx context.Context, ui *term.Terminal, cl *client.Client, ids []jobs.ID, m *screen.Meter, done func(i int, v jobs.View) error) error {
	m.SetWaiting()
	items := make([]*screen.Item, len(ids))
	for i, id := range ids {
		items[i] = m.Add(id.String(), 0)
	}
	retry := &reconnector{ui: ui}
	return forEachOrdered(ctx, len(ids), waitConcurrency, func(ctx context.Context, i int) (jobs.View, error) {
		return await(ctx, cl, ids[i], items[i], retry)
	}, done)
}

// resubmitHint is the hint for a job that cannot be retried.
const resubmitHint = "submit the file again; if you used --key, choose a new key"

// jobFailure returns an error that names the first job that ended without a result, or nil.
func jobFailure(all []jobs.View) error {
	var bad []jobs.View
	for _, v := range all {
		if v.Ended() && (v.Rank != jobs.Completed || v.Purged) {
			bad = append(bad, v)
		}
	}
	if len(bad) == 0 {
		return nil
	}
	f := &term.Failure{Exit: term.ExitJobFailed, Code: "job_failed"}
	switch v := bad[0]; {
	case v.Purged:
		f.Code, f.Err, f.Hint = "job_purged", fmt.Errorf("job %s was purged: its value is erased", v.ID), resubmitHint
	case v.Rank == jobs.Cancelled:
		f.Code, f.Err, f.Hint = "job_cancelled", fmt.Errorf("job %s was cancelled", v.ID), resubmitHint
	default:
		f.Err, f.Hint = fmt.Errorf("job %s failed: %s", v.ID, v.FailureText()), fmt.Sprintf("retry it with 'workmanager job retry %s'", v.ID)
	}
	if len(bad) > 1 {
		f.Err = fmt.Errorf("%w; %d of %d jobs have no result", f.Err, len(bad), len(all))
	}
	return f
}
