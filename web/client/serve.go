package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

const (
	// minPollWait bounds the rate of requests of an idle pool that polls one kind at a time.
	minPollWait = 50 * time.Millisecond
	// leaseGrace is how long a stopping pool waits for the response to a lease request that will probably return jobs.
	leaseGrace = time.Second
	// reportSenders is the number of concurrent requests with reports.
	reportSenders = 2
	// maxBatchedOutput is the largest output in a batch of reports. A node stores larger ones as files.
	maxBatchedOutput = 4 << 10
	// maxBatchBytes bounds the outputs and stderr in a batch of reports.
	maxBatchBytes = 512 << 10
)

// Handler executes a job and returns its output, which may be nil. An error fails the attempt; see
// also [Snooze], [SnoozeAll], [RetryAfter] and [Permanent]. A job may be executed more than once.
// [JSONHandler] makes a Handler from a function with typed arguments. [Leased.Step] saves results for later attempts.
//
// The first ten jobs that a handler submits with ctx are follow-ups, which a node accepts a little beyond its limits.
// Once its job is purged, its submits fail with jobs.CodeParentEnded, as do those to its group once it is cancelled.
type Handler func(ctx context.Context, input io.Reader, job Leased) (output io.Reader, err error)

// ServeOptions configures Serve. The zero value is valid.
type ServeOptions struct {
	// Worker is the worker's name. It defaults to HOST-PID.
	Worker string

	// Concurrency is the maximum number of running handlers. It defaults to 1.
	Concurrency int

	// Lease is how long the jobs of a dead worker stay leased. It defaults to
	// jobs.DefaultTaskLease, which is a minute.
	Lease time.Duration

	// Has gives the resources that are available to each job. A field that is zero sets no limit.
	Has Needs

	// ShutdownTimeout is how long running handlers may continue after the context of Serve has
	// ended. It defaults to 25 s, and a negative value cancels their contexts at once.
	ShutdownTimeout time.Duration

	// Log receives each failed attempt, as an error if the job has failed permanently and otherwise
	// as a warning. It also receives a warning when an outage begins or ends. It defaults to
	// slog.Default. A handler process logs failures there only if the program has replaced it,
	// since its worker logs them.
	Log *slog.Logger
}

// Serve leases jobs of a kind and calls handle for each, until ctx is done. It leases, renews and
// reports many jobs per request, and waits for unreachable nodes. While jobs are short it prefetches up
// to 50 ms of work, and releases any job that cannot start within 200 ms.
//
// The handler's context ends at the job's timeout, and within 3 s of its cancellation or the loss of its lease. Whatever
// the handler returns after its context has ended is discarded. A panic in the handler fails the attempt. So does a
// handler that has not returned a second after its timeout. It keeps its slot until it returns; see [ErrStuck].
//
// When ctx is done, Serve stops leasing and lets handlers finish for o.ShutdownTimeout. Then it
// cancels their contexts and releases their jobs without using a retry. Serve returns when all
// handlers have returned. The error is nil unless the nodes reject the token, the kind or the options,
// or all slots are stuck.
//
// The signal that ends ctx may also have reached the handlers' children. So Serve releases a job whose error wraps an
// [os/exec.ExitError] for SIGINT or SIGTERM, or for the exit code 130, 143 or 255. It does the same for any failure
// but a [Permanent] one within a second of the end of ctx, and therefore reports a failure up to a second late.
//
// Under "workmanager worker --handlers", that worker holds the leases and handles SIGINT and SIGTERM. Of
// the options only Concurrency and Log apply, and a process may call Serve only once. Serve returns when the
// worker stops, or when ctx is done and the running handlers have returned.
func (c *Client) Serve(ctx context.Context, kind string, o ServeOptions, handle Handler) error {
	return c.ServeKinds(ctx, map[string]Handler{kind: handle}, o)
}

// ServeKinds leases jobs of several kinds and calls each kind's handler, until ctx is done;
// [Client.Serve] has the rules. The kinds share o.Concurrency. Higher priority goes first across
// the kinds, and at equal priority they are served round-robin. Priority applies only within each
// kind if the token may lease other clients' jobs (--serves) of some of the kinds but not of all.
func (c *Client) ServeKinds(ctx context.Context, handlers map[string]Handler, o ServeOptions) error {
	if err := cmp.Or(c.Check(), checkHandlers(handlers)); err != nil {
		return err
	}
	if o.Concurrency < 0 || o.Lease < 0 {
		return jobs.Errorf(jobs.CodeInvalid, "Concurrency (%d) and Lease (%s) must not be negative", o.Concurrency, o.Lease)
	}
	o.Concurrency = max(o.Concurrency, 1)
	socket, err := takeHandlerSocket()
	if err != nil {
		return err
	}
	if socket != nil {
		return c.serveWorker(ctx, socket, handlers, o)
	}
	o.Log = cmp.Or(o.Log, slog.Default())
	o.Lease = cmp.Or(o.Lease, jobs.DefaultTaskLease)
	o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, workloop.DefaultShutdownTimeout)

	// Each context bounds one activity: leasing the requests for jobs, running the handlers, and background the
	// renewal of leases. abandoned is done once the pool has given up on its stuck handlers. For settled, see stopWatch.
	leasing, stopLeasing := context.WithCancel(ctx)
	defer stopLeasing()
	running, stopRunning := ctxtime.WithGrace(leasing, o.ShutdownTimeout)
	defer stopRunning()
	background, stopBackground := context.WithCancel(context.WithoutCancel(ctx))
	defer stopBackground()
	abandoned, abandon := context.WithCancel(context.Background())
	defer abandon()
	settled, settle := ctxtime.WithGrace(leasing, stopWindow)
	defer settle()
	defer c.FindPeer(leasing)()

	p := &pool{
		client: c, options: o, handlers: maps.Clone(handlers),
		nodes:    workloop.ReachabilityOf(c.URLs),
		rotation: workloop.NewRotation(slices.Sorted(maps.Keys(handlers)), nil),
		stuck: stuckSlots{slots: o.Concurrency, abandoned: abandoned.Done(), ring: func() {
			stopLeasing()
			abandon()
		}},
		stop:         stopWatch{stopped: leasing, settled: settled, waiting: make(chan struct{}, o.Concurrency)},
		steps:        &stepWorker{client: c, log: o.Log, stopping: leasing, waiting: newWaitAlarm(o.Concurrency, o.Log)},
		leasingEnded: make(chan struct{}),
		slots:        newPoolSlots(o.Concurrency),
		reports:      make(chan *poolReport, api.MaxBatchJobs),
		leases:       map[*Lease]context.CancelCauseFunc{},
	}
	var helpers sync.WaitGroup
	helpers.Go(func() { p.renewLeases(background) })
	for range reportSenders {
		helpers.Go(func() { p.sendReports(running) })
	}
	err = p.leaseJobs(running, leasing)
	stopLeasing()
	close(p.leasingEnded)
	p.jobs.Wait()
	close(p.reports)
	stopBackground()
	helpers.Wait()
	if abandoned.Err() != nil {
		return ErrStuck
	}
	return err
}

func checkHandlers(handlers map[string]Handler) error {
	if len(handlers) == 0 {
		return jobs.Errorf(jobs.CodeInvalid, "no handlers given")
	}
	for kind, handle := range handlers {
		if err := jobs.CheckKind("path", kind); err != nil {
			return err
		}
		if handle == nil {
			return jobs.Errorf(jobs.CodeInvalid, "the handler of %s is nil", kind)
		}
	}
	return nil
}

// pool is the state of one call of Serve.
type pool struct {
	client   *Client
	options  ServeOptions
	handlers map[string]Handler
	nodes    *workloop.Reachability
	rotation *workloop.Rotation
	stuck    stuckSlots
	stop     stopWatch
	steps    *stepWorker
	slots    *poolSlots
	reports  chan *poolReport
	jobs     sync.WaitGroup

	leasingEnded chan struct{} // closed once the last request for jobs has ended

	mu     sync.Mutex                         // guards leases
	leases map[*Lease]context.CancelCauseFunc // the function cancels the job's handler
}

// poolReport is a report that waits to be sent in a batch. done receives the result.
type poolReport struct {
	OwnReport
	done chan error
}

// leaseJobs starts a goroutine for each job, until leasing is done or the nodes reject the worker.
func (p *pool) leaseJobs(running, leasing context.Context) error {
	hasBacklog := false
	for {
		n := p.slots.awaitDemand(leasing, hasBacklog)
		if n == 0 {
			return nil
		}

		start := time.Now()
		target, taken, err := p.take(leasing, n, hasBacklog)
		hasBacklog = len(taken) >= n

		for _, t := range taken {
			if kind, ok := target.Match(t.Kind); ok {
				waiter := p.slots.add()
				p.jobs.Go(func() { p.serveJob(running, leasing, t, waiter, p.handlers[kind]) })
			}
		}

		switch {
		case leasing.Err() != nil:
		case err == nil:
			p.nodes.Record(p.options.Log, start, nil)
		case workloop.IsRejection(err):
			return fmt.Errorf("lease %s jobs: %w", target, err)
		default:
			p.nodes.Record(p.options.Log, start, err)
			_ = ctxtime.Sleep(leasing, time.Second) // awaitDemand checks the context
		}
	}
}

func (p *pool) take(ctx context.Context, n int, hasBacklog bool) (workloop.Target, []*Taken, error) {
	target, wait := p.rotation.Next()
	if wait > 0 { // a pool sends one request at a time, so it divides the wait among the kinds that it polls in turn
		wait = max(wait/time.Duration(p.rotation.Len()), minPollWait)
	}
	o := WorkOptions{Worker: p.options.Worker, Lease: p.options.Lease, Has: p.options.Has, Wait: wait}
	if hasBacklog {
		// Do not long-poll, because this request may prefetch jobs. Jobs that arrive after the queue has been empty may
		// be long ones, which must not be prefetched.
		o.Wait = 0
		var cancel context.CancelFunc
		ctx, cancel = ctxtime.WithGrace(ctx, leaseGrace)
		defer cancel()
	}
	taken, err := p.client.TakeBatch(ctx, string(target), o, n)
	return target, taken, p.rotation.Record(target, len(taken), err)
}

// serveJob executes a job and reports the outcome. Its lease is renewed until then.
func (p *pool) serveJob(running, leasing context.Context, t *Taken, waiter slotWaiter, handle Handler) {
	defer p.slots.markReported()
	defer t.Close()
	leased, lose := context.WithCancelCause(running)
	defer lose(nil)
	p.mu.Lock()
	p.leases[t.Lease] = lose
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.leases, t.Lease)
	}()

	start := time.Now()
	var err error
	if p.slots.acquire(leasing, waiter) {
		err = p.runJob(running, leased, t, handle)
	} else {
		t.Lease.SetUnstarted()
		err = p.release(running, leased, t)
		p.slots.markReleased()
	}
	switch {
	case err == nil:
	case isOutputRejected(err):
		logFailure(leased, p.options.Log, &t.Leased, Final(err))
	case workloop.IsOutage(err), IsTemporary(err):
		p.nodes.Record(p.options.Log, start, err)
	default:
		p.options.Log.Warn("cannot report a job", "kind", t.Kind, "job", t.ID, "err", err)
	}
}

// runJob calls the handler in an acquired slot, frees the slot and reports the outcome.
func (p *pool) runJob(running, leased context.Context, t *Taken, handle Handler) error {
	start := time.Now()
	if isTimedOut, err := downloadInput(leased, t); isTimedOut {
		p.slots.free(time.Since(start))
		return p.reportFailure(running, leased, t, timeoutError(t.Needs.Timeout))
	} else if err != nil { // the job is not at fault, so release it instead of failing it
		_ = ctxtime.Sleep(leased, time.Second) // otherwise the job would be leased again at once
		p.slots.free(time.Since(start))
		t.Lease.SetUnstarted()
		return errors.Join(err, p.release(running, leased, t))
	}

	done := startHandler(leased, p.steps, t, handle)
	result, hasReturned := awaitHandler(leased, done, t.Needs.Timeout)
	elapsed := time.Since(start)
	t.Lease.SetTiming(start, elapsed)
	t.Lease.EndText(leased, hasReturned)

	if !hasReturned {
		p.options.Log.Warn("handler is stuck: it ignores the end of its context, and keeps its slot", "kind", t.Kind, "job", t.ID, "timeout", t.Needs.Timeout)
		p.jobs.Go(func() {
			p.stuck.await(done)
			p.slots.free(time.Since(start))
		})
		return p.reportFailure(running, leased, t, timeoutError(t.Needs.Timeout))
	}

	if output := result.output; result.err == nil {
		defer output.Close()
		deliver := func() error { return t.Lease.l.uploadOutput(running, leased, output) }
		if output.size > maxBatchedOutput {
			defer func() { p.slots.free(time.Since(start)) }()
			return workloop.Send(leased, t.Lease.Renew, deliver)
		}
		p.slots.free(elapsed)
		return p.report(leased, OwnReport{Lease: t.Lease, Output: output.mem.Bytes(), Type: "application/octet-stream", Stderr: output.stderr}, deliver)
	}

	if IsSnoozeAll(result.err) {
		// Until the node has the report, any job that starts would be refused too.
		p.slots.releasePrefetched()
		defer p.slots.free(longJob)
	} else {
		p.slots.free(elapsed)
	}

	if errors.Is(result.err, errWorkerStopping) {
		<-p.leasingEnded // otherwise this pool could lease the job again
		t.Lease.SetExcused(failureAtStop(result.err))
		return p.release(running, leased, t)
	}

	isTimedOut := t.Needs.Timeout > 0 && elapsed >= t.Needs.Timeout
	if leased.Err() == nil && !isTimedOut && p.stop.hasCaused(result.err) {
		<-p.leasingEnded // otherwise this pool could lease the job again
		p.options.Log.Warn("job released: it has failed as the worker stopped", "kind", t.Kind, "job", t.ID, "err", result.err)
		t.Lease.SetExcused(result.err)
		return p.release(running, leased, t)
	}
	return p.reportFailure(running, leased, t, result.err)
}

// downloadInput gives up after the job's timeout, so that a stalled download does not keep the lease for ever.
func downloadInput(ctx context.Context, t *Taken) (isTimedOut bool, err error) {
	if t.Needs.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, t.Needs.Timeout)
		defer cancel()
	}
	_, _, err = t.OpenInput(ctx)
	return err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded), err
}

// reportFailure logs and fails the attempt with err, or releases the job if it is not at fault.
func (p *pool) reportFailure(running, leased context.Context, t *Taken, err error) error {
	switch {
	case errors.Is(context.Cause(leased), errLeaseLost):
		return nil
	case running.Err() != nil, isLocalFault(err):
		return p.release(running, leased, t)
	}
	logFailure(leased, p.options.Log, &t.Leased, err)

	fail := func() error { return t.Lease.Fail(running, err) }
	sendAlone := func() error { return SendReport(leased, fail) }
	if IsSnoozeAll(err) { // a batch has no scope
		return workloop.Send(leased, t.Lease.Renew, sendAlone)
	}

	r := OwnReport{Lease: t.Lease, Err: err}
	if f, ok := errors.AsType[*Failed](err); ok {
		r.Stderr = f.Stderr
	}
	return p.report(leased, r, sendAlone)
}

func (p *pool) release(running, leased context.Context, t *Taken) error {
	release := func() error { return t.Lease.HandBack(running) }
	return p.report(leased, OwnReport{Lease: t.Lease, IsReleased: true}, func() error { return SendReport(leased, release) })
}

// report sends r in a batch. If that fails, sendAlone tries again by a route that fails over to
// the other node and waits until the nodes have space for the output.
func (p *pool) report(leased context.Context, r OwnReport, sendAlone func() error) error {
	pending := &poolReport{r, make(chan error, 1)}
	p.reports <- pending
	err := <-pending.done
	if err != nil {
		p.slots.markRefused()
	}
	return workloop.Resend(leased, r.Lease.Renew, err, sendAlone)
}

// sendReports sends reports until p.reports is closed. It never waits for a batch to fill: a batch is the reports
// that have accumulated during the previous request.
func (p *pool) sendReports(running context.Context) {
	for first := range p.reports {
		batch := p.collect(first)
		reports := make([]OwnReport, len(batch))
		for i, r := range batch {
			reports[i] = r.OwnReport
		}

		ctx, cancel := ctxtime.WithGrace(running, finalReportTimeout)
		refusals, err := p.client.ReportOwn(ctx, reports)
		cancel()

		for i, r := range batch {
			if err != nil {
				r.done <- err
			} else {
				r.done <- refusals[i]
			}
		}
	}
}

// collect returns r and the reports that are already waiting.
func (p *pool) collect(r *poolReport) (batch []*poolReport) {
	for size := 0; ; {
		batch = append(batch, r)
		size += len(r.Output) + len(r.Stderr)
		if len(batch) == api.MaxBatchJobs || size >= maxBatchBytes {
			return batch
		}
		select {
		case r = <-p.reports: // the channel cannot be closed while the jobs of batch wait for their reports
		default:
			return batch
		}
	}
}

// renewLeases renews all leases together until ctx is done.
func (p *pool) renewLeases(ctx context.Context) {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	for ctxtime.Sleep(ctx, renewalInterval(p.options.Lease)) == nil {
		p.mu.Lock()
		leases := maps.Clone(p.leases)
		p.mu.Unlock()
		renewing.Go(func() { // retries must not delay the next renewal
			ctx, cancel := context.WithTimeout(ctx, p.options.Lease)
			defer cancel()
			p.client.Renew(ctx, slices.Collect(maps.Keys(leases)), func(l *Lease) { leases[l](errLeaseLost) })
		})
	}
}
