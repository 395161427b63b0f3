package shared

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/batch"
	"workmanager/node/internal/exec"
	"workmanager/node/worker"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Queue is a run's interface to the node.
type Queue interface {
	// Submit creates a job unless the idempotency key exists. withLease also requests the job's lease.
	Submit(ctx context.Context, t client.Task, withLease bool) (Status, error)
	Lease(ctx context.Context, id jobs.ID) (Status, error)
	// Status returns the status of a job, waiting up to wait for the job to end.
	Status(ctx context.Context, id jobs.ID, wait time.Duration) (Status, error)
	// Result is Status without a wait, for a job that has probably ended. Concurrent calls share requests.
	Result(ctx context.Context, id jobs.ID) (Status, error)
	// Ended returns ended jobs of the run. See client.Client.Ended.
	Ended(ctx context.Context, q api.EndedQuery) (client.EndedPage, error)
	// Offer is Submit without a lease, for a job with a small input in memory. Concurrent calls share requests.
	Offer(ctx context.Context, t client.Task) (Status, error)
	// Retry reopens a failed job.
	Retry(ctx context.Context, id jobs.ID) error
	Upload(ctx context.Context, file string) (jobs.Content, error)
	Output(ctx context.Context, id jobs.ID, w io.Writer) error
	Stderr(ctx context.Context, id jobs.ID) ([]byte, error)
	// Heartbeat reports the progress of the run, and returns the IDs of the cancelled jobs if the list
	// may have changed since the last call.
	Heartbeat(ctx context.Context, h api.RunHeartbeat) (api.RunControl, []jobs.ID, error)
	UploadLog(ctx context.Context, up api.LogUpload) (api.LogReceipt, error)
	// Explain returns why a job is queued, or "".
	Explain(ctx context.Context, id jobs.ID) (string, error)
}

// Status is the state of a job at the node. After a batched Submit only ID and Rank (the stored state,
// such as open or completed) are set.
type Status struct {
	jobs.View
	// Lease is set if this process may execute the job.
	Lease worker.Lease
	// The node may include the stderr and output of an ended job. Output is nil if it was omitted or is empty.
	HasStderr      bool
	Stderr, Output []byte
}

const (
	// maxBatchedOutput is the largest output reported in a batch, and maxReports the number of reports in such a
	// batch. A full batch stays below the node's limit of 16 MiB.
	maxBatchedOutput = 64 << 10
	maxReports       = 80
	// maxOfferedInput and maxOffers are the corresponding limits for the inputs of jobs offered to workers.
	maxOfferedInput = 16 << 10
	maxOffers       = 500
)

// nodeQueue implements Queue over HTTP, and batches small submissions and reports.
// The batcher submits also requests the leases for this process, whereas offers leaves the jobs to any worker.
type nodeQueue struct {
	client         *client.Client
	worker         string
	ttl            time.Duration
	submits        batch.Batcher[client.Task, client.Owned]
	reports        batch.Batcher[client.OwnReport, error]
	offers         batch.Batcher[client.Task, client.Owned]
	results        batch.Batcher[jobs.ID, Status] // the zero Status for a job that the node did not return
	singleRequests limiter                        // bounds the single requests made when a batch does not return a job

	// Only Heartbeat uses this field, and is not called concurrently.
	cancelled int64 // the number of cancelled jobs when they were last listed
}

// newNodeQueue returns the queue of a run. Batches of submissions use ctx, and batches of reports use reportCtx.
func newNodeQueue(ctx, reportCtx context.Context, c *Client, cfg *Config) *nodeQueue {
	q := &nodeQueue{client: c, worker: cfg.Worker, ttl: sharedTTL, singleRequests: make(limiter, maxConcurrentIO)}
	if cfg.Mode == Here && !cfg.HasKey {
		q.ttl = privateTTL
	}

	query := api.EndedQuery{Run: cfg.Tag}
	// Ask for small outputs along with the statuses, unless the outputs go to files. Those files are usually written
	// already.
	if !cfg.HasTargets {
		query.MaxOutputBytes = maxInlineOutput
	}

	q.offers = batch.Batcher[client.Task, client.Owned]{
		MaxSize: maxOffers, MayDelay: cfg.Load.WorkersHaveWork,
		Send: func(tasks []client.Task) ([]client.Owned, error) { return c.SubmitOwnBatch(ctx, tasks, "", 0) },
	}
	q.submits = batch.Batcher[client.Task, client.Owned]{
		MaxSize: client.MaxOwnBatch, MayDelay: cfg.Load.SlotsHaveWork,
		Send: func(tasks []client.Task) ([]client.Owned, error) {
			return c.SubmitOwnBatch(ctx, tasks, q.worker, q.ttl)
		},
	}
	q.reports = batch.Batcher[client.OwnReport, error]{
		MaxSize: maxReports, MayDelay: cfg.Load.SlotsHaveWork,
		Send: func(reports []client.OwnReport) ([]error, error) { return c.ReportOwn(reportCtx, reports) },
	}
	q.results = batch.Batcher[jobs.ID, Status]{
		MaxSize: client.MaxOwnBatch,
		Send:    func(ids []jobs.ID) ([]Status, error) { return q.readResults(ctx, query, ids) },
	}

	return q
}

func (q *nodeQueue) status(v jobs.View, l *client.Lease, err error) (Status, error) {
	if l == nil {
		return Status{View: v}, err
	}
	return Status{View: v, Lease: &nodeLease{l, q}}, err
}

func (q *nodeQueue) Submit(ctx context.Context, t client.Task, withLease bool) (Status, error) {
	if !withLease {
		v, err := q.client.Submit(ctx, t)
		return Status{View: v}, err
	}

	if t.Input == nil && len(t.Files) == 0 {
		o, err := q.submits.Do(t)
		v := jobs.View{ID: o.ID}
		if o.State == jobs.StateCompleted {
			v.Rank = jobs.Completed
		}
		err = cmp.Or(err, o.Err)
		needsDetails := err == nil && o.Existed && o.Lease == nil && !v.Ended()
		if !needsDetails {
			return q.status(v, o.Lease, err)
		}
	}

	return q.status(q.client.SubmitOwn(ctx, t, q.worker, q.ttl))
}

func (q *nodeQueue) Offer(ctx context.Context, t client.Task) (Status, error) {
	o, err := q.offers.Do(t)
	err = cmp.Or(err, o.Err)
	if err == nil && o.Existed {
		return q.Result(ctx, o.ID)
	}
	return Status{ID: o.ID}, err
}

func (q *nodeQueue) Ended(ctx context.Context, query api.EndedQuery) (client.EndedPage, error) {
	return q.client.Ended(ctx, query)
}

func (q *nodeQueue) Result(ctx context.Context, id jobs.ID) (Status, error) {
	if s, err := q.results.Do(id); err != nil || s.ID == id {
		return s, err
	}
	q.singleRequests <- struct{}{}
	defer func() { <-q.singleRequests }()
	return q.Status(ctx, id, 0)
}

// readResults is the send function of q.results.
func (q *nodeQueue) readResults(ctx context.Context, query api.EndedQuery, ids []jobs.ID) ([]Status, error) {
	index := make(map[jobs.ID]int, len(ids))
	for i, id := range ids {
		index[id] = i
		query.IDs = append(query.IDs, id.String())
	}
	page, err := q.client.Ended(ctx, query)
	statuses := make([]Status, len(ids))
	for _, j := range page.Jobs {
		statuses[index[j.ID]] = endedStatus(j)
	}
	return statuses, err
}

func (q *nodeQueue) Lease(ctx context.Context, id jobs.ID) (Status, error) {
	return q.status(q.client.LeaseOwn(ctx, id, q.worker, q.ttl))
}

func (q *nodeQueue) Status(ctx context.Context, id jobs.ID, wait time.Duration) (Status, error) {
	v, err := q.client.Job(ctx, id, wait)
	return Status{View: v}, err
}

func (q *nodeQueue) Retry(ctx context.Context, id jobs.ID) error {
	_, err := q.client.Retry(ctx, id, jobs.AckDefault)
	return err
}

func (q *nodeQueue) Upload(ctx context.Context, file string) (jobs.Content, error) {
	return q.client.Upload(ctx, client.File(file))
}

func (q *nodeQueue) Output(ctx context.Context, id jobs.ID, w io.Writer) error {
	return q.client.Output(ctx, id, w)
}

func (q *nodeQueue) Stderr(ctx context.Context, id jobs.ID) ([]byte, error) {
	var b bytes.Buffer
	err := q.client.Stderr(ctx, id, &b)
	return b.Bytes(), err
}

func (q *nodeQueue) UploadLog(ctx context.Context, up api.LogUpload) (api.LogReceipt, error) {
	return q.client.UploadLog(ctx, up)
}

func (q *nodeQueue) Explain(ctx context.Context, id jobs.ID) (string, error) {
	e, err := q.client.Explain(ctx, id)
	if err != nil {
		return "", err
	}
	if e.State == string(jobs.StateQueued) || strings.HasPrefix(e.Text, api.ExplainNoRoom) {
		return e.Text, nil
	}
	return "", nil
}

func (q *nodeQueue) Heartbeat(ctx context.Context, h api.RunHeartbeat) (control api.RunControl, cancelled []jobs.ID, err error) {
	clipHosts(&h)
	control, err = q.client.Heartbeat(ctx, h)
	if err != nil || control.CancelledJobs == q.cancelled {
		return control, nil, err
	}

	filter := api.JobFilter{Run: h.Run, State: string(jobs.StateCancelled)}
	err = eachJob(ctx, q.client, filter, func(v jobs.View) { cancelled = append(cancelled, v.ID) })
	if err == nil {
		q.cancelled = control.CancelledJobs
	}
	return control, cancelled, err
}

// clipHosts shortens the names of hosts to the 100 characters that a node accepts.
func clipHosts(h *api.RunHeartbeat) {
	clip := func(name *string) { *name = fmt.Sprintf("%.100s", *name) }
	clip(&h.Host)
	for i := range h.Hosts {
		clip(&h.Hosts[i].Host)
	}
	for i := range h.Running {
		clip(&h.Running[i].Host)
	}
}

// nodeLease implements worker.Lease with the cheapest report supported by the node.
type nodeLease struct {
	lease *client.Lease
	queue *nodeQueue
}

func (l *nodeLease) Keep(ctx context.Context, lost func()) { l.lease.Keep(ctx, lost) }

func (l *nodeLease) Release(ctx context.Context) error { return l.lease.HandBack(ctx) }

func (l *nodeLease) Fail(ctx context.Context, r *exec.Result, reason error) error {
	worker.Describe(l.lease, r)
	return l.lease.Fail(ctx, reason)
}

// Complete returns worker.ErrLeaseLost if the node did not record the output, so the job is
// submitted again.
func (l *nodeLease) Complete(ctx context.Context, r *exec.Result) error {
	err := l.sendOutput(ctx, r)
	if err == nil && l.lease.IsIgnored() {
		return worker.ErrLeaseLost
	}
	return err
}

func (l *nodeLease) sendOutput(ctx context.Context, r *exec.Result) error {
	worker.Describe(l.lease, r)
	report, out := client.OwnReport{Lease: l.lease, Stderr: r.Stderr}, r.Output

	switch {
	case r.Delivered != nil:
		report.Delivered = r.Delivered
		err := l.sendBatched(report)
		needsBytes := jobs.CodeOf(err) == jobs.CodeInvalid // a shared node refuses Delivered within its size limit
		if !needsBytes || out == nil {
			return err
		}
	case out.Bytes != nil && len(out.Bytes) <= maxBatchedOutput:
		report.Output = out.Bytes
		return l.sendBatched(report)
	}

	return l.lease.Complete(ctx, func() (io.ReadCloser, int64, error) {
		return io.NopCloser(io.NewSectionReader(out, 0, out.Size())), out.Size(), nil
	}, r.Stderr)
}

func (l *nodeLease) sendBatched(report client.OwnReport) error {
	refused, err := l.queue.reports.Do(report)
	return cmp.Or(err, refused)
}
