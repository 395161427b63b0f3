package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Pull returns the newest results, newest first, without consuming them. Only
// the ID and the value of each result are set.
func (c *Client) Pull(ctx context.Context, top int) ([]jobs.Result, error) {
	return c.pull(ctx, top, false, "")
}

// Consume returns the oldest results and marks them as delivered. Repeating a key returns the
// same results, so repeat a failed call with its key: it may have consumed results. An empty key is replaced by a
// random key, which a failed call returns in a [*ConsumeError].
//
// An empty list does not mean that no result is left, since a slow peer's results and doubted results are skipped.
func (c *Client) Consume(ctx context.Context, top int, key string) ([]jobs.Result, error) {
	if key != "" {
		return c.pull(ctx, top, true, key)
	}

	key, err := c.newKey()
	if err != nil {
		return nil, err
	}
	results, err := c.pull(ctx, top, true, key)
	if err != nil { // even a refusal may follow an attempt whose response was lost
		return nil, &ConsumeError{Key: key, Err: err}
	}
	return results, nil
}

// ConsumeError is the error of a [Client.Consume] that generated its own key.
type ConsumeError struct {
	Key string // pass it to Consume to get the results that the failed call may have consumed
	Err error
}

func (e *ConsumeError) Error() string {
	return fmt.Sprintf("consume results with key %s: %v", e.Key, e.Err)
}

func (e *ConsumeError) Unwrap() error { return e.Err }

func (c *Client) pull(ctx context.Context, top int, consume bool, key string) ([]jobs.Result, error) {
	r := request{method: http.MethodPost, path: "/pullCompleted", query: url.Values{"top": {strconv.Itoa(top)}}}
	if consume {
		r.query.Set("consume", "true")
		r.header = http.Header{api.HeaderIdempotencyKey: {key}}
	}
	out, err := fetchJSON[[]api.PulledResult](ctx, c, r)
	if err != nil {
		return nil, err
	}
	results := make([]jobs.Result, len(out))
	for i, p := range out {
		if results[i], err = toResult(api.Result{ID: p.ID, Value: p.Value}); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// Results returns the results after a cursor, oldest first. If there are none, it
// waits up to q.Wait, like [Client.Job].
func (c *Client) Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
	hasNews := func(l jobs.Results) bool { return len(l.Results) > 0 || l.More || l.Restarted }
	return longPoll(q.Wait, hasNews, func(wait time.Duration) (jobs.Results, error) {
		q.Wait = wait
		page, err := c.fetchResults(ctx, q)
		q.After = page.Cursor
		return page, err
	})
}

// fetchResults makes one request of Results.
func (c *Client) fetchResults(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
	r := request{method: http.MethodGet, path: "/v1/results", query: pageQuery(q.After, q.Limit)}
	if q.Wait > 0 {
		r.query.Set("wait", q.Wait.String())
	}
	if q.Kind != "" {
		r.query.Set("kind", q.Kind)
	}
	out, err := fetchJSON[api.ResultList](ctx, c, r)
	if err != nil {
		return jobs.Results{}, err
	}
	l := jobs.Results{Cursor: out.Cursor, More: out.More, Restarted: out.Restarted, Results: make([]jobs.Result, len(out.Results))}
	for i, res := range out.Results {
		if l.Results[i], err = toResult(res); err != nil {
			return jobs.Results{}, err
		}
	}
	return l, nil
}

// toResult converts a result in a response.
func toResult(r api.Result) (jobs.Result, error) {
	id, err := jobs.ParseID(r.ID)
	if err != nil {
		return jobs.Result{}, fmt.Errorf("read a result: %w", err)
	}
	v, err := jobs.ParseValue(r.Value)
	if err != nil {
		return jobs.Result{}, fmt.Errorf("read the result of job %s: %w", r.ID, err)
	}
	return jobs.Result{ID: id, Value: v, Iterations: r.Iterations, DoneAt: r.CompletedAt}, nil
}
