package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/worker"
	"workmanager/web/client"
)

const (
	// LeaseDuration is how long a job stays away from others if this worker dies: as long as a
	// chain does.
	LeaseDuration = 7 * time.Second
	// MaxOutput bounds an output on this machine's disk: no node takes a larger one.
	MaxOutput = 4 << 30
	// kindWait is how long a worker of several kinds waits for one before it asks for the
	// next.
	kindWait = time.Second
	// nodeWait is how long it waits at one node before it asks the other.
	nodeWait = 5 * time.Second
)

// Kind is what a worker runs for the jobs of a kind: a line for the shell, or, if that
// is "", the program that is called as the kind. With no kind it does all, by the programs
// that they name.
type Kind struct{ Name, Command string }

// RunsClientCommand reports whether the submitter of a job has a say in what runs. Such jobs are the
// client's own, from nodes that require tokens.
func (k Kind) RunsClientCommand() bool { return k.Command == "" }

// Work runs programs for the jobs of kinds, on each core one, until ctx is done or one
// of the timeouts of cfg has passed.
func Work(ctx context.Context, cfg worker.Config, cl *client.Client, kinds []Kind) error {
	defer cl.FindPeer(ctx)()
	ctx, end := context.WithCancelCause(ctx)
	w := kindWorker{log: cfg.Log, client: cl, name: cfg.Name, kinds: kinds, seen: new(activity), end: end}
	w.seen.mark(nil, true)
	var watching sync.WaitGroup
	watching.Go(func() { w.seen.watch(ctx, cfg, end) })
	end(w.onCores(ctx, ctx, cfg.Cores))
	watching.Wait()
	if err := context.Cause(ctx); !errors.Is(err, errIdle) && !errors.Is(err, context.Canceled) {
		return err
	}
	cfg.Log.Info("worker stopped", "worker", cfg.Name)
	return nil
}

// activity is when a worker last had a job, and an answer of a node.
type activity struct {
	mu          sync.Mutex // guards the rest
	job, answer time.Time
	busy        int
	unreachable error
}

var errIdle = errors.New("there was no job for a while")

// mark records an answer, or why there was none, and whether there was a job.
func (a *activity) mark(err error, did bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if a.unreachable = err; err == nil {
		a.answer = now
	}
	if did {
		a.job = now
	}
}

// work records that a job begins, with 1, or ends, with -1.
func (a *activity) work(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy += n
	a.job = time.Now()
}

// lastBusy returns when there was a job last, which is now while one runs.
func (a *activity) lastBusy() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.busy > 0 {
		return time.Now()
	}
	return a.job
}

// watch ends the worker when one of its timeouts has passed.
func (a *activity) watch(ctx context.Context, cfg worker.Config, end context.CancelCauseFunc) {
	for ctx.Err() == nil {
		sleepFor(ctx, time.Second)
		a.mu.Lock()
		idle, away, busy, why := time.Since(a.job), time.Since(a.answer), a.busy, a.unreachable
		a.mu.Unlock()
		if busy > 0 {
			continue
		}
		if cfg.IdleTimeout > 0 && idle > cfg.IdleTimeout {
			end(errIdle)
		}
		if cfg.CutoffTimeout > 0 && why != nil && away > cfg.CutoffTimeout {
			end(fmt.Errorf("the worker ends after %s: %w", cfg.CutoffTimeout, why))
		}
	}
}

// kindWorker does one job after the other.
type kindWorker struct {
	log    *slog.Logger
	client *client.Client
	name   string
	kinds  []Kind
	next   int // of kinds, which is asked for first
	runner *command.Runner
	seen   *activity
	room   *capacity
	files  *jobFiles
	dir    string // for the folders of jobs
	end    context.CancelCauseFunc

	enrolled   bool // it does registered programs; the loop for chains says when the worker ends
	sandboxed  bool
	unconfined string // why registered programs run without a sandbox; see api.Unconfined
}

// onCores runs a copy of w on each core. They take jobs until taking is done, and hand back
// those that run when ctx is.
func (w kindWorker) onCores(ctx, taking context.Context, cores int) error {
	dir, endFolder, err := workerFolder()
	if err != nil {
		return err
	}
	defer endFolder()
	w.dir, w.room = dir, newCapacity(jobMachine(cores))
	w.files = &jobFiles{dir: filepath.Join(dir, "files"), max: maxJobFiles, files: map[jobs.Value]*jobFile{}}
	if err := os.Mkdir(w.files.dir, 0o700); err != nil {
		return fmt.Errorf("make a folder for files of jobs: %w", err)
	}
	var working sync.WaitGroup
	for i := range cores {
		working.Go(func() {
			one := w
			one.next, one.runner = i, &command.Runner{Exclusive: true}
			defer one.runner.Close()
			one.run(ctx, taking)
		})
	}
	working.Wait()
	return nil
}

func (w *kindWorker) run(ctx, taking context.Context) {
	away := false
	empty := 0 // answers in a row without a job
	for w.room.ask(taking) {
		wait := nodeWait
		if len(w.kinds) > 1 {
			if wait = kindWait; empty < len(w.kinds) { // another kind may have jobs
				wait = 0
			}
		}
		k := w.kinds[w.next%len(w.kinds)]
		asking := true
		o := client.WorkOptions{Worker: w.name, Wait: wait, Lease: LeaseDuration, Has: w.room.has, Own: k.RunsClientCommand(), Unconfined: w.unconfined}
		call, endCall := context.WithCancel(ctx)
		keep := context.AfterFunc(taking, endCall)
		did, err := w.client.Work(call, k.Name, o, func(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
			asking = false
			w.seen.work(1)
			if w.sandboxed {
				job.Needs = granted(job.Needs, w.room.has)
			}
			free, err := w.room.take(ctx, job.Needs)
			if err != nil {
				return nil, err
			}
			defer free()
			if !keep() {
				endCall() // hands it back
				return nil, call.Err()
			}
			return w.do(ctx, k, input, job)
		})
		keep()
		endCall()
		if asking {
			w.room.asked()
		} else {
			w.seen.work(-1)
		}
		w.seen.mark(err, did)
		switch {
		case taking.Err() != nil:
		case w.enrolled && (jobs.CodeOf(err) == jobs.CodeNoRoute || jobs.CodeOf(err) == jobs.CodeMethod):
			sleepFor(taking, oldNodeWait)
		case !w.enrolled && jobs.CodeOf(err) == jobs.CodeForbidden:
			w.end(err)
		case err != nil:
			if !away {
				w.log.Warn("no job: the nodes do not answer as they should, will be tried again", "kind", k.Name, "err", err)
			}
			away = true
			sleepFor(taking, time.Second)
		default:
			away = false
		}
		w.next++ // also after a job, or a backlog of one kind would starve the others
		if empty++; did {
			empty = 0
		}
	}
}

// sleepFor waits for d, or until ctx is done.
func sleepFor(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// do runs the program of one job.
func (w *kindWorker) do(ctx context.Context, k Kind, input io.Reader, job client.Leased) (io.Reader, error) {
	began := time.Now()
	dir, err := os.MkdirTemp(w.dir, "workmanager-job-*")
	if err != nil {
		return nil, fmt.Errorf("make a folder for the job: %w", err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // what stays is in the folder for temporary files
	stdin, err := fileOf(input, dir)
	if err != nil {
		return nil, err
	}
	defer stdin.Close()
	c, err := w.command(ctx, k, &job, dir)
	if err != nil {
		w.log.Warn("a job cannot be done here", "kind", job.Kind, "job", job.ID, "name", job.Name, "err", err)
		return nil, err
	}
	c.Dir, c.Stdin = dir, stdin
	limited, cancel := ctx, context.CancelFunc(func() {})
	if job.Needs.Timeout > 0 {
		limited, cancel = context.WithTimeout(ctx, job.Needs.Timeout)
	}
	defer cancel()
	got, err := w.capture(limited, c)
	if errors.Is(err, command.ErrTooLarge) {
		return nil, fmt.Errorf("%w: %w", client.ErrFinal, err)
	}
	if err != nil {
		return nil, err
	}
	why := got.Exit.Failure()
	if got.Exit.Stopped { // whatever it has made of that
		if ctx.Err() != nil {
			_ = got.Output.Close() // it is not whole
			return nil, context.Cause(ctx)
		}
		why = fmt.Sprintf("it was ended after %v, its time limit", job.Needs.Timeout)
	}
	if why != "" {
		_ = got.Output.Close() // nobody wants it
		if line := command.LastLine(got.Stderr); line != "" {
			why += ": " + line
		}
		w.log.Warn("a job has failed", "kind", job.Kind, "job", job.ID, "name", job.Name, "err", why)
		return nil, &client.Failed{Reason: why, Stderr: got.Stderr}
	}
	w.log.Info("a job is done", "kind", job.Kind, "job", job.ID, "name", job.Name, "took", time.Since(began).Round(time.Millisecond), "bytes", got.Output.Size())
	return &client.Done{Output: got.Output, Stderr: got.Stderr}, nil
}

// fileOf returns the input as a file: it is one already unless it is small.
func fileOf(input io.Reader, dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "input-*")
	if err != nil {
		return nil, fmt.Errorf("keep an input: %w", err)
	}
	if _, err = io.Copy(f, input); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if rerr := os.Remove(f.Name()); err == nil {
		err = rerr
	}
	if err != nil {
		_ = f.Close() // the error that matters is err
		return nil, fmt.Errorf("keep an input: %w", err)
	}
	return f, nil
}

// programEnv returns the variables that a program gets from a worker: none that could
// hold its token, or credentials of the machine.
func programEnv(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return !slices.Contains([]string{"PATH", "HOME", "USER", "LOGNAME", "SHELL", "LANG", "LANGUAGE", "TZ", "TMPDIR"}, name) && !strings.HasPrefix(name, "LC_")
	})
}
