package client

import (
	"cmp"
	"context"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

// WorkOptions configures how a worker leases jobs. The zero value is valid.
type WorkOptions struct {
	// Worker is the worker's name. It defaults to HOST-PID.
	Worker string

	// Wait is how long to wait for a job, up to jobs.MaxWait. By default the call returns at once
	// if there is none.
	Wait time.Duration

	// Lease is how long the jobs of a dead worker stay leased. It defaults to
	// jobs.DefaultTaskLease, which is a minute.
	Lease time.Duration

	// Has gives the resources that are available to each job. A field that is zero sets no limit.
	Has Needs

	// Own restricts the worker to jobs that this client submitted, on nodes that require tokens.
	// Set it if the worker runs whatever command the submitter chose. By default the worker gets
	// any job of the kind that its token may lease.
	Own bool

	// EnforceTimeout makes the nodes fail an attempt that exceeds the job's timeout, even if the
	// worker has died. By default they do so only for Take, since Work reports a timeout itself.
	EnforceTimeout bool

	// As names the client whose identity the handler program uses. Only the fleet's workers set it,
	// and it is empty by default.
	As string
}

// Leased describes a job that this worker has leased.
type Leased struct {
	ID      jobs.ID
	Name    string
	Kind    string
	Program string // command name, or the Path of an entry in Files
	Args    []string
	Env     map[string]string
	Files   []TaskFile // attachments; see ReadFile
	Needs   Needs
	Steered bool // the submitter supplied arguments or files to a registered program

	// Attempt counts from 1. Snoozed and interrupted attempts count, but not leases released before the job started.
	Attempt int
	// RetriesLeft counts the retries after this attempt. It is nil if the node does not report it.
	RetriesLeft *int
	// Group and Label are empty if the job has none, or belongs to another client.
	Group, Label string
	// Headers are the job's headers, or nil; see Task.Headers.
	Headers map[string]string

	Libraries []string // paths of the registered shared libraries in Files

	lease *lease
	steps *stepAttempt // nil outside Serve and Work
}

// Progress reports the fraction of the job that is done, and returns an error unless it is from 0 to 1. It
// never blocks: the next renewal of the lease carries the latest value. It is safe for concurrent use.
func (j *Leased) Progress(fraction float64) error {
	if math.IsNaN(fraction) || fraction < 0 || fraction > 1 {
		return jobs.Errorf(jobs.CodeInvalid, "progress %v is not from 0 to 1", fraction)
	}
	if j.lease != nil { // nil in a handler's unit test
		j.lease.progress.Store(&fraction)
	}
	return nil
}

// ReadFile writes an attached file to w, and resumes if the connection breaks.
func (j *Leased) ReadFile(ctx context.Context, f TaskFile, w io.Writer) error {
	return j.lease.download(ctx, "/files/"+f.Sum.String(), fmt.Sprintf("file %s of job %s", f.Path, j.ID), f.Sum, w)
}

// download writes a blob of the leased job to w. path is relative to the lease.
func (l *lease) download(ctx context.Context, path, what string, want jobs.Value, w io.Writer) error {
	err := l.c.download(ctx, l.path+path, what, want, w)
	// isLeaseLost also matches "not found", which here means that the registered program was removed.
	if workloop.IsOutage(err) || errors.Is(err, ErrDamaged) || jobs.CodeOf(err) == jobs.CodeUnavailable || isMissingRoute(err) || isLeaseLost(err) {
		return fmt.Errorf("%w: %w", ErrFileUnavailable, err)
	}
	return err
}

// ErrFileUnavailable is returned by ReadFile when no node can serve the file at present. The
// job is not at fault: release the lease, so that the job keeps its retries.
var ErrFileUnavailable = errors.New("file temporarily unavailable")

// ErrFinal marks a job's error as permanent: a job whose error wraps ErrFinal is not retried.
var ErrFinal = joberr.ErrFinal

// Failed is a job's error together with the program's stderr. The nodes keep the tail of Stderr.
type Failed struct {
	// Reason is the text of the job's error.
	Reason string

	// Stderr is the attempt's log. It is empty by default.
	Stderr []byte
}

// Error returns the reason.
func (f *Failed) Error() string { return f.Reason }

// Done is a job's output together with the program's stderr. The function passed to Work may
// return a *Done as its output.
type Done struct {
	// Output is the job's output, which is closed once it has been read. It is required.
	Output io.ReadCloser

	// Stderr is the attempt's log, of which the nodes keep the tail. It is empty by default.
	Stderr []byte
}

// Read reads the output.
func (d *Done) Read(p []byte) (int, error) { return d.Output.Read(p) }

// Work leases the next job of the given kind, calls do and uploads the output that do returns. The
// result reports whether a job was leased within o.Wait. An empty kind matches all of this client's
// own jobs, on nodes that require tokens.
//
// The lease is renewed until the output has been read. The context passed to do is cancelled
// if the lease is lost, for example because the job was cancelled. An error from do is not
// returned, but reported to the nodes, which may retry the job, and logged to slog.Default as by Serve.
// If ctx ends before do returns, its result is discarded and the lease is released. So it is if SIGINT or SIGTERM
// has ended a child of do up to a second earlier. Large inputs and outputs are buffered in temporary files.
//
// When the job's timeout passes, the attempt fails and the context is cancelled. Work then waits for do, and
// discards its result.
//
// If the nodes have no space for the output, the upload is retried; see SendOutput. If the
// retries run out or the output exceeds the nodes' limit, the job fails and Work returns the error.
//
// Work handles one job with several requests. A long-running worker should use [Client.Serve].
func (c *Client) Work(ctx context.Context, kind string, o WorkOptions, do func(ctx context.Context, input io.Reader, job Leased) (output io.Reader, err error)) (bool, error) {
	taken, isLeased, err := c.takeJobs(ctx, kind, o, 0)
	if len(taken) == 0 {
		return isLeased, err
	}
	t := taken[0]
	defer t.Close()

	l := &t.Lease.l
	leaseCtx, lost := context.WithCancelCause(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() { l.keepAlive(leaseCtx, lost) })
	defer renewer.Wait()
	defer lost(nil)

	stopTimeout := l.failAfter(ctx, &t.Leased, lost)
	defer stopTimeout() // in case do panics
	worker := &stepWorker{client: c, log: slog.Default(), stopping: ctx}
	output, err := runToSpool(leaseCtx, worker, t.input, t.Leased, do)
	if isTimedOut, reportErr := stopTimeout(); isTimedOut {
		if output != nil {
			output.Close()
		}
		return true, reportErr
	}
	t.Lease.EndText(leaseCtx, true)

	switch {
	case err == nil:
		defer output.Close()
		err = l.uploadOutput(ctx, leaseCtx, output)
		if isOutputRejected(err) {
			logFailure(ctx, slog.Default(), &t.Leased, Final(err))
		}
		return true, err
	case ctx.Err() != nil, isChildStopped(err) && ctxtime.Sleep(ctx, stopWindow) != nil:
		if !isCancellation(ctx, err) {
			l.excused = err
		}
		return true, errors.Join(context.Cause(ctx), l.release(ctx))
	case errors.Is(context.Cause(leaseCtx), errLeaseLost): // do failed because the lease was lost
		return true, nil
	case isLocalFault(err):
		return true, errors.Join(err, SendReport(leaseCtx, func() error { return l.release(ctx) }))
	}

	logFailure(ctx, slog.Default(), &t.Leased, err)
	return true, SendReport(leaseCtx, func() error { return l.fail(ctx, err) })
}

// failAfter calls cancel and fails the attempt after the job's timeout, unless that is 0 or stop is called first.
// If the timeout has passed, stop waits for the report and returns its error. stop may be called repeatedly.
func (l *lease) failAfter(ctx context.Context, job *Leased, cancel context.CancelCauseFunc) (stop func() (isTimedOut bool, err error)) {
	timeout := job.Needs.Timeout
	if timeout == 0 {
		return func() (bool, error) { return false, nil }
	}

	reported := make(chan error, 1)
	timer := time.AfterFunc(timeout, func() {
		cause := timeoutError(timeout)
		cancel(cause)
		logFailure(ctx, slog.Default(), job, cause)
		reported <- SendReport(ctx, func() error { return l.fail(ctx, cause) })
	})

	return sync.OnceValues(func() (bool, error) {
		if timer.Stop() {
			return false, nil
		}
		return true, <-reported
	})
}

// Taken is a leased job and its input. The caller renews and ends the lease, and calls Close.
type Taken struct {
	Leased
	Lease *Lease
	// WasLost means that the lease of the previous attempt expired. Only TakeBatch sets it.
	WasLost bool

	input    *spool     // nil until downloaded
	inputSum jobs.Value // zero if unknown
}

// Input returns a new reader of the job's input. After TakeBatch, OpenInput must be called first.
func (t *Taken) Input() (io.ReadCloser, error) {
	if t.input == nil {
		return nil, errors.New("the input has not been downloaded")
	}
	r, _, err := t.input.open()
	return r, err
}

// Close deletes the local copy of the input, and stops sending the live text.
func (t *Taken) Close() {
	if t.Lease != nil {
		t.Lease.dropText()
	}
	if t.input != nil {
		t.input.Close()
	}
}

// Take leases the next job of the given kind, and downloads its input. The caller manages the
// lease. The result is nil if no job was available within o.Wait. The nodes enforce the job's
// timeout.
func (c *Client) Take(ctx context.Context, kind string, o WorkOptions) (*Taken, error) {
	o.EnforceTimeout = true
	taken, _, err := c.takeJobs(ctx, kind, o, 0)
	if len(taken) == 0 {
		return nil, err
	}
	return taken[0], err
}

// takeJobs leases up to n jobs, or if n is 0, one job with its whole input. isLeased reports
// whether the node leased any job. It is true even if an error then forced takeJobs to release the
// jobs.
func (c *Client) takeJobs(ctx context.Context, kind string, o WorkOptions, n int) (taken []*Taken, isLeased bool, err error) {
	if o.Lease == 0 {
		o.Lease = jobs.DefaultTaskLease
	}
	if o.Worker == "" && !c.usesEnrolment() { // an enrolled worker has the name in its credential
		o.Worker = defaultWorkerName()
	}

	var batch api.LeaseBatch
	input, head, err := c.requestLease(ctx, kind, o, n, &batch)
	if workloop.IsOutage(err) {
		c.rotateNode() // the other node may be behind another proxy
	}
	if err != nil {
		return nil, false, err
	}

	if input != nil {
		t := &Taken{Lease: &Lease{newLease(c, head.Get(api.HeaderLease), o.Lease)}, input: input}
		if err = c.verify(head, input.sum, jobs.Value{}, "the input of job "+head.Get(api.HeaderJob)); err == nil {
			t.Leased, err = t.Lease.l.fetchJob(ctx, head)
		}
		taken = append(taken, t)
	}
	for i := range batch.Jobs {
		t, invalid := c.decodeBatchJob(&batch.Jobs[i], o.Lease)
		taken, err = append(taken, t), cmp.Or(err, invalid)
	}
	if err != nil {
		for _, t := range taken {
			t.Close()
			t.Lease.SetUnstarted()
			err = errors.Join(err, t.Lease.HandBack(ctx))
		}
		return nil, true, err
	}

	if len(taken) == 0 && o.Wait > 0 {
		c.rotateNode()
	}
	return taken, len(taken) > 0, nil
}

// defaultWorkerName returns HOST-PID. The nodes keep jobs from a worker that keeps failing, so each process needs a
// name of its own.
var defaultWorkerName = sync.OnceValue(func() string {
	const maxHostBytes = 80  // a name has at most 100
	host, _ := os.Hostname() // without it, the process ID must do
	host = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '_'
		}
		return r
	}, host)
	return fmt.Sprintf("%.*s-%d", maxHostBytes, host, os.Getpid())
})

// requestLease sends one lease request. If n is not 0 and the node supports batches, it fills batch with up to n jobs.
// Otherwise it leases one job, and returns the input in a spool (a buffer that overflows to a temporary file).
func (c *Client) requestLease(ctx context.Context, kind string, o WorkOptions, n int, batch *api.LeaseBatch) (*spool, http.Header, error) {
	callCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var input *spool
	var ticket string
	r := request{method: http.MethodPost, path: "/v1/work", query: waitQuery(min(o.Wait, jobs.MaxWait)), isBlob: true}
	r.query.Set("lease", o.Lease.String())
	switch {
	case kind != "" && o.Own:
		r.query.Set("kind", kind)
	case isDotSegment(kind):
		// Send a list. A proxy may remove even an escaped dot, and the remaining path leases jobs of any kind.
		r.path += "/" + kind + "," + kind
	case kind != "":
		r.path += "/" + escapeKind(kind)
	}
	setNonEmpty(r.query, map[string]string{"worker": o.Worker, "as": o.As, "arch": o.Has.Arch})
	if o.Has.Cores > 0 {
		r.query.Set("cores", strconv.Itoa(o.Has.Cores))
	}
	if o.Has.Memory > 0 {
		r.query.Set("memory", strconv.FormatInt(o.Has.Memory, 10))
	}
	if n > 0 {
		r.query.Set("jobs", strconv.Itoa(n))
	}
	if isEnforcedByDefault := n == 0; o.EnforceTimeout != isEnforcedByDefault {
		r.query.Set("enforce_timeout", strconv.FormatBool(o.EnforceTimeout))
	}

	r.decode = func(body io.Reader) error {
		if input != nil {
			input.Close()
		}
		if *batch = (api.LeaseBatch{}); n > 0 && ticket == "" {
			if err := json.NewDecoder(io.LimitReader(body, maxBodyBytes)).Decode(batch); err != nil && err != io.EOF { // EOF: no job
				return fmt.Errorf("read the leased jobs: %w", err)
			}
			return nil
		}
		input = &spool{}
		hash := sha512.New()
		if _, err := io.Copy(&localWriter{input, cancel}, io.TeeReader(body, hash)); err != nil {
			return fmt.Errorf("read input: %w", err)
		}
		input.sum = hash.Sum(nil)
		return nil
	}
	r.onSuccess = func(resp *http.Response) error {
		ticket = resp.Header.Get(api.HeaderLease)
		if n > 0 && resp.StatusCode == http.StatusOK && ticket == "" {
			return cmp.Or(c.rejectHTML(resp), errNotANode)
		}
		return nil
	}

	head, err := c.do(callCtx, r)
	if errors.Is(err, ErrTempDir) && ticket != "" {
		l := newLease(c, ticket, o.Lease)
		l.isUnstarted = true
		err = errors.Join(err, l.release(ctx))
	}
	if input != nil && (err != nil || head.Get(api.HeaderLease) == "") {
		input.Close()
		input = nil
	}
	return input, head, err
}

// runToSpool calls the handler do with the input, and buffers its whole output in a new spool.
//
// A handler whose context has ended may have left its work unfinished, whatever it returns. So an output, a snooze or
// a choice of the retry is then replaced by the context's error.
func runToSpool(ctx context.Context, w *stepWorker, input *spool, job Leased, do Handler) (*spool, error) {
	job.steps = w.newAttempt(ctx, &job)
	output, err := job.steps.runHandler(func(ctx context.Context) (*spool, error) { return bufferOutput(ctx, input, job, do) })
	if ctx.Err() == nil {
		return output, err
	}

	if err == nil {
		output.Close()
		return nil, ctx.Err()
	}
	if choosesRetry(err) {
		return nil, ctx.Err()
	}
	return nil, err
}

func bufferOutput(ctx context.Context, input *spool, job Leased, do Handler) (*spool, error) {
	in, _, err := input.open()
	if err != nil {
		return nil, err
	}
	defer in.Close()

	ctx, endFollowUps := withFollowUps(ctx, job.ID)
	defer endFollowUps()
	out, err := do(ctx, in, job)
	if err != nil {
		return nil, err
	}

	kept := &spool{}
	if out == nil {
		return kept, nil
	}
	if d, ok := out.(*Done); ok {
		defer d.Output.Close()
		kept.stderr = d.Stderr
	}
	if _, err := io.Copy(kept, out); err != nil {
		kept.Close()
		return nil, fmt.Errorf("read the output: %w", err)
	}
	return kept, nil
}
