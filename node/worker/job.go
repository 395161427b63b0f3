package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	"workmanager/node/worker/handler"
	"workmanager/web/client"
	"workmanager/web/client/workloop"
)

// These environment variables identify the job that a program is running.
const (
	JobIDVariable      = "WORKMANAGER_JOB_ID"
	JobAttemptVariable = "WORKMANAGER_JOB_ATTEMPT"
)

// errSignalled is the reason for releasing an attempt that may have been cut short; see canary.
var errSignalled = errors.New("the stop signal reached the job's processes too; under systemd, set KillMode=mixed")

// runJob executes a leased program job on a worker and reports the outcome. A job still waiting for a slot
// when the context "leasing" ends is released. A failed job is not an error: runJob returns one only if a report
// fails, ctx has ended, or the attempt ends with exec.ErrRelease.
func (w *programWorker) runJob(ctx, leasing context.Context, kind Kind, job *client.Taken, t *reservation) error {
	defer job.Close()
	w.activity.addRunning(1)
	defer w.activity.addRunning(-1)
	defer w.activity.addFinished(-1)

	log := func(level slog.Level, msg string, args ...any) {
		if w.log.Enabled(ctx, level) {
			w.log.With("kind", job.Kind, "job", job.ID, w.erasable("name", job.Name)).Log(ctx, level, msg, args...)
		}
	}
	var warnOnce sync.Once
	onNoRoom := func(refusal error) {
		warnOnce.Do(func() {
			log(slog.LevelWarn, "the node has no room for the output; sending it again", "limit", jobs.MaxOutputWait, "err", refusal)
		})
	}

	var result *exec.Result
	defer func() { result.Close() }()
	lease := &workerLease{lease: job.Lease, w: w}
	err := Drive(ctx, lease, func(ctx context.Context) (*exec.Result, error) {
		defer w.activity.addFinished(1)
		s, err := w.scheduler.acquire(ctx, leasing, t)
		if err != nil {
			job.Lease.SetUnstarted()
			return nil, fmt.Errorf("%w: %w", exec.ErrRelease, err)
		}

		start := time.Now()
		oom := w.watchOOM(job, t)
		if w.handlers != nil {
			result, err = w.attemptHandler(ctx, leasing, kind, job, lease, oom.recordCrash)
		} else {
			result, err = w.attempt(ctx, s, kind, job)
			oom.recordCrash(exec.CrashOf(result, err))
		}
		if errors.Is(err, client.ErrFileUnavailable) {
			err = fmt.Errorf("%w: %w", exec.ErrRelease, err)
		}

		elapsed := time.Since(start)
		_, asksForRelease := errors.AsType[*handler.StopError](err)
		isCut := !asksForRelease && w.mayBeCut(ctx, result, err) && w.canary.hasDiedOfStop(leasing)
		if asksForRelease || isCut {
			err = excuse(job.Lease, err)
		}

		if result == nil { // no program was started
			job.Lease.SetUnstarted()
			result = &exec.Result{Start: start, Duration: elapsed}
		}
		result.Usage.Host, result.Usage.Slot = exec.Hostname(), t.number
		if client.IsSnoozeAll(err) { // the prefetched jobs would be refused too
			w.scheduler.evictPrefetched()
		}
		w.scheduler.free(t, elapsed, err == nil && result.Output.Size() <= maxBatchedOutput)

		if isStopExit(result, err) && ctxtime.Sleep(leasing, signalSpread) != nil {
			err = excuse(job.Lease, err)
		}
		return result, err
	}, onNoRoom)

	if warning := result.Warning(); warning != "" {
		log(slog.LevelWarn, "child processes outlived the program", "detail", warning)
	}

	_, isRefused := errors.AsType[*ReportError](err)
	isInterrupted := ctx.Err() != nil || errors.Is(err, exec.ErrRelease)
	switch {
	case err == nil && job.Lease.IsIgnored():
		log(slog.LevelWarn, "output ignored", "reason", "the lease had ended")
	case err == nil:
		level := slog.LevelInfo
		if t.isPrefetch && result.Duration <= prefetchTime { // log short jobs at debug level: there may be thousands a second
			level = slog.LevelDebug
		}
		log(level, "job completed", "took", result.Duration.Round(time.Millisecond), "bytes", result.Output.Size())
	case isRefused && jobs.CodeOf(err) == jobs.CodeTooLarge:
		// A proxy rejects oversized output without failing the job, so report the failure here.
		err = client.Final(jobs.OutputTooLarge(err))
		log(slog.LevelWarn, "job failed", "err", err)
		return workloop.Send(ctx, job.Lease.Renew, func() error { return job.Lease.Fail(ctx, err) })
	case !isRefused && lease.isStartedOnce && isInterrupted:
		log(slog.LevelWarn, "job failed", "err", errInterrupted, "cause", err)
	case !isRefused && errors.Is(err, errNoSlot):
	case !isRefused && errors.Is(err, handler.ErrBlocked):
		log(slog.LevelWarn, "job released", "reason", handler.ErrBlocked)
	case !isRefused && errors.Is(err, errSignalled):
		log(slog.LevelWarn, "job released", "reason", errSignalled)
	case isRefused || isInterrupted:
		return err
	case client.IsSnooze(err):
		log(slog.LevelInfo, "job snoozed", "detail", err)
	case errors.Is(err, ErrLeaseLost):
		log(slog.LevelInfo, "job stopped", "reason", err)
	case errors.Is(err, command.ErrSandbox):
		log(slog.LevelError, "program not started", "err", err)
	default:
		log(slog.LevelWarn, "job failed", w.erasable("err", err))
	}

	return nil
}

// erasable returns a log attribute for a job's data that a purge erases. A worker that runs an operator's programs for
// any client gets an empty one, which is not logged, since a fleet keeps that log in a node's data directory.
func (w *programWorker) erasable(key string, value any) slog.Attr {
	if w.isRegistered || w.clientName != "" {
		return slog.Attr{}
	}
	return slog.Any(key, value)
}

// excuse returns the error that releases an attempt, whose outcome a stop signal may have caused. If that outcome is a
// failure, the release names it.
func excuse(l *client.Lease, outcome error) error {
	if isFailure(outcome) {
		l.SetExcused(outcome)
	}
	return fmt.Errorf("%w: %w", exec.ErrRelease, errSignalled)
}

// isFailure reports whether an attempt's outcome would use a retry.
func isFailure(outcome error) bool {
	return outcome != nil && !client.IsSnooze(outcome) && !errors.Is(outcome, exec.ErrRelease)
}

// mayBeCut reports whether a signal to all processes could have caused the outcome of an attempt, which would otherwise
// be reported. ctx is the attempt's context.
func (w *programWorker) mayBeCut(ctx context.Context, result *exec.Result, err error) bool {
	switch {
	case result == nil, err != nil && ctx.Err() != nil:
		return false
	case w.handlers != nil: // a handler ignores the signal, but its children do not
		return err != nil && !client.IsSnooze(err) && !errors.Is(err, exec.ErrRelease)
	}
	return true
}

// isStopExit reports whether an attempt has failed because something other than the worker has sent its process SIGINT or
// SIGTERM. That signal may have missed the canary.
func isStopExit(result *exec.Result, err error) bool {
	crash := exec.CrashOf(result, err)
	return crash != nil && workloop.IsStopExit(crash.Code, crash.Signal)
}

// groupWait is how long a program's children may outlive it before they are killed, and named in a warning. It is short,
// since a daemon such as git's credential cache starts again in each job.
const groupWait = 100 * time.Millisecond

// attempt runs the program of a job in the directory of a slot.
func (w *programWorker) attempt(ctx context.Context, s *slot, kind Kind, job *client.Taken) (*exec.Result, error) {
	if err := cmp.Or(w.sandboxErr, w.checkAllowed(kind, &job.Leased)); err != nil {
		return nil, err
	}

	workDir, cache := w.space.current()
	input, stdin, err := job.OpenInput(ctx)
	if err != nil {
		return nil, inputError(err)
	}
	if stdin == nil {
		if stdin, err = command.InputFile(workDir, input); err != nil {
			return nil, workerFault(fmt.Errorf("store the input: %w", err))
		}
		defer stdin.Close()
	}

	defer s.dir.clean()
	var c command.Command
	if err = s.dir.prepare(ctx, workDir, cache, job.Files, job.ReadFile); err == nil {
		c, err = w.command(kind, &job.Leased, s.dir.Path())
	}
	if isStorageError(err) && !errors.Is(err, errWorkerFault) {
		err = workerFault(err)
	}
	if err = cmp.Or(err, context.Cause(ctx)); err != nil { // the job may have been cancelled meanwhile
		return nil, err
	}

	if !w.isRegistered {
		c.Env = setVariable(c.Env, JobIDVariable, job.ID.String())
		c.Env = setVariable(c.Env, JobAttemptVariable, strconv.Itoa(job.Attempt))
	}
	c.Dir = s.dir.Path()
	c.Stdin = stdin
	c.GroupWait = groupWait
	c.ListChanges = kind.RunsClientCommand()

	result, err := s.executor.Execute(ctx, exec.Spec{Command: c, Timeout: job.Needs.Timeout, MaxOutput: exec.MaxOutput, TempDir: workDir})
	if result.HasSurvivor || errors.Is(err, command.ErrSupervisorGone) { // a process may still write to the directory
		s.dir.remove()
	}

	if w.isSnooze(result, err) {
		return result, client.Snooze(snoozeTime(result.Stderr))
	}
	if err != nil && ctx.Err() == nil {
		err = classifyMachineFault(err, workDir, s.dir.remove)
	}
	if err != nil {
		return result, err
	}
	return result, result.CheckOutput()
}

// inputError returns the error of an attempt whose input is unavailable. The job is not at fault.
func inputError(err error) error {
	if errors.Is(err, client.ErrTempDir) {
		return workerFault(fmt.Errorf("store the input: %w", err))
	}
	return fmt.Errorf("%w: %w", exec.ErrRelease, err)
}

// isSnooze reports whether a program has exited by itself with the code that snoozes its job.
func (w *programWorker) isSnooze(r *exec.Result, err error) bool {
	f, ok := errors.AsType[*exec.Failure](err)
	if !ok || f.Err != nil || r.TimedOut {
		return false
	}
	return w.options.SnoozeExit != 0 && r.Code == w.options.SnoozeExit
}

// checkAllowed returns an error if a job has arguments, variables or files that this worker does not accept from a
// submitter.
func (w *programWorker) checkAllowed(kind Kind, job *client.Leased) error {
	// A submitter must not be able to add anything to a fixed command.
	if !kind.RunsClientCommand() {
		if len(job.Env) > 0 || len(job.Files) > 0 || job.Program != job.Kind {
			return fmt.Errorf("%w: the job has variables, files or a program, and the worker's command for %s takes only the input: submit it without them", client.ErrFinal, kind.Name)
		}
		if len(job.Args) > 0 && !w.options.AllowArgs {
			return fmt.Errorf("%w: the job has arguments, and the worker's command for %s takes only the input: submit it without them, or start the worker with --allow-args", client.ErrFinal, kind.Name)
		}
	}
	return nil
}

// command returns the command of a job whose files are in dir. The command is fixed by the worker
// (--kind NAME=COMMAND), chosen by the submitter, or registered at the node by an operator.
func (w *programWorker) command(kind Kind, job *client.Leased, dir string) (command.Command, error) {
	if w.isRegistered {
		return w.sandboxCommand(job, dir)
	}

	if !kind.RunsClientCommand() {
		shell, err := osexec.LookPath("sh")
		if err != nil {
			return command.Command{}, fmt.Errorf("run %s: %w", kind.Name, err)
		}
		args := append([]string{"sh", "-c", kind.Command, "sh"}, job.Args...) // the second "sh" is $0
		return command.Command{Path: shell, Args: args, Env: withoutSettings(os.Environ())}, nil
	}

	path, err := w.findProgram(kind, job, dir)
	if err != nil {
		return command.Command{}, err
	}

	env := programEnv(os.Environ())
	for variable, value := range job.Env {
		env = setVariable(env, variable, value)
	}
	slices.Sort(env) // a stable order lets an unchanged environment be detected, and not sent to the supervisor again
	return command.Command{Path: path, Args: append([]string{job.Program}, job.Args...), Env: env}, nil
}

func setVariable(env []string, name, value string) []string {
	env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	return append(env, name+"="+value)
}

func (w *programWorker) findProgram(kind Kind, job *client.Leased, dir string) (string, error) {
	switch {
	case kind.Name != "" && job.Program != kind.Name:
		return "", fmt.Errorf("the job names the program %s, and this worker runs %s only", job.Program, kind.Name)
	case kind.Name == "" && hasAttachedProgram(job):
		return filepath.Join(dir, job.Program), nil
	case strings.Contains(job.Program, "/"):
		return "", fmt.Errorf("%w: the program %s is not attached to the job", client.ErrFinal, job.Program)
	}
	path, err := osexec.LookPath(job.Program)
	if err != nil {
		return "", fmt.Errorf("there is no program %s on the PATH of worker %s (%s): install it there, or attach it to the job", job.Program, w.name, exec.Hostname())
	}
	return filepath.Abs(path)
}

func hasAttachedProgram(job *client.Leased) bool {
	return slices.ContainsFunc(job.Files, func(f client.TaskFile) bool { return f.Path == job.Program && f.Executable })
}

// withoutSettings removes the worker's own settings from env, since they may hold its token.
func withoutSettings(env []string) []string {
	return slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") })
}

// programEnv returns the worker's variables for a submitter's program to inherit. Other variables could hold
// the worker's token or the machine's credentials.
func programEnv(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return !slices.Contains([]string{"PATH", "HOME", "USER", "LOGNAME", "SHELL", "LANG", "LANGUAGE", "TZ", "TMPDIR"}, name) && !strings.HasPrefix(name, "LC_")
	})
}

// appendWarning appends the warning of r to a job's stderr, within jobs.MaxStderrBytes.
func appendWarning(stderr []byte, r *exec.Result) []byte {
	if r.Warning() == "" {
		return stderr
	}
	line := "workmanager: warning: " + r.Warning() + "\n"
	if len(stderr) > 0 && stderr[len(stderr)-1] != '\n' {
		line = "\n" + line
	}
	return exec.Tail(slices.Concat(stderr, []byte(line)), jobs.MaxStderrBytes)
}
