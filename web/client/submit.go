package client

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// maxQueryArgs limits the bytes of arguments in the URL. Longer arguments are sent as JSON.
	maxQueryArgs = 2 << 10
	// oldNodeTime is how long a client avoids a route that the nodes lack.
	oldNodeTime = time.Minute
)

// submitTask submits a program job, with further parameters in query. The input is sent raw, except to
// an earlier release if the job does not fit in the query.
func (c *Client) submitTask(ctx context.Context, t Task, query url.Values) (job api.Job, head http.Header, err error) {
	if t.Key == "" && !t.Unique {
		if t.Key, err = c.newKey(); err != nil {
			return job, nil, err
		}
	}
	r := request{method: http.MethodPost, path: "/v1/jobs", query: ackQuery(t.Ack), data: t.Input,
		header: http.Header{"Content-Type": {"application/octet-stream"}}}
	r.setHeader(api.HeaderIdempotencyKey, t.Key)
	for name, values := range query {
		r.query[name] = values
	}
	if t.hasSchedule() {
		job, err = c.submitScheduled(ctx, t, r)
		return job, nil, err
	}
	if t.fitsInQuery() && !t.hasGroup() { // this route ignores a group in the query
		t.addToQuery(r.query)
		return get[api.Job](ctx, c, r)
	}
	if refusedAt := c.rawRefusedAt.Load(); t.Input != nil && (refusedAt == nil || time.Since(*refusedAt) > oldNodeTime) {
		raw := r
		raw.path, raw.header, raw.data = "/v1/jobs/raw", r.header.Clone(), prepend(t.jsonPrefix()+"}\n", t.Input)
		if !c.hasRawRoute.Load() { // an earlier release may close the connection before its response is read
			raw.header.Set("Expect", "100-continue")
		}
		job, head, err = get[api.Job](ctx, c, raw)
		if c.hasRawRoute.Store(err == nil); !isMissingRoute(err) {
			return job, head, err
		}
		c.rawRefusedAt.Store(new(time.Now()))
	}
	if r.data == nil {
		r.data = Bytes(nil)
	}
	r.header.Set("Content-Type", "application/json")
	r.data = asJSON(r.data, t.jsonPrefix())
	return get[api.Job](ctx, c, r)
}

func isMissingRoute(err error) bool {
	code := jobs.CodeOf(err)
	return code == jobs.CodeNoRoute || code == jobs.CodeMethod
}

func (t *Task) fitsInQuery() bool {
	size := 0
	for _, a := range t.Args {
		size += len(a)
	}
	return size <= maxQueryArgs && len(t.Env) == 0 && t.Program == "" && len(t.Files) == 0
}

func (t *Task) addToQuery(q url.Values) {
	q.Set("kind", t.Kind)
	setNonEmpty(q, map[string]string{"name": t.Name, "run": t.Run, "label": t.Label, "output_name": t.OutputName})
	setNeeds(q, t.Needs)
	if len(t.Args) > 0 {
		q["arg"] = t.Args
	}
	if t.Priority != 0 {
		q.Set("priority", strconv.Itoa(t.Priority))
	}
	if t.Retries != 0 {
		q.Set("retries", strconv.Itoa(t.retries()))
	}
}

func setNeeds(q url.Values, n Needs) {
	if n.Cores != 0 {
		q.Set("cores", strconv.Itoa(n.Cores))
	}
	if n.Memory != 0 {
		q.Set("memory", strconv.FormatInt(n.Memory, 10))
	}
	if n.Timeout != 0 {
		q.Set("timeout", n.Timeout.String())
	}
	if n.Arch != "" {
		q.Set("arch", n.Arch)
	}
}

// prepend returns head followed by data.
func prepend(head string, data Data) Data {
	return func() (io.ReadCloser, int64, error) {
		body, size, err := data()
		if err != nil {
			return nil, 0, err
		}
		if size >= 0 {
			size += int64(len(head))
		}
		return struct {
			io.Reader
			io.Closer
		}{io.MultiReader(strings.NewReader(head), body), body}, size, nil
	}
}
