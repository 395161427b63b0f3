package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/web/client"
)

// command returns what to run for a job, whose files it puts into dir.
func (w *kindWorker) command(ctx context.Context, k Kind, job *client.Leased, dir string) (command.Command, error) {
	env := programEnv(os.Environ())
	if !k.RunsClientCommand() {
		// The worker alone says what runs: whoever can submit must not add to it.
		if len(job.Args) > 0 || len(job.Env) > 0 || len(job.Files) > 0 || job.Program != job.Kind {
			return command.Command{}, fmt.Errorf("%w: the job has arguments, variables, files or a program, and the worker's command for %s takes only the input: submit it without them", client.ErrFinal, k.Name)
		}
		shell, err := exec.LookPath("sh")
		if err != nil {
			return command.Command{}, fmt.Errorf("run %s: %w", k.Name, err)
		}
		return command.Command{Path: shell, Args: []string{"sh", "-c", k.Command}, Env: env}, nil
	}
	if job.Steered && !w.sandboxed { // a module beside a script would do to read the keys of a node here
		return command.Command{}, fmt.Errorf("worker %s has no sandbox, and runs %s on an input only: submit the job without arguments and files, or allow user namespaces there", w.name, job.Kind)
	}
	if err := w.files.place(ctx, job.Files, job.ReadFile, dir); err != nil {
		return command.Command{}, err
	}
	var libraries string // relative to the job's directory
	if w.enrolled && len(job.Libraries) > 0 {
		var err error
		if libraries, err = linkLibraries(dir, job.Libraries); err != nil {
			return command.Command{}, err
		}
	}
	if w.sandboxed {
		return w.sandboxCommand(job, libraries)
	}
	if libraries != "" {
		env = prependLibraryPath(env, filepath.Join(dir, libraries))
	}
	name, err := w.program(k, job, dir)
	if err != nil {
		return command.Command{}, err
	}
	for variable, value := range job.Env {
		env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, variable+"=") })
		env = append(env, variable+"="+value)
	}
	slices.Sort(env) // the supervisor gets it again only if it is another
	return command.Command{Path: name, Args: append([]string{job.Program}, job.Args...), Env: env}, nil
}

// program returns the file of the program of a job: one that came along, or one of this
// machine.
func (w *kindWorker) program(k Kind, job *client.Leased, dir string) (string, error) {
	came := slices.IndexFunc(job.Files, func(f client.TaskFile) bool { return f.Path == job.Program && f.Executable })
	switch {
	case k.Name != "" && job.Program != k.Name:
		return "", fmt.Errorf("the job names the program %s, and this worker runs %s only", job.Program, k.Name)
	case k.Name == "" && came >= 0:
		return filepath.Join(dir, job.Program), nil
	case strings.Contains(job.Program, "/"):
		return "", fmt.Errorf("%w: the program %s did not come along", client.ErrFinal, job.Program)
	}
	path, err := exec.LookPath(job.Program)
	if err != nil {
		host, _ := os.Hostname() // "" if it has none
		return "", fmt.Errorf("there is no program %s on the PATH of worker %s (%s): install it there, or send it along", job.Program, w.name, host)
	}
	return filepath.Abs(path)
}

// capture runs a program. Its file was written just now: another process that is being
// started may have it open for a moment.
func (w *kindWorker) capture(ctx context.Context, c command.Command) (got command.Captured, err error) {
	for range busyTries {
		if got, err = w.runner.Capture(ctx, c, command.Limits{Output: MaxOutput, Stderr: jobs.MaxStderrBytes, TempDir: c.Dir}); !errors.Is(err, syscall.ETXTBSY) {
			break
		}
		sleepFor(ctx, 10*time.Millisecond)
	}
	switch {
	case errors.Is(err, command.ErrStart):
		err = errors.New(explainStart(c, err))
	case errors.Is(err, command.ErrSandbox):
		w.log.Error("a program was not started", "err", err)
	}
	return got, err
}
