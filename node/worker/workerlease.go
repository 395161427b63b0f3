package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	"workmanager/web/client"
	"workmanager/web/client/workloop"
)

const (
	// maxBatchedOutput is the largest output that is sent in a batch of reports. A node stores larger
	// outputs as files, and would sync those of a batch one after another.
	maxBatchedOutput = 4 << 10
	// maxBatchBytes bounds the outputs and stderr in a batch of reports.
	maxBatchBytes = 512 << 10
)

// workerLease is the Lease of a worker's job. Renewals and small reports are batched with those of the
// worker's other jobs.
type workerLease struct {
	lease *client.Lease
	w     *programWorker

	isStartedOnce bool // the job must start at most once, and this lease has started it
}

// errInterrupted fails an attempt that would otherwise be released; see workerLease.Release.
var errInterrupted = errors.New("the worker has stopped or interrupted a job that must start at most once")

func (l *workerLease) Keep(ctx context.Context, lost func()) { l.w.renewer.keep(ctx, l.lease, lost) }

// reportStart implements handler.Job.ReportStart.
func (l *workerLease) reportStart(ctx context.Context) (isAlreadyStarted bool, _ error) {
	err := workloop.Send(ctx, l.lease.Renew, func() error {
		return client.SendReport(ctx, func() error { return l.lease.Start(ctx) })
	})
	if err == nil {
		return false, nil
	}

	switch workloop.NodeCode(err) {
	case jobs.CodeAlreadyStarted:
		return true, nil
	case jobs.CodeLeaseEnded, jobs.CodeNotFound:
		return false, ErrLeaseLost
	}
	return false, fmt.Errorf("%w: report the start: %w", exec.ErrRelease, err)
}

// Release fails the attempt of a job that must not start again, with no delay, since a release would clear its start.
func (l *workerLease) Release(ctx context.Context) error {
	if l.isStartedOnce {
		return l.Fail(ctx, nil, client.RetryAfter(errInterrupted, 0))
	}
	return l.report(ctx, client.OwnReport{IsReleased: true}, func() error { return l.lease.HandBack(ctx) })
}

func (l *workerLease) Complete(ctx context.Context, r *exec.Result) error {
	Describe(l.lease, r)
	mediaType := cmp.Or(r.MediaType, "application/octet-stream")
	l.lease.SetMediaType(mediaType)
	stderr := exec.AppendLostFiles(appendWarning(r.Stderr, r), r.Changed)
	send := func() error {
		return l.lease.Complete(ctx, func() (io.ReadCloser, int64, error) {
			return io.NopCloser(io.NewSectionReader(r.Output, 0, r.Output.Size())), r.Output.Size(), nil
		}, stderr)
	}
	if r.Output.Size() > maxBatchedOutput {
		return workloop.Send(ctx, l.renew, send)
	}
	return l.report(ctx, client.OwnReport{Output: r.Output.Bytes, Type: mediaType, Stderr: stderr}, send)
}

func (l *workerLease) Fail(ctx context.Context, r *exec.Result, reason error) error {
	Describe(l.lease, r)
	report := client.OwnReport{Err: reason}
	if f, ok := errors.AsType[*exec.Failure](reason); ok {
		f.Stderr = appendWarning(f.Stderr, r)
		report.Stderr = f.Stderr
	}

	send := func() error { return l.lease.Fail(ctx, reason) }
	if client.IsSnoozeAll(reason) { // a batch has no scope
		return workloop.Send(ctx, l.renew, send)
	}
	return l.report(ctx, report, send)
}

// report sends r in a batch. If that fails, sendAlone tries again by a route that fails over to the
// other node.
func (l *workerLease) report(ctx context.Context, r client.OwnReport, sendAlone func() error) error {
	r.Lease = l.lease
	err, _ := l.w.reporter.Do(r) // the first result is this report's error; the batch as a whole never fails
	if err != nil {
		l.w.scheduler.markRefused()
	}
	return workloop.Resend(ctx, l.renew, err, sendAlone)
}

// renew renews the lease of a report that keeps failing. A worker whose slots all wait for reports sends no lease
// requests, so only this call lets its cutoff timeout pass.
func (l *workerLease) renew(ctx context.Context) error {
	err := l.lease.Renew(ctx)
	l.w.activity.recordRequest(err)
	return err
}

// sendReports sends reports in as few requests as maxBatchBytes allows, and returns the error of each.
func sendReports(ctx context.Context, cl *client.Client, reports []client.OwnReport) []error {
	var errs []error
	for len(reports) > 0 {
		n := 0
		for size := 0; n < len(reports) && size < maxBatchBytes; n++ {
			size += len(reports[n].Output) + len(reports[n].Stderr)
		}
		refusals, err := cl.ReportOwn(ctx, reports[:n])
		if err != nil {
			refusals = slices.Repeat([]error{err}, n)
		}
		errs = append(errs, refusals...)
		reports = reports[n:]
	}
	return errs
}

// renewer renews all leases of a worker together. It is safe for concurrent use.
type renewer struct {
	mu     sync.Mutex               // guards leases
	leases map[*client.Lease]func() // the function to call when each lease is lost
}

// keep implements Lease.Keep.
func (r *renewer) keep(ctx context.Context, l *client.Lease, lost func()) {
	r.mu.Lock()
	if r.leases == nil {
		r.leases = map[*client.Lease]func(){}
	}
	r.leases[l] = lost
	r.mu.Unlock()
	<-ctx.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.leases, l)
}

// run renews the leases at each interval until ctx is done.
func (r *renewer) run(ctx context.Context, cl *client.Client, interval time.Duration) {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	for ctxtime.Sleep(ctx, interval) == nil {
		r.mu.Lock()
		leases := maps.Clone(r.leases)
		r.mu.Unlock()
		// The retries for one lease must not delay the next renewal of the others.
		renewing.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, LeaseDuration)
			defer cancel()
			cl.Renew(ctx, slices.Collect(maps.Keys(leases)), func(l *client.Lease) { leases[l]() })
		})
	}
}
