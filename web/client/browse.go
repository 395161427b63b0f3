package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

// Search selects a page of the jobs that match a filter.
type Search struct {
	// JobFilter selects the jobs. By default all jobs match.
	api.JobFilter

	// Newest lists the newest jobs first. By default the oldest come first.
	Newest bool

	// Sort lists only program jobs, ordered by their last attempt. By default jobs are listed by
	// age.
	Sort jobs.Sort

	// Limit is the maximum number of jobs on the page. By default the node chooses it.
	Limit int

	// After is the cursor from the previous page of the same search. By default the page is the
	// first.
	After string
}

// Find returns a page of jobs. The first page includes the number of matching jobs in each
// state, and for the states retrying, snoozed, scheduled, held and unanswered sets List.Matched.
func (c *Client) Find(ctx context.Context, s Search) (jobs.List, jobs.Totals, error) {
	r := filterRequest("/v1/jobs", s.JobFilter, s.After, s.Limit)
	if r.query.Set("order", "oldest"); s.Newest {
		r.query.Set("order", "newest")
	}
	setNonEmpty(r.query, map[string]string{"sort": string(s.Sort)})
	out, err := fetchJSON[api.JobList](ctx, c, r)
	if err != nil {
		return jobs.List{}, jobs.Totals{}, err
	}

	var totals jobs.Totals
	if out.Totals != nil {
		totals = jobs.Totals(*out.Totals)
	}
	l, err := toList(out)
	if out.Matched != nil {
		l.Matched = jobs.Matched(*out.Matched)
	}
	return l, totals, err
}

// FindByShortID returns up to 20 jobs whose IDs end in the given 8 hexadecimal digits, which the dashboard shows.
func (c *Client) FindByShortID(ctx context.Context, digits string) (jobs.List, error) {
	return c.findByShortID(ctx, digits, url.Values{})
}

// FindNewestByShortID returns the newest job whose ID ends in the given 8 hexadecimal digits. It
// stops at that match, and so finds a recent job in a store of any size.
func (c *Client) FindNewestByShortID(ctx context.Context, digits string) (jobs.List, error) {
	return c.findByShortID(ctx, digits, url.Values{"first": {"true"}})
}

func (c *Client) findByShortID(ctx context.Context, digits string, query url.Values) (jobs.List, error) {
	digits = strings.ToLower(digits)
	query.Set("id_suffix", digits)
	out, err := fetchJSON[api.JobList](ctx, c, request{method: http.MethodGet, path: "/v1/jobs", query: query, isScan: true})
	if err != nil {
		return jobs.List{}, err
	}
	return toList(out)
}

// Details returns a job with the command, the media types of input and output, and the tail of stderr.
func (c *Client) Details(ctx context.Context, id jobs.ID) (jobs.View, api.JobDetails, error) {
	out, err := fetchJSON[api.Job](ctx, c, request{method: http.MethodGet, path: "/v1/jobs/" + id.String(), query: url.Values{"details": {"true"}}})
	if err != nil {
		return jobs.View{}, api.JobDetails{}, err
	}
	v, err := toView(out)
	return v, out.JobDetails, err
}

// Runs returns the active, then the latest "workmanager run" batches. Only the filter's kind, run,
// label, owner and error may be set. A limit of 0 means the node's default.
func (c *Client) Runs(ctx context.Context, f api.JobFilter, limit int) (api.RunList, error) {
	if err := checkSummaryFilter("runs", &f); err != nil {
		return api.RunList{}, err
	}
	return fetchJSON[api.RunList](ctx, c, filterRequest("/v1/runs", f, "", limit))
}

// Failures returns failed jobs grouped by error, most frequent first. With the state retrying, it groups
// the retrying jobs by the error of their last attempt. The filter may also have group and since; see Runs for the rest.
func (c *Client) Failures(ctx context.Context, f api.JobFilter, limit int) (api.FailureList, error) {
	if state := jobs.Waiting(f.State); state.IsValid() && state != jobs.WaitRetrying {
		return api.FailureList{}, jobs.Errorf(jobs.CodeInvalid, "%s jobs have no error; give the state failed or retrying", state)
	}
	return fetchJSON[api.FailureList](ctx, c, filterRequest("/v1/failures", f, "", limit))
}

// Kinds returns jobs grouped by kind. See Runs.
func (c *Client) Kinds(ctx context.Context, f api.JobFilter, limit int) (api.KindList, error) {
	if err := checkSummaryFilter("kinds", &f); err != nil {
		return api.KindList{}, err
	}
	return fetchJSON[api.KindList](ctx, c, filterRequest("/v1/kinds", f, "", limit))
}

// checkSummaryFilter refuses the filters that a node may ignore when it lists runs or kinds.
func checkSummaryFilter(what string, f *api.JobFilter) error {
	switch {
	case f.Group != "":
		return jobs.Errorf(jobs.CodeInvalid, "cannot filter %s by group; use Find", what)
	case f.State != "":
		return jobs.Errorf(jobs.CodeInvalid, "cannot filter %s by the state %s; use Find", what, f.State)
	}
	return nil
}

// actionInterval is how often Act polls the state of a bulk action.
const actionInterval = 250 * time.Millisecond

// Act retries, cancels, purges or reschedules many jobs and waits until the action ends, calling progress
// meanwhile unless nil. On error Act returns the last known state. The action continues on the node if ctx ends.
//
// If the node stops, Act repeats a purge whose only filter is a label, for up to 30 s without progress. While it waits to
// do so, progress gets the reason in Error. Any other action fails; repeat the request to finish it.
func (c *Client) Act(ctx context.Context, req api.ActionRequest, progress func(api.Action)) (api.Action, error) {
	if progress == nil {
		progress = func(api.Action) {}
	}

	a, err := c.runAction(ctx, req, progress)
	if hasBegun := a.ID != ""; hasBegun && isLabelPurge(&req) {
		return c.finishPurge(ctx, req, progress, a, err)
	}
	return a, err
}

// runAction starts an action, and waits until it ends.
func (c *Client) runAction(ctx context.Context, req api.ActionRequest, progress func(api.Action)) (api.Action, error) {
	a, err := postJSON[api.Action](ctx, c, "/v1/jobs/actions", req)
	for err == nil && !a.Ended {
		progress(a)
		if ctxtime.Sleep(ctx, actionInterval) != nil {
			return a, context.Cause(ctx)
		}
		var now api.Action
		if now, err = fetchJSON[api.Action](ctx, c, request{method: http.MethodGet, path: "/v1/actions/" + url.PathEscape(a.ID)}); err == nil {
			a = now
		}
	}
	if err == nil && a.Error != "" {
		err = jobs.Errorf(cmp.Or(jobs.Code(a.Code), jobs.CodeInternal), "%s", a.Error)
	}
	return a, err
}

// Pause stops the leasing of jobs of the given kind, or of all jobs if kind is empty, and returns the
// active pauses. Pause requires operator rights and is idempotent.
func (c *Client) Pause(ctx context.Context, kind, reason string) (api.PauseList, error) {
	return postJSON[api.PauseList](ctx, c, "/v1/queue", api.QueueOrder{Pause: new(true), Kind: kind, Reason: reason})
}

// Resume ends the pause of the given kind, or the whole queue's pause if kind is empty. It returns the pauses that
// remain. See Pause.
func (c *Client) Resume(ctx context.Context, kind string) (api.PauseList, error) {
	return postJSON[api.PauseList](ctx, c, "/v1/queue", api.QueueOrder{Pause: new(false), Kind: kind})
}

func filterRequest(path string, f api.JobFilter, after string, limit int) request {
	q := pageQuery(after, limit)
	for name, value := range f.Params() {
		if *value != "" {
			q.Set(name, *value)
		}
	}
	q["error_key"] = f.ErrorKeys
	return request{method: http.MethodGet, path: path, query: q}
}
