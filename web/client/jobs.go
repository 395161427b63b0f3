package client

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/receipt"
	"workmanager/web/api"
)

// longPoll splits a wait into requests of at most jobs.MaxWait, and calls poll until isDone accepts the
// response or wait elapses. It also stops if a node responds early, as one that is stopping does.
func longPoll[T any](wait time.Duration, isDone func(T) bool, poll func(time.Duration) (T, error)) (T, error) {
	for ; wait > jobs.MaxWait; wait -= jobs.MaxWait {
		start := time.Now()
		v, err := poll(jobs.MaxWait)
		if err != nil || isDone(v) || time.Since(start) < jobs.MaxWait {
			return v, err
		}
	}
	return poll(wait)
}

// fetchView makes a request that returns a job.
func (c *Client) fetchView(ctx context.Context, r request) (jobs.View, error) {
	out, err := fetchJSON[api.Job](ctx, c, r)
	if err != nil {
		return jobs.View{}, err
	}
	return toView(out)
}

// fetchJob makes one request of Job.
func (c *Client) fetchJob(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	r := request{method: http.MethodGet, path: "/v1/jobs/" + id.String(), query: waitQuery(wait)}
	return c.fetchView(ctx, r)
}

// Checkpoints returns the stored values of a hash job's chain by increasing position: the hash of the
// data, the checkpoints kept so far, and the result if the job is completed. A purged job has none.
func (c *Client) Checkpoints(ctx context.Context, id jobs.ID) ([]jobs.Progress, error) {
	out, err := fetchJSON[api.Checkpoints](ctx, c, request{method: http.MethodGet, path: "/v1/jobs/" + id.String() + "/checkpoints"})
	if err != nil {
		return nil, err
	}
	list := make([]jobs.Progress, len(out.Checkpoints))
	for i, p := range out.Checkpoints {
		list[i].Done = p.Done
		if list[i].Value, err = jobs.ParseValue(p.Value); err != nil {
			return nil, fmt.Errorf("read the checkpoints of job %s: %w", id, err)
		}
		isOutOfOrder := i > 0 && p.Done <= list[i-1].Done
		if p.Done < 1 || isOutOfOrder {
			return nil, fmt.Errorf("read the checkpoints of job %s: checkpoint %d has the invalid position %d", id, i+1, p.Done)
		}
	}
	return list, nil
}

// Receipt returns a statement of a completed job's result, signed by the node that responds.
// Receipt does not verify the signature.
func (c *Client) Receipt(ctx context.Context, id jobs.ID) (receipt.Signed, error) {
	return fetchJSON[receipt.Signed](ctx, c, request{method: http.MethodGet, path: "/v1/jobs/" + id.String() + "/receipt"})
}

// Explain returns the reason for a job's state and for any delay.
func (c *Client) Explain(ctx context.Context, id jobs.ID) (api.Explanation, error) {
	return fetchJSON[api.Explanation](ctx, c, request{method: http.MethodGet, path: "/v1/jobs/" + id.String() + "/explain"})
}

// Jobs returns a page of jobs.
func (c *Client) Jobs(ctx context.Context, q jobs.ListQuery) (jobs.List, error) {
	if q.Filter != nil {
		return jobs.List{}, jobs.Errorf(jobs.CodeInvalid, "Client.Jobs takes no filter: call Client.Find")
	}
	r := request{method: http.MethodGet, path: "/v1/jobs", query: pageQuery(q.After, q.Limit)}
	if q.State != "" {
		r.query.Set("state", string(q.State))
	}
	out, err := fetchJSON[api.JobList](ctx, c, r)
	if err != nil {
		return jobs.List{}, err
	}
	return toList(out)
}

// Cancel cancels a job idempotently; an ended job keeps its state. With purge, Cancel also erases the
// hash of the data, the checkpoints and the result.
func (c *Client) Cancel(ctx context.Context, id jobs.ID, purge bool, ack jobs.Ack) (jobs.View, error) {
	r := request{method: http.MethodDelete, path: "/v1/jobs/" + id.String(), query: ackQuery(ack)}
	if purge {
		r.query.Set("purge", "true")
	}
	return c.fetchView(ctx, r)
}

// Retry queues a failed job again under the same ID. It is safe to repeat. If the job has
// not failed, the error has the code jobs.CodeNotFailed.
func (c *Client) Retry(ctx context.Context, id jobs.ID, ack jobs.Ack) (jobs.View, error) {
	r := request{method: http.MethodPost, path: "/v1/jobs/" + id.String() + "/retry", query: ackQuery(ack)}
	return c.fetchView(ctx, r)
}

// Redo is like Retry, but the job also repeats its failed steps with the given name, in which * matches any text. That
// includes a final failure, which a later step may have compensated for; see [Leased.Step]. If no failed step matches,
// the job stays failed, and the error has the code jobs.CodeConflict.
func (c *Client) Redo(ctx context.Context, id jobs.ID, step string, ack jobs.Ack) (jobs.View, error) {
	r := request{method: http.MethodPost, path: jobPath(id, "retry"), query: url.Values{"redo": {step}}}
	maps.Copy(r.query, ackQuery(ack))
	return c.fetchView(ctx, r)
}
