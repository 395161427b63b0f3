package run

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node"
	"workmanager/node/cli/internal/run/progress"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/own/legacy"
	"workmanager/node/runner/own/private"
	"workmanager/node/runner/parallel"
	"workmanager/web/client"
)

// ParallelName is the name of the command "parallel", which parses its own arguments.
const ParallelName = "parallel"

// exitBrokenPipe is the status that a shell reports for a command that SIGPIPE has killed.
const exitBrokenPipe = 128 + int(syscall.SIGPIPE)

func ParallelCommand(ui *term.Terminal, hangup *term.Hangup) *cli.Command {
	return &cli.Command{
		Name: ParallelName, Usage: "run a command line of GNU parallel as it is, and resume after a crash",
		UsageText: "workmanager parallel [OPTION...] [COMMAND] [::: VALUE... | :::: FILE...]...",
		Description: "Runs COMMAND, a line for your shell, once for each value from stdin or after :::. The\n" +
			"value is appended unless the command has a placeholder: {} the value, {.} without its\n" +
			"extension, {/} without its directory, {//} its directory, {/.} without both, {#} the job's\n" +
			"number, {%} its slot, {1} the value of the first source or column.\n\n" +
			"  workmanager parallel gzip -9 ::: *.log\n" +
			"  workmanager parallel -k 'convert {1} -resize {2} {1.}-{2}.png' ::: *.jpg ::: 200 800\n" +
			"  cat huge.log | workmanager parallel --pipe --block 10M grep ERROR\n" +
			"  workmanager parallel -S h1,4/h2,: --trc {.}.out 'sim {} >{.}.out' ::: in/*\n\n" +
			"After a crash or Ctrl-C, the same command with --resume skips the finished jobs and prints\n" +
			"their outputs again. An option that is not supported is refused before anything runs.\n" +
			"The manual page parallel.md lists all options and the main differences from GNU parallel.\n\n" +
			parallel.Help() + "\n" +
			"Exit code: the number of failed jobs, 101 for more than 100, and 255 for any other error.",
		SkipFlagParsing: true,
		Action:          func(c *cli.Context) error { return parallelAction(c, ui, hangup) },
	}
}

// WithLinkName inserts the subcommand "parallel" into args if the binary was started through a link named "parallel" or
// "sem".
func WithLinkName(args []string) []string {
	if len(args) == 0 {
		return args
	}
	switch filepath.Base(args[0]) {
	case ParallelName:
		return slices.Insert(slices.Clone(args), 1, ParallelName)
	case "sem":
		return slices.Insert(slices.Clone(args), 1, ParallelName, "--semaphore")
	}
	return args
}

func parallelAction(c *cli.Context, ui *term.Terminal, hangup *term.Hangup) error {
	code := parallel.ExitError
	opts, err := parallel.Parse(c.Args().Slice())
	if err == nil {
		code, err = runParallel(c, ui, hangup, opts)
	}
	switch {
	case errors.Is(err, syscall.EPIPE):
		code = exitBrokenPipe
	case err != nil && c.Context.Err() != nil:
		code = term.ExitInterrupted
		message := "interrupted"
		if opts != nil && opts.IsResumable() {
			message += "; add --resume to the same command to continue"
		}
		fmt.Fprintln(ui.Stderr, parallel.Prefix+message)
	case err != nil:
		code = parallel.ExitError
		if hint := term.Classify(c.Context, err).Hint; hint != "" {
			err = fmt.Errorf("%w; %s", err, hint)
		}
		fmt.Fprintln(ui.Stderr, parallel.Prefix+display.Printable(err.Error()))
	}
	if code == term.ExitDone {
		return nil
	}
	return &term.Failure{Exit: code, Code: "failed", IsPrinted: true, Err: errors.New("parallel failed")}
}

func runParallel(c *cli.Context, ui *term.Terminal, hangup *term.Hangup, opts *parallel.Options) (code int, _ error) {
	ui.UncheckStdout() // jobs may inherit the file

	switch {
	case opts.Info != "":
		return parallelInfo(c, ui, opts)
	case opts.IsSemaphore:
		state, err := parallelStateDir()
		if err != nil {
			return 0, err
		}
		cfg := parallel.Config{Stdin: ui.Stdin, Stdout: ui.Stdout, Stderr: ui.Stderr, CPUs: hashworker.CPUs()}
		return parallel.Semaphore(c.Context, opts, cfg, state, append([]string{ParallelName}, c.Args().Slice()...))
	}

	var control jobControl
	defer control.close()
	view := progress.StartParallel(screen.Config{Stdout: term.WithoutSIGPIPE(ui.Stdout), Stderr: ui.Stderr}, parallel.Prefix, opts.Progress && !opts.DryRun)
	defer view.Stop()
	stdout, stderr := view.Streams()
	if opts.ReadsStdin() && screen.IsTerminal(ui.Stdin) {
		view.Notice("reading the input from the terminal; end it with Ctrl-D, or give the values after :::")
	}
	inv, err := parallel.New(c.Context, opts, parallel.Config{Stdin: ui.Stdin, Stdout: stdout, Stderr: stderr, CPUs: hashworker.CPUs()})
	if err != nil {
		return 0, err
	}
	if opts.DryRun {
		return inv.DryRun(c.Context)
	}

	cfg := runner.Config{Executor: new(exec.Executor), Observer: view, Worker: jobs.RunWorkerPrefix + term.WorkerName(term.Hostname())}
	defer cfg.Executor.Close()
	if cfg.State, err = parallelStateDir(); err != nil {
		return 0, err
	}
	cfg.Conditions = opts.Conditions(hashworker.CPUs())
	cfg.Drain = drainOnHangup(hangup, view)
	cfg.Executor.ExtraFiles = command.InheritedFiles()
	cfg.Executor.Prepare()
	cfg.DropsHistory = dropsHistory()
	if err := legacy.Import(c.Context, cfg.State, "", view.Notice); err != nil && c.Context.Err() == nil {
		view.Notice("warning: --resume cannot continue a run of an earlier release: " + err.Error())
	}
	cfg.Hosts = inv.Hosts(node.Version(), view.SetSuspended)
	cfg.Jobs = inv.LocalSlots()
	prepareRun(c.Context, &control, &cfg, view.SetSuspended)
	code, sum, err := inv.Run(c.Context, cfg)
	if c.Context.Err() != nil && len(sum.CutOff) > 0 { // the inputs whose programs were stopped
		slices.Sort(sum.CutOff)
		view.Notice(runner.CutOffText(sum.CutOff))
	}
	view.Notice(inv.SkippedNotice(sum))
	return code, err
}

// parallelInfo prints the output of an informational option such as --version.
func parallelInfo(c *cli.Context, ui *term.Terminal, opts *parallel.Options) (code int, err error) {
	switch opts.Info {
	case "help":
		err = cli.ShowCommandHelp(c.Lineage()[1], ParallelName)
	case "version":
		_, err = fmt.Fprint(ui.Stdout, parallel.VersionText(display.Version(node.Version(), client.Version)))
	case "minversion":
		_, err = fmt.Fprintln(ui.Stdout, parallel.GNUVersion)
		if opts.MinVersion > parallel.GNUVersion {
			code = parallel.ExitError
		}
	case "cpus":
		_, err = fmt.Fprintln(ui.Stdout, hashworker.CPUs())
	}
	return code, err
}

// parallelStateDir returns the state directory. If that cannot be created, it returns a temporary one, since GNU
// parallel works without a home directory.
func parallelStateDir() (string, error) {
	dir, err := makeStateDir()
	if err == nil {
		return dir, nil
	}
	dir, _ = private.TempDir()
	if dir == "" { // the first error is more specific
		return "", err
	}
	return dir, nil
}

// drainOnHangup returns a context that SIGHUP cancels. The signal then no longer cancels the command's context.
func drainOnHangup(hangup *term.Hangup, view *progress.Parallel) context.Context {
	ctx, drain := context.WithCancel(context.Background())
	hangup.Handle(func() {
		drain()
		view.Notice("SIGHUP: no further job starts, and the running jobs finish; SIGTERM stops them")
	})
	return ctx
}
