package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/ctxtime"
	"workmanager/jobs/worker"
	"workmanager/web/client"
)

const (
	// LeaseDuration is how long the job of a dead worker stays leased. Hash jobs use the same.
	LeaseDuration = 7 * time.Second
	// MaxOutput is the largest output that any node accepts.
	MaxOutput = 4 << 30
	// kindWait is how long a worker with several kinds waits for a job of one kind.
	kindWait = time.Second
	// nodeWait is how long a worker waits for a job at one node before it tries the other.
	nodeWait = 5 * time.Second
)

// Kind selects program jobs by name, and the jobs' command. Command is a line for the shell; if Command is
// empty, the worker runs the program called Name. The zero Kind selects jobs of every kind, and runs the
// program named by each job.
type Kind struct{ Name, Command string }

// RunsClientCommand reports whether the submitter of a job chooses the command. For such a kind a
// worker takes only the jobs of the worker's own client, and only from nodes that require tokens.
func (k Kind) RunsClientCommand() bool { return k.Command == "" }

// Work runs jobs of the given kinds, in one slot per core, until ctx is done or a timeout of cfg
// has passed.
func Work(ctx context.Context, cfg worker.Config, cl *client.Client, kinds []Kind) error {
	defer cl.FindPeer(ctx)()
	ctx, stop := context.WithCancelCause(ctx)
	w := &programWorker{log: cfg.Log, client: cl, name: cfg.Name, kinds: kinds, stop: stop}
	w.activity.lastJob, w.activity.lastResponse = time.Now(), time.Now()
	var watching sync.WaitGroup
	watching.Go(func() {
		for ctxtime.Sleep(ctx, time.Second) == nil {
			if err := w.activity.checkTimeouts(cfg); err != nil {
				stop(err)
			}
		}
	})
	stop(w.runSlots(ctx, ctx, cfg.Cores))
	watching.Wait()
	if err := context.Cause(ctx); !errors.Is(err, errIdle) && !errors.Is(err, context.Canceled) {
		return err
	}
	cfg.Log.Info("worker stopped", "worker", cfg.Name)
	return nil
}

// programWorker is the shared state of a worker's slots.
type programWorker struct {
	log    *slog.Logger
	client *client.Client
	name   string
	kinds  []Kind
	stop   context.CancelCauseFunc // nil if isRegistered: the hash worker decides when to stop

	isRegistered bool // runs the programs that an operator has stored at the node
	isSandboxed  bool
	unconfined   string        // why registered programs run without a sandbox; see api.Unconfined
	childWait    time.Duration // see command.Runner

	activity activity
	capacity *capacity
	space    workspace
}

// runSlots runs n slots, which lease jobs until leasing is done, and release running jobs when ctx is done.
func (w *programWorker) runSlots(ctx, leasing context.Context, n int) error {
	if err := w.space.create(); err != nil {
		return err
	}
	defer func() { w.space.remove() }()
	w.capacity = newCapacity(client.Needs{Cores: n, Memory: MachineMemory(), Arch: runtime.GOARCH})
	var slots sync.WaitGroup
	for i := range n {
		slots.Go(func() { w.runSlot(ctx, leasing, i) })
	}
	slots.Wait()
	return nil
}

// slot is room for one program. The supervisor process and the directory are created for the first job.
// Slots cannot share a supervisor, because nothing tells which job has left a daemon behind.
type slot struct {
	executor Executor
	dir      slotDir
}

func (w *programWorker) newSlot() *slot {
	return &slot{executor: Executor{command.Runner{Exclusive: true, ChildWait: w.childWait}}, dir: slotDir{isSandboxed: w.isSandboxed}}
}

func (s *slot) close() {
	s.executor.Close()
	s.dir.remove()
}

// runSlot runs jobs sequentially, starting with the kind at index next.
func (w *programWorker) runSlot(ctx, leasing context.Context, next int) {
	s := w.newSlot()
	defer s.close()
	hasWarned := false
	// The kind also changes after a job, so that no kind's backlog starves the other kinds.
	for misses := 0; w.capacity.beginRequest(leasing); next++ {
		w.space.awaitUsable(leasing, w.logFault)
		kind := w.kinds[next%len(w.kinds)]
		job, err := w.client.Take(leasing, kind.Name, client.WorkOptions{
			Worker: w.name, Wait: w.requestWait(misses), Lease: LeaseDuration, Has: w.capacity.has, Own: kind.RunsClientCommand(), Unconfined: w.unconfined,
		})
		if job == nil {
			w.capacity.endRequest()
			misses++
		} else {
			err = w.runJob(ctx, leasing, s, kind, job)
			misses = 0
		}
		if isAny(err, errWorkerFault, client.ErrTempDir) {
			s.dir.remove()
			w.logFault(err, w.space.pause())
			err = nil // the nodes have answered
		} else if job != nil {
			w.space.resetDelay()
		}
		w.activity.recordRequest(err)
		switch code := jobs.CodeOf(err); {
		case err == nil || leasing.Err() != nil:
			hasWarned = false
		case w.isRegistered && (code == jobs.CodeNoRoute || code == jobs.CodeMethod):
			_ = ctxtime.Sleep(leasing, oldNodeWait)
		case !w.isRegistered && code == jobs.CodeForbidden:
			w.stop(err)
		default:
			if !hasWarned {
				w.log.Warn("request to the nodes failed; retrying", "kind", kind.Name, "err", err)
			}
			hasWarned = true
			_ = ctxtime.Sleep(leasing, time.Second)
		}
	}
}

func (w *programWorker) logFault(err error, pause time.Duration) {
	w.log.Error("this worker cannot run jobs and leaves them to others; check its temporary directory", "dir", os.TempDir(), "pause", pause, "err", err)
}

// requestWait returns how long to wait for a job after misses requests in a row returned none.
func (w *programWorker) requestWait(misses int) time.Duration {
	switch {
	case len(w.kinds) == 1:
		return nodeWait
	case misses < len(w.kinds): // another kind may have jobs
		return 0
	}
	return kindWait
}
