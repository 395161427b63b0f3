package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/wire"
)

// Lease is a job that its submitter does. One of Complete, Fail and HandBack ends it.
type Lease struct{ l lease }

// SubmitOwn is Submit, but that the submitter does the job itself, as the worker of that
// name. The lease is nil if there is nothing to do: the job exists and has ended, or
// another worker has it. It lasts for ttl without a word: see Keep.
func (c *Client) SubmitOwn(ctx context.Context, t Task, worker string, ttl time.Duration) (jobs.View, *Lease, error) {
	r, err := c.submission(t)
	if err != nil {
		return jobs.View{}, nil, err
	}
	r.query.Set("lease", ttl.String())
	r.query.Set("worker", worker)
	return c.owned(ctx, r, ttl)
}

// LeaseOwn leases a job that was submitted before. The lease is nil if it cannot be had.
func (c *Client) LeaseOwn(ctx context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.View, *Lease, error) {
	r := request{method: http.MethodPost, path: "/v1/jobs/" + id.String() + "/lease", query: url.Values{"lease": {ttl.String()}, "worker": {worker}}}
	return c.owned(ctx, r, ttl)
}

func (c *Client) owned(ctx context.Context, r request, ttl time.Duration) (jobs.View, *Lease, error) {
	out, head, err := get[api.Job](ctx, c, r)
	if err != nil {
		return jobs.View{}, nil, err
	}
	v, err := toView(out)
	ticket := head.Get(api.HeaderLease)
	if err != nil || ticket == "" {
		return v, nil, err
	}
	return v, &Lease{newLease(c, ticket, ttl)}, nil
}

// Keep renews the lease until ctx ends, and calls lost if the job is not this worker's any
// more: it was cancelled, for one.
func (l *Lease) Keep(ctx context.Context, lost func()) {
	l.l.keep(ctx, func(error) { lost() })
}

// SetTiming records when the program started and how long it ran, for the next report. Without
// it, an attempt lasts from the lease to the report.
func (l *Lease) SetTiming(start time.Time, d time.Duration) {
	if l.l.timing = nil; !start.IsZero() {
		l.l.timing = &jobs.Timing{Wait: start.Sub(l.l.since), Duration: d}
	}
}

// Complete sends the output, and what the program said, of which the end is kept.
func (l *Lease) Complete(ctx context.Context, output Data, stderr []byte) error {
	if err := l.l.said(ctx, stderr); err != nil {
		return err
	}
	return l.l.complete(ctx, output)
}

// Fail says why there is no output. See Failed and ErrFinal.
func (l *Lease) Fail(ctx context.Context, why error) error { return l.l.fail(ctx, why) }

// HandBack gives the job to others. It does not count as a failure.
func (l *Lease) HandBack(ctx context.Context) error { return l.l.back(ctx) }

// IsIgnored reports whether the node ignored a report because the lease had ended: the job was
// cancelled, or the node lost the job or the lease. Such a report returns no error.
func (l *Lease) IsIgnored() bool { return l.l.isIgnored }

// Owned is the outcome of one job of SubmitOwnBatch.
type Owned struct {
	ID      jobs.ID
	State   jobs.State
	Existed bool   // the key named this job before
	Lease   *Lease // nil if there is nothing to do
	Err     error  // this job's own; the others are not concerned
}

// MaxOwnBatch is how many jobs SubmitOwnBatch and ReportOwn take at once.
const MaxOwnBatch = 1000

// SubmitOwnBatch is SubmitOwn for many small jobs in one request. Each has a key, and no
// input.
func (c *Client) SubmitOwnBatch(ctx context.Context, batch []Task, worker string, ttl time.Duration) ([]Owned, error) {
	var text []byte
	for i := range batch {
		text = appendTask(text, Submission{Task: &batch[i], Key: batch[i].Key})
	}
	r := request{method: http.MethodPost, path: "/v1/jobs/batch", query: url.Values{"lease": {ttl.String()}, "worker": {worker}}}
	out := make([]Owned, len(batch))
	err := c.lines(ctx, r, text, len(batch), func(i int, l api.BatchLine) error {
		s, err := toSubmitted(l)
		out[i] = Owned{ID: s.ID, State: s.State, Existed: s.Existed, Err: s.Err}
		if l.Lease != "" {
			out[i].Lease = &Lease{newLease(c, l.Lease, ttl)}
		}
		return err
	})
	return out, err
}

// OwnReport is how one job of a batch has ended.
type OwnReport struct {
	Lease  *Lease
	Output []byte
	File   string // the name of a file with the output in the inbox of a node of one's own, instead
	// Delivered, instead of Output or File, describes an output that the client has put in its
	// final place. The node keeps no copy. A shared node accepts it only above its limit.
	Delivered *jobs.Content
	Stderr    []byte
	Err       error // why there is no output, see Failed and ErrFinal
}

// ReportOwn sends how many jobs with small outputs have ended, in one request. Each has an
// error of its own, nil if the nodes have taken it or the job is not this worker's any more.
func (c *Client) ReportOwn(ctx context.Context, reports []OwnReport) ([]error, error) {
	var text []byte
	var timings wire.Timings
	for _, r := range reports {
		timings = append(timings, r.Lease.l.timing)
		in := api.WorkReport{Lease: r.Lease.l.ticket, Stderr: r.Stderr}
		if r.Err != nil {
			in.Error, in.Final = reasonOf(r.Err), errors.Is(r.Err, ErrFinal)
		} else if d := r.Delivered; d != nil {
			in.Delivered = &api.DeliveredOutput{SHA512: d.Sum.String(), Bytes: d.Size}
		} else if in.File = r.File; r.File == "" {
			out := append([]byte{}, r.Output...) // never nil
			in.Output = &out
		}
		line, err := json.Marshal(in)
		if err != nil {
			return nil, fmt.Errorf("report on jobs: %w", err)
		}
		text = append(append(text, line...), '\n')
	}
	out := make([]error, len(reports))
	r := request{method: http.MethodPost, path: "/v1/leases"}
	r.setTimings(timings)
	err := c.lines(ctx, r, text, len(reports), func(i int, l api.BatchLine) error {
		if l.Error != nil {
			if err := fromProblem(*l.Error); !gone(err) {
				out[i] = err
			} else {
				reports[i].Lease.l.isIgnored = true
			}
		}
		return nil
	})
	return out, err
}

// lines sends lines and calls each for the answer to every one.
func (c *Client) lines(ctx context.Context, r request, text []byte, n int, each func(int, api.BatchLine) error) error {
	r.data = Bytes(text)
	if r.header == nil {
		r.header = http.Header{}
	}
	r.header.Set("Content-Type", api.MediaNDJSON)
	r.decode = func(body io.Reader) error {
		in := json.NewDecoder(bufio.NewReader(body))
		for i := range n {
			var l api.BatchLine
			if err := in.Decode(&l); err != nil {
				return fmt.Errorf("read answer %d of %d of %s: %w", i+1, n, r.path, err)
			}
			if err := each(i, l); err != nil {
				return err
			}
		}
		return nil
	}
	_, err := c.do(ctx, r)
	return err
}

// DropOutputs deletes the outputs of jobs that were fetched, any number of them. The jobs
// stay. It is safe to repeat.
func (c *Client) DropOutputs(ctx context.Context, ids []jobs.ID) error {
	for some := range slices.Chunk(ids, MaxOwnBatch) {
		var in api.Drop
		for _, id := range some {
			in.IDs = append(in.IDs, id.String())
		}
		text, err := json.Marshal(in)
		if err != nil {
			return fmt.Errorf("name the outputs: %w", err)
		}
		r := request{method: http.MethodPost, path: "/v1/outputs/drop", header: http.Header{"Content-Type": {"application/json"}}, data: Bytes(text)}
		if _, err := body[api.Dropped](ctx, c, r); err != nil {
			return err
		}
	}
	return nil
}
