package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/node/cli/internal/run/progress"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
	"workmanager/node/runner/own/legacy"
	"workmanager/node/runner/own/private"
	"workmanager/node/runner/shared"
	"workmanager/node/runner/template"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// unreachableRetryRounds is the number of retry rounds for an unreachable node: about ten minutes, as for a worker.
	unreachableRetryRounds = 125
	// runDiskThreads is the number of threads that may wait for the disk without delaying a program.
	runDiskThreads = 4
)

// Name is the name of the command "run", whose own arguments end at the first "--".
const Name = "run"

func Command(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name: Name, Usage: "run a command over files or lines on all cores, and resume after a crash", ArgsUsage: "[FILE...] -- COMMAND [ARG...]",
		Description: "Runs the command once for each file or line, which is its stdin, and prints the outputs in\n" +
			"the order of the inputs. With a placeholder in the command, the program gets the name\n" +
			"instead: {} the input, {.} without its extension, {/} without its directory, {//} its\n" +
			"directory, {/.} without both, {#} its number. $" + runner.SlotVariable + " is its slot, from 1.\n\n" +
			"  workmanager run *.log --out '{}.gz' -- gzip -9\n" +
			"  workmanager run *.wav -- ffmpeg -y -i {} {.}.mp3\n" +
			"  seq 1000 | workmanager run --lines -- ./simulate.py --seed {}\n" +
			"  find . -name '*.log' -print0 | workmanager run -0 --files-from - -- sh -c 'grep ERROR | sort'\n\n" +
			"No shell is started unless the command names one. Inputs are quoted in its script.\n" +
			"Each job's stderr, and the stdout of a failed job, are printed on stderr.\n\n" +
			"Without --node the jobs are recorded in a journal in ~/.local/state/workmanager. After\n" +
			"Ctrl-C, a crash or a failed job, the same command in the same directory resumes: it runs\n" +
			"only the jobs that are unfinished or whose input has changed. --fresh starts over, and so\n" +
			"does a command whose jobs have all succeeded. 'workmanager runs' lists unfinished runs. A\n" +
			"resume that would reuse outdated results is refused, unless --resume is given.\n\n" +
			"With --ssh, --via or --slurm, other machines run jobs too; they need only sh. Inputs, the\n" +
			"files that the command names and those of --with are copied there, and stdout and the files\n" +
			"of --return come back. See the manual page hosts.md.\n\n" +
			"  workmanager run --ssh h1,h2 *.wav --return '{.}.mp3' -- ffmpeg -i {} {.}.mp3\n" +
			"  workmanager run --slurm 8 --slurm-args '-c 32 -t 2:00:00' in/* -- ./sim\n\n" +
			"With --node and a token, the node's workers ('workmanager worker --programs') run jobs\n" +
			"too. The program, the files that the command names and those of --with are uploaded, and\n" +
			"only stdout comes back. Everyone who may see the jobs sees the arguments; pass a secret\n" +
			"with --env, which only workers get.\n\n" +
			"Exit code 3: a job has failed or was cancelled.",
		Flags: runFlags(), CustomHelpTemplate: runHelpTemplate,
		Action: ui.Action(runAction),
	}
}

func runAction(c *cli.Context, ui *term.Terminal) error {
	var control jobControl
	defer control.close()
	var view *progress.Run // set before any host is contacted
	cfg, err := runConfig(c, ui, func(mayPrompt bool) { view.SetSuspended(mayPrompt) })
	if err != nil {
		return err
	}
	report, err := newRunReport(c, &cfg)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		view = runScreen(c, ui, nil, &cfg)
		defer view.Stop() //nolint:errcheck // a dry run prints no names
		return runner.DryRun(c.Context, cfg, ui.Stdout)
	}
	if cfg.State, err = makeStateDir(); err != nil {
		return err
	}
	cfg.Executor = new(exec.Executor)
	defer cfg.Executor.Close()
	if !cfg.Elsewhere {
		cfg.Executor.Prepare()
	}
	cfg.DropsHistory = dropsHistory()
	if err := legacy.Import(c.Context, cfg.State, cfg.Key, func(text string) { printNotice(c, ui, text) }); err != nil {
		return err
	}
	if c.Bool("explain") {
		view = runScreen(c, ui, nil, &cfg)
		defer view.Stop() //nolint:errcheck // no names are printed
		return runner.Explain(c.Context, cfg, ui.Stdout)
	}

	ui.UncheckStdout() // the runner is faster if it sees a regular file

	var cl *client.Client // nil in a local run
	if cfg.Node != "" {
		cl = term.NewClient(c, term.Nodes(c))
		defer cl.Close()
		if err := cl.Check(); err != nil {
			return err
		}
		cfg.Client = shared.NewNode(cl)
		if err := configureNode(c, cl, &cfg); err != nil {
			return err
		}
		defer cl.FindPeer(c.Context)()
	}

	if report != nil {
		if err := report.attach(c.Context, cl); err != nil {
			return err
		}
	}
	if c.IsSet("joblog") {
		if cfg.JobLog, err = joblog.Open(c.String("joblog"), true, ui.Stdout); err != nil {
			return err
		}
		defer cfg.JobLog.Close()
	}
	view = runScreen(c, ui, cl, &cfg)
	prepareRun(c.Context, &control, &cfg, view.SetSuspended)
	sum, err := runner.Run(c.Context, cfg)
	if sum.IsHalted {
		view.Notice("--halt " + c.String("halt") + " ended the run; the remaining jobs did not run")
	}
	stopErr := err
	if err != nil && c.Context.Err() != nil {
		stopErr = errors.New("interrupted; the same command resumes the run")
	}
	err = endRun(c, ui, view, sum, err)
	if f, ok := errors.AsType[*term.Failure](err); ok && f.Exit == term.ExitJobFailed && sum.IsHalted && cfg.Halt.On == runner.OnSuccess {
		err = nil // --halt stopped the run on success, so failed jobs are not an error
	}
	if reportErr := report.write(view, sum, stopErr); err == nil {
		return reportErr
	} else if reportErr != nil { // the run's own exit code takes precedence
		ui.Say("%s", display.Printable(reportErr.Error()))
	}
	return err
}

// configureNode fetches the node's limits, and decides whether this machine, workers or both execute the jobs.
func configureNode(c *cli.Context, cl *client.Client, cfg *runner.Config) error {
	// A node without tokens has no workers that run programs.
	needsThisMachine := cfg.ControlsStarts() || cfg.Hosts != nil || len(cfg.Return) > 0 || len(cfg.GPUs) > 0
	mayUseWorkers := cl.Token != "" && !needsThisMachine
	cfg.Shared = cfg.Elsewhere || mayUseWorkers

	status, err := cl.Status(c.Context)
	// AwayRounds is not raised until the end of this function, so a wrong address fails at once.
	if err != nil {
		return err
	}
	cfg.NodeLimit, cfg.NodeAliases = status.MaxInputBytes, nodeAliases(cfg.Node, status.Peer.API)

	if cfg.Shared && !cfg.Elsewhere {
		if cfg.Elsewhere, err = isRegisteredProgram(c, cl, cfg); err != nil { // stored by "program add"
			return err
		}
	}

	cl.AwayRounds = unreachableRetryRounds
	return nil
}

// printNotice prints a notice of run before its screen has started.
func printNotice(c *cli.Context, ui *term.Terminal, text string) {
	if term.Format(c) == term.FormatTable && !c.Bool("quiet") {
		ui.Say("%s", display.Printable(text))
	}
}

func makeStateDir() (string, error) {
	dir, err := private.StateDir()
	if err != nil {
		return "", err
	}
	if err := cmp.Or(os.MkdirAll(dir, 0o700), unix.Access(dir, unix.W_OK)); err != nil {
		return "", fmt.Errorf("create the state directory %s: %w", dir, err)
	}
	return dir, nil
}

// HistoryVariable is the environment variable that, set to 0, disables the history of finished runs.
const HistoryVariable = "WORKMANAGER_HISTORY"

// SlotVariable is the environment variable that gives a job's program its slot number.
const SlotVariable = runner.SlotVariable

func dropsHistory() bool {
	keeps, err := strconv.ParseBool(os.Getenv(HistoryVariable))
	return err == nil && !keeps
}

// prepareRun tunes the runtime for many short programs, and passes Ctrl-Z on to them.
func prepareRun(ctx context.Context, control *jobControl, cfg *runner.Config, setSuspended func(bool)) {
	executor := cfg.Executor
	group, _ := cfg.Hosts.(*hosts.Group) // nil without hosts

	// Add threads only if the run waits for the disk or the network. Otherwise they only add overhead.
	if cfg.Out != "" || cfg.Hosts != nil {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + runDiskThreads)
	}

	control.start(ctx, func() (resume func(context.Context)) {
		executor.Suspend()
		group.SetSuspended(true)
		setSuspended(true)

		return func(context.Context) {
			setSuspended(false)
			group.SetSuspended(false)
			executor.Resume()
		}
	})
}

// nodeAliases returns the values of --node that name the same pair as nodes does: each URL alone, and all of them
// together. peer is the address of the second node, or "".
func nodeAliases(nodes, peer string) []string {
	urls := strings.Fields(nodes)
	if scheme, _, ok := strings.Cut(nodes, "://"); len(urls) == 1 && peer != "" {
		if ok {
			peer = scheme + "://" + peer
		}
		urls = append(urls, peer)
	}
	slices.Sort(urls)
	return append(urls, strings.Join(urls, " "), strings.Join(urls, ","))
}

// runConfig validates the flags and arguments of run. onPrompt is called before and after ssh may prompt.
func runConfig(c *cli.Context, ui *term.Terminal, onPrompt func(mayPrompt bool)) (runner.Config, error) {
	files, command := splitRun(c.Args().Slice())
	cfg := runner.Config{
		Command: command, Placeholder: c.String("placeholder"), Kind: c.String("kind"), Label: c.String("label"), Key: c.String("key"), Fresh: c.Bool("fresh"),
		Resume: c.Bool("resume"), Update: c.Bool("update"), Needs: c.Generic("needs").(*term.FileNames).List,
		Out: c.String("out"), Stdout: ui.Stdout, MaxOutput: c.Generic("max-output").(*term.Size).Bytes,
		Retries: c.Int("retries"), Timeout: c.Duration("job-timeout"), WaitChildren: c.Bool("wait-children"), Priority: c.Int("priority"),
		Worker: jobs.RunWorkerPrefix + term.WorkerName(term.Hostname()), Cores: c.Int("cores"), Memory: c.Generic("memory").(*term.Size).Bytes,
		With: c.Generic("with").(*term.FileNames).List, Env: c.StringSlice("env"), Detach: c.Bool("detach"),
		Tag: c.Bool("tag"), LineBuffer: c.Bool("line-buffer"), Delay: c.Duration("delay"),
	}
	if nodes := c.StringSlice("node"); c.IsSet("node") && strings.Join(nodes, "") != "" && !term.IsPrivateNodeSelected(c) {
		cfg.Node = strings.Join(slices.Sorted(slices.Values(nodes)), " ")
	}

	// Without a command, --kind names a program that the workers already have.
	namesOnlyKind := cfg.Node != "" && len(command) == 0
	wantsWorkers := c.Bool("elsewhere") || cfg.Detach || namesOnlyKind
	cfg.Elsewhere = wantsWorkers && !hasHosts(c)
	cfg.LiftOutLimit = !c.IsSet("max-output")
	if c.IsSet("cores") {
		cfg.Threads = cfg.Cores
	}

	var err error
	if cfg.Halt, err = runner.ParseHalt(cmp.Or(c.String("halt"), "never")); err != nil {
		return cfg, term.Usagef("%v", err)
	}
	if cfg.Conditions, err = startConditions(c); err != nil {
		return cfg, err
	}

	workersHaveCommand := cfg.Elsewhere && cfg.Kind != ""
	decidesReruns := cfg.Fresh || cfg.Update || cfg.Key != ""
	storesOutputs := cfg.Out == "" || cfg.Node != "" || cfg.Key != ""
	switch {
	case cfg.Elsewhere && cfg.ControlsStarts():
		err = term.Usagef("--halt, --delay, --load and --memfree apply to jobs on this machine: leave out --elsewhere and --detach")
	case len(command) == 0 && !workersHaveCommand:
		err = term.Usagef("run needs a command after --: workmanager run *.txt -- wc -w")
	case cfg.Node == "" && !hasHosts(c) && cfg.Elsewhere:
		err = term.Usagef("--elsewhere and --detach need other machines: add --node, or for --elsewhere also --ssh or --slurm")
	case c.Bool("explain") && cfg.Node != "":
		err = term.Usagef("--explain reads the record of a local run: leave out --node")
	case cfg.Retries < 0 || cfg.Retries > jobs.MaxRetries:
		err = term.Usagef("--retries must be from 0 to %d: %d given", jobs.MaxRetries, cfg.Retries)
	case cfg.MaxOutput < 1, cfg.MaxOutput > exec.MaxOutput && storesOutputs:
		err = term.Usagef("--max-output must be from 1 byte to %s: %s given", &term.Size{Bytes: exec.MaxOutput}, &term.Size{Bytes: cfg.MaxOutput})
	case cfg.Priority < 0 || cfg.Priority > jobs.MaxPriority:
		err = term.Usagef("--priority must be from 0 to %d: %d given", jobs.MaxPriority, cfg.Priority)
	case c.IsSet("out") && cfg.Out == "":
		err = term.Usagef("--out is empty: without it, the outputs go to standard output")
	case c.IsSet("key") && cfg.Key == "":
		err = term.Usagef("--key is empty: without it, a finished run starts over each time")
	case c.IsSet("placeholder") && cfg.Placeholder == "":
		err = term.Usagef("-I is empty: give the text that stands for the input, as in -I @")
	case cfg.Fresh && cfg.Key != "":
		err = term.Usagef("--fresh conflicts with --key, under which no job runs twice: use another --key")
	case cfg.Resume && decidesReruns:
		err = term.Usagef("--resume conflicts with --fresh, --update and --key, which decide for themselves what runs again")
	}

	switch {
	case err != nil:
	case c.Bool("csv") || c.IsSet("colsep"):
		err = readTable(c, ui, files, &cfg)
	case c.Bool("header"):
		err = term.Usagef("--header applies to columns: add --csv or --colsep")
	default:
		cfg.Inputs, cfg.Lists, err = runInputs(c, ui, files)
	}

	if err == nil {
		cfg.Jobs, err = localSlots(c)
	}
	if err == nil {
		err = assignGPUs(c, ui, &cfg)
	}
	if err == nil {
		err = configureHosts(c, &cfg, onPrompt)
	}
	return cfg, err
}

// runInputs returns the inputs of a run, and the files from which they are read.
func runInputs(c *cli.Context, ui *term.Terminal, args []string) (_ input.Source, lists []string, _ error) {
	list := &input.List{Paths: args, Stdin: ui.Stdin, NUL: c.Bool("null"), Files: c.IsSet("files-from")}
	switch {
	case list.Files && c.Bool("lines"), list.Files && len(args) > 0:
		return nil, nil, term.Usagef("--files-from has the names of all input files: leave out --lines and the files before the --")
	case list.Files && c.String("files-from") == "":
		return nil, nil, term.Usagef("--files-from is empty: name a file, or - for stdin")
	case list.Files:
		list.Paths = []string{c.String("files-from")}
	case list.NUL && !c.Bool("lines") && len(args) > 0:
		return nil, nil, term.Usagef("-0 applies to lists: add --lines, or name the list with --files-from")
	case len(args) > 0 && !c.Bool("lines"):
		return input.Files(args), nil, nil
	case !c.Bool("lines") && !list.NUL:
		return nil, nil, term.Usagef("run needs files before the --, --files-from, or --lines to read lines from stdin")
	case len(args) == 0:
		list.Paths = []string{input.Stdin}
	}

	return list, list.Paths, nil
}

// readTable sets the inputs and the columns of a run with --csv or --colsep.
func readTable(c *cli.Context, ui *term.Terminal, paths []string, cfg *runner.Config) (err error) {
	// GNU parallel's form is "--header :". Drop that ":" from the paths, unless a file has this name.
	if _, statErr := os.Lstat(":"); c.Bool("header") && statErr != nil {
		paths = slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return path == ":" })
	}
	if len(paths) == 0 {
		paths = []string{input.Stdin}
	}

	table := &input.Table{Paths: paths, Stdin: ui.Stdin, NUL: c.Bool("null") && !c.Bool("csv")}
	separator := strings.ReplaceAll(c.String("colsep"), `\t`, "\t")
	isCharacter := utf8.RuneCountInString(separator) == 1
	switch {
	case c.IsSet("files-from"):
		return term.Usagef("--files-from has file names, not columns: leave out --csv and --colsep")
	case c.IsSet("colsep") && separator == "", c.IsSet("colsep") && c.Bool("csv") && !isCharacter:
		return term.Usagef("invalid --colsep %q: give one character, or without --csv a regular expression", separator)
	case c.Bool("csv") && isCharacter:
		table.Comma, _ = utf8.DecodeRuneInString(separator)
	case isCharacter:
		table.Separator = regexp.MustCompile(regexp.QuoteMeta(separator))
	case !c.Bool("csv"):
		if table.Separator, err = regexp.Compile(separator); err != nil {
			return term.Usagef("invalid --colsep %q: %v", separator, err)
		}
	}

	// Config.Return is not set yet.
	words := slices.Concat(cfg.Templates(), c.Generic("return").(*term.FileNames).List)
	cfg.Columns, err = template.ReadColumns(c.Context, table, c.Bool("header"), words)
	cfg.Inputs, cfg.Lists = table, paths
	return err
}

// splitRun splits the arguments into the input files and the command.
func splitRun(args []string) (files, command []string) {
	if at := slices.Index(args, "--"); at >= 0 {
		return args[:at], args[at+1:]
	}
	return args, nil
}

// isRegisteredProgram reports whether a run's command names a program stored at the nodes by "program
// add". Such jobs run only on workers, even if a local program has the same name.
func isRegisteredProgram(c *cli.Context, cl *client.Client, cfg *runner.Config) (bool, error) {
	kind := cfg.Kind
	if len(cfg.Command) > 0 {
		kind = cmp.Or(kind, cfg.Command[0])
		if kind != cfg.Command[0] {
			return false, nil
		}
	}
	all, err := cl.Programs(c.Context)
	name, _, _ := strings.Cut(kind, "@")
	return slices.ContainsFunc(all.Programs, func(p api.Program) bool { return p.Name == name && len(p.Serves) == 0 }), err
}
