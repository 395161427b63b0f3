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
	"workmanager/web/api/wire"
)

// The methods with Own in their names serve a client that executes its own jobs, such as "workmanager run".

// SubmitOwn submits a program job, and leases it to the submitter under the given worker name. The
// lease is nil if the job has already ended or is leased to another worker. The lease expires after
// ttl unless renewed; see Keep. The node refuses a job that has a group or starts later.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) SubmitOwn(ctx context.Context, t Task, worker string, ttl time.Duration) (jobs.View, *Lease, error) {
	job, head, err := c.submitTask(ctx, t, url.Values{"lease": {ttl.String()}, "worker": {worker}})
	if err != nil {
		return jobs.View{}, nil, err
	}
	return c.decodeJobAndLease(job, head, ttl)
}

// LeaseOwn leases a previously submitted job. The lease is nil if the job is not available.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) LeaseOwn(ctx context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.View, *Lease, error) {
	r := request{method: http.MethodPost, path: "/v1/jobs/" + id.String() + "/lease", query: url.Values{"lease": {ttl.String()}, "worker": {worker}}}
	job, head, err := fetchJSONWithHeader[api.Job](ctx, c, r)
	if err != nil {
		return jobs.View{}, nil, err
	}
	return c.decodeJobAndLease(job, head, ttl)
}

func (c *Client) decodeJobAndLease(job api.Job, head http.Header, ttl time.Duration) (jobs.View, *Lease, error) {
	v, err := toView(job)
	ticket := head.Get(api.HeaderLease)
	if err != nil || ticket == "" {
		return v, nil, err
	}
	return v, &Lease{newLease(c, ticket, ttl)}, nil
}

// Owned is the outcome of one job of SubmitOwnBatch.
type Owned struct {
	ID      jobs.ID
	State   jobs.State
	Existed bool   // a job with this key already existed
	Lease   *Lease // nil if the job has ended or is leased to another worker
	Err     error  // affects only this job
}

// MaxOwnBatch is the maximum number of jobs in a call to SubmitOwnBatch or ReportOwn.
const MaxOwnBatch = 1000

// SubmitOwnBatch submits many small jobs in one request, and leases them to the submitter unless
// ttl is 0. Each task must have a key. The inputs are read into memory. If any task requires
// jobs.AckBoth, it applies to all tasks.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) SubmitOwnBatch(ctx context.Context, batch []Task, worker string, ttl time.Duration) ([]Owned, error) {
	fromContext := c.contextHeaders(ctx)
	batch = slices.Clone(batch)
	for i := range batch {
		batch[i].Headers = c.mergeHeaders(ctx, fromContext, batch[i].Headers)
	}
	isFollowUp := followUpsOf(ctx).take(len(batch))

	ack := jobs.AckDefault
	if slices.ContainsFunc(batch, func(t Task) bool { return t.Ack == jobs.AckBoth }) {
		ack = jobs.AckBoth
	}
	var text []byte
	for i := range batch {
		var err error
		if text, err = appendTaskLine(text, Submission{Task: &batch[i]}, ack); err != nil {
			return nil, err
		}
	}

	r := request{method: http.MethodPost, path: "/v1/jobs/batch", query: ackQuery(ack), isFollowUp: isFollowUp}
	if ttl > 0 {
		r.query.Set("lease", ttl.String())
		r.query.Set("worker", worker)
	}

	out := make([]Owned, len(batch))
	err := c.postLines(ctx, r, text, len(batch), func(i int, l api.BatchLine) error {
		s, err := toSubmitted(l)
		out[i] = Owned{ID: s.ID, State: s.State, Existed: s.Existed, Err: s.Err}
		if l.Lease != "" {
			out[i].Lease = &Lease{newLease(c, l.Lease, ttl)}
		}
		return err
	})
	return out, err
}

// OwnReport is the result of one job, for ReportOwn.
type OwnReport struct {
	Lease  *Lease
	Output []byte
	Type   string // media type of the output, if known
	// Delivered, instead of Output, describes an output that the client has already written
	// to its destination. The node keeps no copy. A shared node accepts this only for an output above its size limit.
	Delivered *jobs.Content
	Stderr    []byte
	Err       error // why the attempt failed; see Failed and ErrFinal. Only Lease.Fail sends the scope of SnoozeAll.
	// IsReleased returns the job to the queue, as Lease.HandBack does.
	IsReleased bool
}

// maxUsageHeader is the size beyond which a batch of reports is split. Proxies commonly limit a request's
// headers to 8 KiB, and the timings need room too.
const maxUsageHeader = 4 << 10

// ReportOwn reports the results of many jobs with small outputs, usually in a single request. The result has an
// error per job, which is nil if the nodes accepted the report or the lease was lost.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) ReportOwn(ctx context.Context, reports []OwnReport) ([]error, error) {
	timings, usages := make(wire.Timings, len(reports)), make(wire.Usages, len(reports))
	unstarted := make(wire.Flags, len(reports))
	for i, r := range reports {
		timings[i], usages[i] = r.Lease.l.timing, r.Lease.l.usage
		unstarted[i] = r.Lease.l.isUnstarted
	}

	usage := usages.String()
	if len(usage) > maxUsageHeader {
		return c.reportHalves(ctx, reports)
	}

	var text []byte
	for _, r := range reports {
		in := api.WorkReport{Lease: r.Lease.l.ticket, Type: r.Type, Stderr: r.Stderr}
		in.RetryAfter = retryAfterOf(r.Err)
		if r.IsReleased || IsSnooze(r.Err) {
			in.Back = true
			if failure := r.Lease.l.excused; failure != nil {
				in.Error, in.Stderr = reasonOf(failure), stderrOf(failure)
			}
		} else if r.Err != nil {
			in.Error, in.Final = reasonOf(r.Err), errors.Is(r.Err, ErrFinal)
		} else if d := r.Delivered; d != nil {
			in.Delivered = &api.DeliveredOutput{SHA512: d.Sum.String(), Bytes: d.Size}
		} else {
			out := append([]byte{}, r.Output...) // never nil, so that an empty output is encoded as "" and not as null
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
	r.setHeader(api.HeaderTiming, timings.String())
	r.setHeader(api.HeaderUsage, usage)
	r.setHeader(api.HeaderUnstarted, unstarted.String())

	for _, report := range reports {
		report.Lease.l.reportState.Store(reportInFlight)
	}
	err := c.postLines(ctx, r, text, len(reports), func(i int, l api.BatchLine) error {
		if l.ID == "" && l.Error == nil {
			return errNotANode
		}
		if l.Error != nil {
			if err := fromProblem(*l.Error); !isLeaseLost(err) {
				out[i] = err
			} else {
				reports[i].Lease.l.isIgnored = true
			}
		}
		return nil
	})

	for i, report := range reports {
		if err == nil && out[i] == nil {
			report.Lease.l.reportState.Store(reportAccepted)
		} else {
			report.Lease.l.reportState.Store(reportUnsent)
		}
	}
	if isTooLarge(err) && len(reports) > 1 {
		return c.reportHalves(ctx, reports)
	}
	return out, err
}

// reportHalves sends the two halves of a batch that is too large for one request, and returns the
// result of each report.
func (c *Client) reportHalves(ctx context.Context, reports []OwnReport) ([]error, error) {
	var out []error
	for half := range slices.Chunk(reports, (len(reports)+1)/2) {
		errs, err := c.ReportOwn(ctx, half)
		if isTooLarge(err) { // this half is a single report, which cannot be split
			errs = []error{err}
		} else if err != nil {
			return make([]error, len(reports)), err
		}
		out = append(out, errs...)
	}
	return out, nil
}

// postLines sends n lines of NDJSON and calls the function each for every line of the response.
func (c *Client) postLines(ctx context.Context, r request, text []byte, n int, each func(int, api.BatchLine) error) error {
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
				return fmt.Errorf("read response line %d of %d from %s: %w", i+1, n, r.path, err)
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

// DropOutputs idempotently deletes the outputs of any number of jobs but keeps the jobs.
func (c *Client) DropOutputs(ctx context.Context, ids []jobs.ID) error {
	for chunk := range slices.Chunk(ids, MaxOwnBatch) {
		var in api.Drop
		for _, id := range chunk {
			in.IDs = append(in.IDs, id.String())
		}
		if _, err := fetchJSON[api.Dropped](ctx, c, jsonRequest(http.MethodPost, "/v1/outputs/drop", in)); err != nil {
			return err
		}
	}
	return nil
}
