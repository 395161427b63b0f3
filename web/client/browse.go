package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// ErrOldNode is the error of what a node of an earlier release cannot do.
var ErrOldNode = errors.New("the node is of an earlier release, which cannot filter or group jobs, change many at once or pause the queue: upgrade it")

// Search asks for a page of the jobs of a filter.
type Search struct {
	api.JobFilter
	Newest bool   // first
	Limit  int    // 0 is the node's default
	After  string // the cursor of the page before, of the same search
}

// Find returns a page of jobs and, with the first, how many the filter has in each state. A
// node that would ignore the filter gives ErrOldNode for the first page.
func (c *Client) Find(ctx context.Context, s Search) (jobs.List, jobs.Totals, error) {
	r := filtered("/v1/jobs", s.JobFilter, s.After, s.Limit)
	if r.query.Set("order", "oldest"); s.Newest {
		r.query.Set("order", "newest")
	}
	out, err := body[api.JobList](ctx, c, r)
	var totals jobs.Totals
	switch {
	case err != nil:
		return jobs.List{}, totals, err
	case out.Totals != nil:
		totals = jobs.Totals(*out.Totals)
	case s.After == "":
		return jobs.List{}, totals, ErrOldNode
	}
	l, err := toList(out)
	return l, totals, err
}

// Details returns a job with its command, the types of its contents and the end of its stderr.
func (c *Client) Details(ctx context.Context, id jobs.ID) (jobs.View, api.JobDetails, error) {
	out, err := body[api.Job](ctx, c, request{method: http.MethodGet, path: "/v1/jobs/" + id.String(), query: url.Values{"details": {"true"}}})
	if err != nil {
		return jobs.View{}, api.JobDetails{}, err
	}
	v, err := toView(out)
	return v, out.JobDetails, err
}

// Runs returns the runs that go on, and then the latest. Groups are narrowed by kind, run,
// label, owner and error only. A limit of 0 is the node's default.
func (c *Client) Runs(ctx context.Context, f api.JobFilter, limit int) (api.RunList, error) {
	return browse[api.RunList](ctx, c, filtered("/v1/runs", f, "", limit))
}

// Failures returns failed jobs by their errors, the most frequent first. See Runs.
func (c *Client) Failures(ctx context.Context, f api.JobFilter, limit int) (api.FailureList, error) {
	return browse[api.FailureList](ctx, c, filtered("/v1/failures", f, "", limit))
}

// Kinds returns jobs by their kinds. See Runs.
func (c *Client) Kinds(ctx context.Context, f api.JobFilter, limit int) (api.KindList, error) {
	return browse[api.KindList](ctx, c, filtered("/v1/kinds", f, "", limit))
}

// actionInterval is how often Act asks how far its action is.
const actionInterval = 250 * time.Millisecond

// Act retries, cancels or purges many jobs and waits for the end; progress, unless nil, is
// called meanwhile. With an error it returns the last that is known. The node goes on when ctx
// ends; if the node ends, the same request does the rest.
func (c *Client) Act(ctx context.Context, req api.ActionRequest, progress func(api.Action)) (api.Action, error) {
	a, err := postJSON[api.Action](ctx, c, "/v1/jobs/actions", req)
	for err == nil && !a.Ended {
		if progress != nil {
			progress(a)
		}
		select {
		case <-ctx.Done():
			return a, context.Cause(ctx)
		case <-time.After(actionInterval):
		}
		var now api.Action
		if now, err = body[api.Action](ctx, c, request{method: http.MethodGet, path: "/v1/actions/" + url.PathEscape(a.ID)}); err == nil {
			a = now
		}
	}
	if err == nil && a.Error != "" {
		err = errors.New(a.Error)
	}
	return a, err
}

// Pause keeps the jobs of a kind from workers, all for "", and returns the pauses in force. It
// is for operators, and safe to repeat.
func (c *Client) Pause(ctx context.Context, kind, reason string) (api.PauseList, error) {
	return postJSON[api.PauseList](ctx, c, "/v1/queue", api.QueueOrder{Pause: new(true), Kind: kind, Reason: reason})
}

// Resume ends the pause of a kind, every pause for "". See Pause.
func (c *Client) Resume(ctx context.Context, kind string) (api.PauseList, error) {
	return postJSON[api.PauseList](ctx, c, "/v1/queue", api.QueueOrder{Pause: new(false), Kind: kind})
}

func filtered(path string, f api.JobFilter, after string, limit int) request {
	q := pageQuery(after, limit)
	setGiven(q, map[string]string{"state": f.State, "kind": f.Kind, "run": f.Run, "label": f.Label, "owner": f.Owner, "name": f.Name, "q": f.Search, "error": f.Error, "since": f.Since})
	q["error_key"] = f.ErrorKeys
	return request{method: http.MethodGet, path: path, query: q}
}

func postJSON[T any](ctx context.Context, c *Client, path string, in any) (none T, _ error) {
	text, err := json.Marshal(in)
	if err != nil {
		return none, fmt.Errorf("POST %s: %w", path, err)
	}
	return browse[T](ctx, c, request{method: http.MethodPost, path: path, header: http.Header{"Content-Type": {"application/json"}}, data: Bytes(text)})
}

// browse is body for the routes that earlier releases lack.
func browse[T any](ctx context.Context, c *Client, r request) (T, error) {
	out, err := body[T](ctx, c, r)
	if code := jobs.CodeOf(err); code == jobs.CodeNoRoute || code == jobs.CodeMethod {
		err = fmt.Errorf("%s %s: %w", r.method, r.path, ErrOldNode)
	}
	return out, err
}
