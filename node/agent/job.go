package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/web/client"
)

// runJob executes a leased program job on a worker and reports the outcome. A job still waiting for cores
// or memory when leasing ends is released. The error concerns the nodes: a failed job is not an error.
func (w *programWorker) runJob(ctx, leasing context.Context, s *slot, kind Kind, job *client.Taken) error {
	defer job.Close()
	w.activity.addRunning(1)
	defer w.activity.addRunning(-1)
	if w.isSandboxed {
		job.Needs = sandboxLimits(job.Needs, w.capacity.has)
	}
	log := w.log.With("kind", job.Kind, "job", job.ID, "name", job.Name)
	var warnOnce sync.Once
	onNoRoom := func(refusal error) {
		warnOnce.Do(func() {
			log.Warn("the node has no room for the output; sending it again", "limit", jobs.MaxOutputWait, "err", refusal)
		})
	}
	var result *Result
	defer func() { result.Close() }()
	err := Drive(ctx, workerLease{job.Lease}, func(ctx context.Context) (*Result, error) {
		waiting, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(leasing, cancel)()
		free, err := w.capacity.reserve(waiting, job.Needs)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrRelease, err)
		}
		defer free()
		if result, err = w.attempt(ctx, s, kind, job); errors.Is(err, client.ErrFileUnavailable) {
			err = fmt.Errorf("%w: %w", ErrRelease, err)
		}
		return result, err
	}, onNoRoom)
	if warning := result.Warning(); warning != "" {
		log.Warn("child processes outlived the program", "detail", warning)
	}
	_, isRefused := errors.AsType[*ReportError](err)
	switch {
	case err == nil:
		log.Info("job completed", "took", result.Duration.Round(time.Millisecond), "bytes", result.Output.Size())
	case isRefused && jobs.CodeOf(err) == jobs.CodeTooLarge: // a proxy or an earlier release leaves the job open
		err = client.Final(jobs.OutputTooLarge(err))
		log.Warn("job failed", "err", err)
		return job.Lease.Fail(ctx, err)
	case isRefused || ctx.Err() != nil || errors.Is(err, ErrRelease):
		return err
	case errors.Is(err, ErrLeaseLost):
		log.Info("job stopped", "reason", err)
	case errors.Is(err, command.ErrSandbox):
		log.Error("program not started", "err", err)
	default:
		log.Warn("job failed", "err", err)
	}
	return nil
}

// attempt runs the program of a job in the directory of a slot.
func (w *programWorker) attempt(ctx context.Context, s *slot, kind Kind, job *client.Taken) (*Result, error) {
	if err := w.checkAllowed(kind, &job.Leased); err != nil {
		return nil, err
	}
	workDir, cache := w.space.current()
	stdin, err := inputFile(job, workDir)
	if err != nil {
		return nil, workerFault(fmt.Errorf("store the input: %w", err))
	}
	defer stdin.Close()
	defer s.dir.clean()
	var c command.Command
	if err = s.dir.prepare(ctx, workDir, cache, job.Files, job.ReadFile); err == nil {
		c, err = w.command(kind, &job.Leased, s.dir.path)
	}
	if isStorageError(err) && !errors.Is(err, errWorkerFault) {
		err = workerFault(err)
	}
	if err != nil {
		return nil, err
	}
	c.Dir, c.Stdin, c.ListChanges = s.dir.path, stdin, kind.RunsClientCommand()
	result, err := s.executor.Execute(ctx, Spec{Command: c, Timeout: job.Needs.Timeout, MaxOutput: MaxOutput, TempDir: workDir})
	if result.HasSurvivor || errors.Is(err, command.ErrSupervisorGone) { // a process may still write to the directory
		s.dir.remove()
	}
	if err != nil && ctx.Err() == nil {
		err = blameMachine(err, workDir, s.dir.remove)
	}
	return result, err
}

// inputFile returns a job's input as an unlinked file.
func inputFile(job *client.Taken, dir string) (*os.File, error) {
	input, err := job.Input()
	if err != nil {
		return nil, err
	}
	defer input.Close()
	f, err := os.CreateTemp(dir, "input-*")
	if err != nil {
		return nil, err
	}
	if _, err = io.Copy(f, input); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err = errors.Join(err, os.Remove(f.Name())); err != nil {
		_ = f.Close() // the error that matters is err
		return nil, err
	}
	return f, nil
}

// checkAllowed returns an error if a job has more than this worker accepts from a submitter.
func (w *programWorker) checkAllowed(kind Kind, job *client.Leased) error {
	// A submitter must not be able to add anything to a fixed command.
	if !kind.RunsClientCommand() && (len(job.Args) > 0 || len(job.Env) > 0 || len(job.Files) > 0 || job.Program != job.Kind) {
		return fmt.Errorf("%w: the job has arguments, variables, files or a program, and the worker's command for %s takes only the input: submit it without them", client.ErrFinal, kind.Name)
	}
	if job.Steered && !w.isSandboxed { // Steered: the submitter added arguments or files, which could make the program read secrets
		return fmt.Errorf("worker %s has no sandbox, and runs %s on an input only: submit the job without arguments and files, or allow user namespaces there", w.name, job.Kind)
	}
	return nil
}

// command returns the command of a job whose files are in dir. The command is fixed by the worker
// (--kind NAME=COMMAND), chosen by the submitter, or registered at the node by an operator.
func (w *programWorker) command(kind Kind, job *client.Leased, dir string) (command.Command, error) {
	env := programEnv(os.Environ())
	if !kind.RunsClientCommand() {
		shell, err := exec.LookPath("sh")
		if err != nil {
			return command.Command{}, fmt.Errorf("run %s: %w", kind.Name, err)
		}
		return command.Command{Path: shell, Args: []string{"sh", "-c", kind.Command}, Env: env}, nil
	}
	var libraries string // relative to the job's directory
	if w.isRegistered && len(job.Libraries) > 0 {
		var err error
		if libraries, err = linkLibraries(dir, job.Libraries); err != nil {
			return command.Command{}, err
		}
	}
	if w.isSandboxed {
		return w.sandboxCommand(job, libraries)
	}
	if libraries != "" {
		env = prependLibraryPath(env, filepath.Join(dir, libraries))
	}
	path, err := w.findProgram(kind, job, dir)
	if err != nil {
		return command.Command{}, err
	}
	for variable, value := range job.Env {
		env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, variable+"=") })
		env = append(env, variable+"="+value)
	}
	slices.Sort(env) // an unchanged environment is not sent to the supervisor again
	return command.Command{Path: path, Args: append([]string{job.Program}, job.Args...), Env: env}, nil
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
	path, err := exec.LookPath(job.Program)
	if err != nil {
		host, _ := os.Hostname() // "" if it has none
		return "", fmt.Errorf("there is no program %s on the PATH of worker %s (%s): install it there, or attach it to the job", job.Program, w.name, host)
	}
	return filepath.Abs(path)
}

func hasAttachedProgram(job *client.Leased) bool {
	return slices.ContainsFunc(job.Files, func(f client.TaskFile) bool { return f.Path == job.Program && f.Executable })
}

// programEnv returns the worker's variables for a program to inherit. Other variables could hold
// the worker's token or the machine's credentials.
func programEnv(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return !slices.Contains([]string{"PATH", "HOME", "USER", "LOGNAME", "SHELL", "LANG", "LANGUAGE", "TZ", "TMPDIR"}, name) && !strings.HasPrefix(name, "LC_")
	})
}

type workerLease struct{ *client.Lease }

func (l workerLease) Release(ctx context.Context) error { return l.HandBack(ctx) }

func (l workerLease) Complete(ctx context.Context, r *Result) error {
	l.SetTiming(r.Start, r.Duration)
	output := func() (io.ReadCloser, int64, error) {
		return io.NopCloser(io.NewSectionReader(r.Output, 0, r.Output.Size())), r.Output.Size(), nil
	}
	return l.Lease.Complete(ctx, output, appendLostFiles(appendWarning(r.Stderr, r), r.Changed))
}

func (l workerLease) Fail(ctx context.Context, r *Result, reason error) error {
	if r != nil {
		l.SetTiming(r.Start, r.Duration)
	}
	if f, ok := errors.AsType[*Failure](reason); ok {
		f.Stderr = appendWarning(f.Stderr, r)
	}
	return l.Lease.Fail(ctx, reason)
}

// appendWarning appends the warning of r to a job's stderr, within jobs.MaxStderrBytes.
func appendWarning(stderr []byte, r *Result) []byte {
	if r.Warning() == "" {
		return stderr
	}
	line := "workmanager: warning: " + r.Warning() + "\n"
	if len(stderr) > 0 && stderr[len(stderr)-1] != '\n' {
		line = "\n" + line
	}
	return tail(slices.Concat(stderr, []byte(line)), jobs.MaxStderrBytes)
}
