package agent

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/web/client"
)

const (
	// maxBatchedOutput is the largest output that is sent in a batch of reports. A node stores larger
	// outputs as files, and would sync those of a batch one after another.
	maxBatchedOutput = 4 << 10
	// maxBatchBytes bounds the outputs and stderr in a batch of reports.
	maxBatchBytes = 512 << 10
	// reportDelay is how long a report may wait for others while the slots have more jobs to run.
	reportDelay = 50 * time.Millisecond
)

// workerLease is the Lease of a worker's job. Renewals and small reports are batched with those of the
// worker's other jobs.
type workerLease struct {
	lease *client.Lease
	w     *programWorker
}

func (l workerLease) Keep(ctx context.Context, lost func()) { l.w.renewer.keep(ctx, l.lease, lost) }

func (l workerLease) Release(ctx context.Context) error {
	return l.report(client.OwnReport{IsReleased: true}, func() error { return l.lease.HandBack(ctx) })
}

func (l workerLease) Complete(ctx context.Context, r *Result) error {
	r.Describe(l.lease)
	stderr := appendLostFiles(appendWarning(r.Stderr, r), r.Changed)
	send := func() error {
		return l.lease.Complete(ctx, func() (io.ReadCloser, int64, error) {
			return io.NopCloser(io.NewSectionReader(r.Output, 0, r.Output.Size())), r.Output.Size(), nil
		}, stderr)
	}
	if r.Output.Size() > maxBatchedOutput {
		return send()
	}
	return l.report(client.OwnReport{Output: r.Output.Bytes, Type: "application/octet-stream", Stderr: stderr}, send)
}

func (l workerLease) Fail(ctx context.Context, r *Result, reason error) error {
	r.Describe(l.lease)
	report := client.OwnReport{Err: reason}
	if f, ok := errors.AsType[*Failure](reason); ok {
		f.Stderr = appendWarning(f.Stderr, r)
		report.Stderr = f.Stderr
	}
	return l.report(report, func() error { return l.lease.Fail(ctx, reason) })
}

// report sends r in a batch. If r is refused, sendAlone tries again by a route that fails over to the
// other node, and that no proxy refuses because of other jobs' outputs.
func (l workerLease) report(r client.OwnReport, sendAlone func() error) error {
	r.Lease = l.lease
	err := l.w.reporter.report(r, !l.w.scheduler.hasQueue())
	if _, isRefused := errors.AsType[*jobs.Error](err); isRefused {
		return sendAlone()
	}
	return err
}

// reporter combines concurrent reports into one request. It is safe for concurrent use.
type reporter struct {
	send    func([]client.OwnReport) ([]error, error)
	pending chan *pendingReport
}

type pendingReport struct {
	client.OwnReport
	isUrgent bool
	done     chan error
}

// report waits until r has been sent. Unless isUrgent, r may first wait for more reports.
func (b *reporter) report(r client.OwnReport, isUrgent bool) error {
	p := &pendingReport{r, isUrgent, make(chan error, 1)}
	b.pending <- p
	return <-p.done
}

// run sends reports until b.pending is closed.
func (b *reporter) run() {
	for first := range b.pending {
		batch := b.collect(first)
		reports := make([]client.OwnReport, len(batch))
		for i, p := range batch {
			reports[i] = p.OwnReport
		}
		refusals, err := b.send(reports)
		for i, p := range batch {
			if err != nil {
				p.done <- err
			} else {
				p.done <- refusals[i]
			}
		}
	}
}

// collect returns the batch that starts with p.
func (b *reporter) collect(p *pendingReport) (batch []*pendingReport) {
	timer := time.NewTimer(reportDelay)
	defer timer.Stop()
	for size, isDue := 0, false; ; {
		batch, size, isDue = append(batch, p), size+len(p.Output)+len(p.Stderr), isDue || p.isUrgent
		if len(batch) == client.MaxOwnBatch || size >= maxBatchBytes || isDue && len(b.pending) == 0 {
			return batch
		}
		select {
		case p = <-b.pending: // not closed, since the callers of batch are waiting
		case <-timer.C:
			return batch
		}
	}
}

// renewer renews all leases of a worker together. It is safe for concurrent use.
type renewer struct {
	mu     sync.Mutex // guards leases
	leases map[*client.Lease]func()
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
