package worker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/batch"
	"workmanager/node/internal/exec"
	"workmanager/node/internal/exec/slotdir"
	"workmanager/node/worker/handler"
	"workmanager/web/client"
	"workmanager/web/client/workloop"
)

const (
	// LeaseDuration is how long the job of a dead worker stays leased. Hash jobs use the same.
	LeaseDuration = 7 * time.Second
	// slotIdleTime is how long an unused slot keeps its supervisor and its files.
	slotIdleTime = time.Minute
	// A stopping worker waits up to reportGrace for the response to a report, and up to leaseGrace for the response to
	// a request that prefetches jobs. If it dropped such a response, the jobs would stay leased until their leases expire.
	reportGrace = 5 * time.Second
	leaseGrace  = time.Second
)

// Kind selects program jobs by name, and the jobs' command. Command is a line for the shell; if Command is
// empty, the worker runs the program called Name. The zero Kind selects jobs of every kind, and runs the
// program named by each job.
type Kind struct{ Name, Command string }

// RunsClientCommand reports whether the submitter of a job chooses the command. For such a kind a
// worker takes only the jobs of the worker's own client, and only from nodes that require tokens.
func (k Kind) RunsClientCommand() bool { return k.Command == "" }

// Options are the optional settings of a program worker.
type Options struct {
	// ShutdownTimeout is how long running programs may continue after the worker has stopped leasing.
	ShutdownTimeout time.Duration
	// Hurry, unless nil, ends ShutdownTimeout early when it is done.
	Hurry context.Context
	// AllowArgs passes a job's arguments to a Kind's Command as "$@".
	AllowArgs bool
	// SnoozeExit, if not 0, is the exit code with which a program snoozes its job.
	SnoozeExit int
	// OutlastsOutages counts only rejections towards the cutoff timeout, once a node has answered.
	OutlastsOutages bool

	oomKills func() int64 // for tests; replaces exec.OOMKiller.Kills
}

// waitingMessage is logged when the grace of running jobs begins.
const waitingMessage = "stopping: waiting for running programs to finish; a second signal stops them"

// withGrace returns the context of the running jobs of a worker that stops leasing when ctx is done.
func (o Options) withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	running, release := ctxtime.WithGrace(ctx, o.ShutdownTimeout)
	if o.Hurry == nil {
		return running, release
	}

	// Hurry may end just before ctx, and the worker must stop leasing first.
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-o.Hurry.Done():
			release()
		case <-running.Done():
		}
	})
	return running, func() {
		stop()
		release()
	}
}

// Work runs jobs of the given kinds with the options o, in one slot per core, until ctx is done
// or a timeout of cfg has passed.
func Work(ctx context.Context, cfg hashworker.Config, cl *client.Client, kinds []Kind, o Options) error {
	w := &programWorker{log: cfg.Log, client: cl, name: cfg.Name, kinds: kinds, options: o}
	return w.work(ctx, cfg, w.runSlots)
}

// work calls run, which is runSlots or runHandlers, and stops it when ctx is done or cfg's idle or cutoff timeout passes.
func (w *programWorker) work(ctx context.Context, cfg hashworker.Config, run func(ctx, leasing context.Context, n int) error) error {
	defer w.client.FindPeer(ctx)()
	ctx, stop := context.WithCancelCause(ctx)
	o := w.options
	w.stop = stop
	w.activity = &activity{outlastsOutages: o.OutlastsOutages, lastJob: time.Now(), lastResponse: time.Now()}

	var watching sync.WaitGroup
	watching.Go(func() {
		for ctxtime.Sleep(ctx, time.Second) == nil {
			if err := w.activity.checkTimeouts(cfg); err != nil {
				stop(err)
			}
		}
		if n := w.activity.runningJobs(); n > 0 && o.ShutdownTimeout > 0 {
			cfg.Log.Info(waitingMessage, "jobs", n, "timeout", o.ShutdownTimeout)
		}
	})

	running, release := o.withGrace(ctx)
	defer release()
	stop(run(running, ctx, cfg.Cores))
	if o.ShutdownTimeout > 0 && running.Err() != nil {
		cfg.Log.Warn("shutdown timeout passed or cut short; stopped the remaining programs and released their jobs", "timeout", o.ShutdownTimeout)
	}
	watching.Wait()

	if err := context.Cause(ctx); !errors.Is(err, errIdle) && !errors.Is(err, context.Canceled) {
		return err
	}
	cfg.Log.Info("worker stopped", "worker", cfg.Name)
	return nil
}

// programWorker is the shared state of a worker's slots.
type programWorker struct {
	log     *slog.Logger
	client  *client.Client
	name    string
	kinds   []Kind
	options Options
	stop    context.CancelCauseFunc // stops the worker; nil if it also runs hash jobs, whose loop then decides when to stop

	handlers   *handler.Pool // if not nil, runs the jobs, instead of a new process per job
	clientName string        // for a fleet worker, the client on whose behalf the handlers' jobs are leased
	onReady    func()        // if not nil, is called when the handlers are ready

	isRegistered bool          // runs the programs that an operator has stored at the node, each in a sandbox
	sandboxErr   error         // if not nil, the machine has no sandbox, and every job fails with this error
	childWait    time.Duration // see command.Runner

	prefetchTime time.Duration // if not 0, overrides the constant prefetchTime

	activity  *activity
	canary    canary
	nodes     *workloop.Reachability
	space     workspace
	scheduler *scheduler
	oomKills  oomCounter
	reporter  *batch.Batcher[client.OwnReport, error]
	renewer   renewer
	rotation  *workloop.Rotation
}

// runSlots runs jobs in n slots. It leases jobs until the context "leasing" is done. When ctx is done, it stops the
// running jobs and releases them.
func (w *programWorker) runSlots(ctx, leasing context.Context, n int) error {
	w.nodes = workloop.ReachabilityOf(w.client.URLs)
	if err := w.space.create(); err != nil {
		return err
	}
	defer func() { w.space.remove() }()

	w.canary.log = w.log
	w.canary.start()
	defer w.canary.stop()

	w.rotation = newRotation(w.kinds)
	resources := client.Needs{Cores: n, Memory: exec.MachineMemory(), Arch: runtime.GOARCH}
	w.scheduler = newScheduler(resources, w.rotation.Len, w.newSlot)
	w.scheduler.prefetchTime = cmp.Or(w.prefetchTime, prefetchTime)
	defer w.scheduler.closeIdle(0)

	killer := exec.FindOOMKiller(os.DirFS("/"))
	w.oomKills.read = killer.Kills
	if w.options.oomKills != nil {
		w.oomKills.read = w.options.oomKills
	}
	if killer.KillsGroup {
		file := slotsFile{path: slotsFilePrefix + w.name, machineKills: killer.MachineKills}
		defer w.withholdAfterGroupKill(file)()
	}

	w.reporter = &batch.Batcher[client.OwnReport, error]{
		MaxSize:  client.MaxOwnBatch,
		MayDelay: w.scheduler.mayDelayReports,
		Send: func(reports []client.OwnReport) ([]error, error) {
			ctx, cancel := ctxtime.WithGrace(ctx, reportGrace)
			defer cancel()
			return sendReports(ctx, w.client, reports), nil
		},
	}
	serving, stopServing := context.WithCancel(context.WithoutCancel(ctx)) // a job keeps its lease until its program has ended
	var background, working sync.WaitGroup
	background.Go(func() { w.renewer.run(serving, w.client, LeaseDuration/3) })
	background.Go(func() {
		for ctxtime.Sleep(serving, slotIdleTime/2) == nil {
			w.scheduler.closeIdle(slotIdleTime)
		}
	})
	requesting, stopRequesting := context.WithCancel(leasing)
	defer stopRequesting()
	if w.handlers != nil {
		w.handlers.OnResize(w.scheduler.resize)
		background.Go(func() {
			select {
			case <-w.handlers.Retired(): // send no new lease requests, but let pending ones finish, or their jobs could be lost
				stopRequesting()
			case <-leasing.Done(): // replace no more processes
				w.handlers.Retire()
			case <-serving.Done():
			}
		})
	}
	for r, ok := w.scheduler.beginRequest(requesting); ok; r, ok = w.scheduler.beginRequest(requesting) {
		w.space.awaitUsable(requesting, w.logFault)
		working.Go(func() { w.leaseAndRun(ctx, leasing, r, &working) })
	}
	working.Wait()
	stopServing()
	background.Wait()
	return nil
}

// slot has the supervisor process and the directory of one job at a time. Both are created for the first job. Slots
// cannot share a supervisor, because it could not tell which job had left a daemon behind.
type slot struct {
	executor exec.Executor
	dir      slotDir
	usedAt   time.Time
}

func (w *programWorker) newSlot() *slot {
	return &slot{executor: exec.Executor{Runner: command.Runner{Exclusive: true, ChildWait: w.childWait}}, dir: slotDir{Dir: slotdir.Dir{IsSandboxed: w.isRegistered}}}
}

func (s *slot) close() {
	s.executor.Close()
	s.dir.remove()
}

// leaseAndRun sends one request for jobs, and runs each leased job in a new goroutine of the wait group "working".
func (w *programWorker) leaseAndRun(ctx, leasing context.Context, r request, working *sync.WaitGroup) {
	target, wait := w.rotation.Next()
	isClientCommand := slices.ContainsFunc(w.kinds, func(k Kind) bool { return k.Name == string(target) && k.RunsClientCommand() })
	requestCtx := leasing
	if r.isPrefetch && leasing.Err() == nil {
		var cancel context.CancelFunc
		requestCtx, cancel = ctxtime.WithGrace(leasing, leaseGrace)
		defer cancel()
		wait = 0 // no long poll when prefetching: jobs that arrive later may be long ones
	}

	o := client.WorkOptions{Worker: w.name, Wait: wait, Lease: LeaseDuration, Own: isClientCommand, As: w.clientName}
	if w.handlers == nil { // handler processes get jobs regardless of their resource needs
		o.Has = w.scheduler.resources
	}

	start := time.Now()
	leased, err := w.client.TakeBatch(requestCtx, string(target), o, r.jobs)
	err = w.rotation.Record(target, len(leased), err)
	if err == nil {
		w.nodes.Record(w.log, start, nil)
	}
	w.handleError(leasing, string(target), start, err)

	leased = slices.DeleteFunc(leased, func(job *client.Taken) bool {
		_, isRequested := w.kindOf(target, job)
		return !isRequested
	})
	for _, job := range leased {
		if w.isRegistered {
			job.Needs = sandboxLimits(job.Needs, w.scheduler.resources)
		} else if w.handlers != nil { // each job takes one slot
			job.Needs = client.Needs{Timeout: job.Needs.Timeout}
		}
	}

	leasedAt := time.Now()
	for i, t := range w.scheduler.endRequest(r, leased) {
		working.Go(func() {
			defer w.scheduler.markReported(t)
			kind, _ := w.kindOf(target, leased[i])
			err := w.runJob(ctx, leasing, kind, leased[i], t)
			if !errors.Is(err, errWorkerFault) {
				w.space.resetDelay()
			}
			w.handleError(leasing, kind.Name, leasedAt, err)
		})
	}
}

// handleError records the outcome of a request or a job that began at start, and after an error waits before the next
// request.
func (w *programWorker) handleError(leasing context.Context, kind string, start time.Time, err error) {
	if isAny(err, errWorkerFault, client.ErrTempDir) {
		w.logFault(err, w.space.pause())
		w.scheduler.closeIdle(0) // the files of idle slots may be what fills the disk
		err = nil                // the fault is local; the nodes were reachable
	}

	w.activity.recordRequest(err)
	switch {
	case err == nil || leasing.Err() != nil:
	case w.stop != nil && workloop.NodeCode(err) == jobs.CodeForbidden:
		w.stop(err)
	case workloop.IsOutage(err), client.IsTemporary(err):
		w.nodes.Record(w.log, start, err)
		_ = ctxtime.Sleep(leasing, time.Second)
	default:
		w.log.Warn("request to the nodes failed; retrying", "kind", kind, "err", err)
		_ = ctxtime.Sleep(leasing, time.Second)
	}
}

func (w *programWorker) logFault(err error, pause time.Duration) {
	w.log.Error("this worker cannot run jobs and leaves them to others; check its temporary directory", "dir", os.TempDir(), "pause", pause, "err", err)
}

// newRotation returns the lease requests that the worker sends in turn. One request lists all kinds with fixed commands.
// Each other kind gets its own request, because the route for a client's own commands accepts no list.
func newRotation(kinds []Kind) *workloop.Rotation {
	var listed, separate []string
	for _, k := range kinds {
		if k.RunsClientCommand() {
			separate = append(separate, k.Name)
		} else {
			listed = append(listed, k.Name)
		}
	}
	return workloop.NewRotation(listed, separate)
}

// kindOf returns the kind for which a job was leased, and false if the worker has not asked for such jobs.
func (w *programWorker) kindOf(target workloop.Target, job *client.Taken) (Kind, bool) {
	name, ok := target.Match(job.Kind)
	if !ok {
		return Kind{}, false
	}
	return w.kinds[slices.IndexFunc(w.kinds, func(k Kind) bool { return k.Name == name })], true
}
