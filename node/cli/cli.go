package cli

import (
	"context"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/node/cli/internal/machine"
	"workmanager/node/cli/internal/run"
	"workmanager/node/cli/internal/service"
	"workmanager/node/cli/internal/term"
	"workmanager/node/cli/internal/tools"
	"workmanager/node/internal/display"
	"workmanager/node/runner/hosts/link"
	"workmanager/web/client"
)

// Main runs the command in args, where args[0] is the program's name, and returns the exit code:
//
//	0    done
//	1    failed
//	2    usage: a flag, an argument or a value is wrong
//	3    the job failed
//	4    not authorised
//	5    no node is reachable or able to accept the request; a retry may help
//	6    not found
//	7    the --timeout passed
//	8    verification mismatch
//	130  interrupted
//
// Main returns when the command finishes, ctx is done or SIGHUP arrives. No goroutine outlives it.
func Main(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	command.Supervise()        // does not return if this process is the supervisor of a worker's programs
	link.Serve(node.Version()) // does not return if this process serves a run on a remote host

	ui := &term.Terminal{Stdin: stdin, Stdout: stdout, Stderr: term.WithoutSIGPIPE(stderr)}
	stdoutError := ui.CheckStdout()
	privateNode := run.NewPrivateNode(ui)
	hangup := term.NewHangup()
	ctx, done := hangup.Watch(ctx)
	defer done()

	normalizeEnvironment()
	args = run.WithLinkName(args)
	app := appFor(ui, privateNode, hangup, args)
	logFormat := term.RawFlag(args, "log-format")
	if hasLog(app, args) && ui.IsJSONLog(logFormat) {
		ui.Log = slog.New(slog.NewJSONHandler(ui.Stderr, nil))
	}
	ui.HoldsWarnings = term.WantsJSON(args)
	if problem := checkEnvironment(app.Commands); problem != "" && !isCompletionRequest(args) {
		ui.Warn(problem + "; see 'workmanager help environment'")
	}

	reordered, err := reorderArgs(app, args)
	if err == nil && !isCompletionRequest(args) {
		err = checkGuardFlags(app, reordered)
	}
	if err == nil {
		err = app.RunContext(ctx, reordered)
	}
	if err == nil {
		err = stdoutError()
	}
	privateNode.Close()

	if err != nil && logFormat != "json" && term.Classify(ctx, err).Exit == term.ExitUsage {
		ui.Log = nil // an invalid command line is not reported as a log entry
	}
	return ui.Report(ctx, err, term.WantsJSON(args))
}

// hasLog reports whether args name a command that has --log-format.
func hasLog(app *cli.App, args []string) bool {
	for _, arg := range args[1:] {
		if c, _ := findTopLevel(app.Commands, arg); c != nil {
			return lookup(c.Flags, "log-format") != unknownFlag
		}
	}
	return false
}

// isEndless reports whether a command runs until it is stopped.
func isEndless(c *cli.Context) bool {
	isServer := c.Command.Name == run.DashboardName || lookup(c.Command.Flags, "log-format") != unknownFlag
	return isServer || c.Bool("follow") || c.IsSet("watch")
}

// appFor returns the app for a command line. Building all commands would slow a short run by 10%, so for a command
// that scripts call in a loop, the app has only that command. The exception is when WORKMANAGER_ variables are set
// that must be checked against the flags of all commands.
func appFor(ui *term.Terminal, privateNode *run.PrivateNode, hangup *term.Hangup, args []string) *cli.App {
	if len(args) < 2 || len(unknownVariables(os.Environ(), nil)) > 0 {
		return fullApp(ui, privateNode, hangup)
	}
	switch args[1] {
	case run.Name:
		return newApp(ui, run.Command(ui))
	case run.ParallelName:
		return newApp(ui, run.ParallelCommand(ui, hangup))
	case "version":
		return newApp(ui, versionCommand(ui))
	}
	return fullApp(ui, privateNode, hangup)
}

// fullApp returns the app with all commands. privateNode and hangup may be nil if it is used only for help.
func fullApp(ui *term.Terminal, privateNode *run.PrivateNode, hangup *term.Hangup) *cli.App {
	groups := []commandGroup{
		{"For applications", []*cli.Command{
			machine.NodeCommand(ui, hangup),
			machine.WorkerCommand(ui, privateNode),
			service.EnqueueCommand(ui, privateNode),
			service.JobCommand(ui, privateNode),
			service.ResultsCommand(ui, privateNode),
			service.QueueCommand(ui, privateNode),
			service.ScheduleCommand(ui, privateNode),
			service.ProgramCommand(ui, privateNode),
		}},
		{"For batches in the shell, without a node", []*cli.Command{
			run.Command(ui),
			run.ParallelCommand(ui, hangup),
			run.RunsCommand(ui, privateNode),
			run.DashboardCommand(ui, privateNode),
		}},
		{"For operators", []*cli.Command{
			service.StatusCommand(ui, privateNode),
			tools.DoctorCommand(ui, tools.DoctorDeps{PrivateClient: privateNode.Client, CheckEnvironment: checkEnvironment}),
			machine.InitCommand(ui),
			machine.TokenCommand(ui),
			service.FleetCommand(ui, privateNode),
			service.QuarantineCommand(ui, privateNode),
			machine.BackupCommand(ui),
			machine.RestoreCommand(ui),
		}},
		{"For hash jobs, the built-in iterated SHA-512", []*cli.Command{
			service.PullCommand(ui, privateNode),
			service.VerifyCommand(ui, privateNode),
		}},
		{"For trying it out", []*cli.Command{
			tools.DemoCommand(ui),
			tools.BenchCommand(ui),
			tools.SimulateCommand(ui),
		}},
		{"For everyone", []*cli.Command{
			helpCommand(ui),
			versionCommand(ui),
			completionCommand(ui),
		}},
	}

	var commands []*cli.Command
	for _, g := range groups {
		commands = append(commands, g.Commands...)
	}

	app := newApp(ui, commands...)
	app.CustomAppHelpTemplate = appHelpTemplate
	app.Metadata = map[string]any{"groups": groups, "conventions": conventionsHelp}
	return app
}

func newApp(ui *term.Terminal, commands ...*cli.Command) *cli.App {
	app := &cli.App{
		Name:                 "workmanager",
		HelpName:             "workmanager",
		Usage:                "a replicated job queue that launches its own EC2 workers",
		Description:          introductionHelp,
		Version:              display.Version(node.Version(), client.Version),
		Commands:             commands,
		Flags:                []cli.Flag{cli.HelpFlag}, // urfave/cli omits this flag if there is a help command
		Reader:               ui.Stdin,
		Writer:               ui.Stdout,
		ErrWriter:            ui.Stderr,
		EnableBashCompletion: true,
		BashComplete:         completeCommands,
		Suggest:              true,
		ExitErrHandler:       func(*cli.Context, error) {}, // Main reports the error, and only func main exits
		OnUsageError:         onUsageError,
	}

	app.Action = cli.ShowAppHelp
	configureCommands(ui, app.Commands)
	return app
}

// isRunCommand reports whether c is "workmanager run". The name alone does not tell, since "schedule run" has it too.
func isRunCommand(c *cli.Command) bool {
	hasInputFlag := func(f cli.Flag) bool { return f.Names()[0] == "lines" }
	return c != nil && c.Name == run.Name && slices.ContainsFunc(c.Flags, hasInputFlag)
}

// configureCommands applies the shared settings to every command: usage errors, warnings, flag value types and
// environment variables. The "help" subcommand is removed, because it would shadow a file named help.
func configureCommands(ui *term.Terminal, commands []*cli.Command) {
	for _, c := range commands {
		c.HideHelpCommand = true
		if c.Name == "ls" {
			c.Aliases = append(c.Aliases, "list")
		}
		c.OnUsageError = onUsageError
		c.Before = func(c *cli.Context) error {
			if isEndless(c) {
				ui.ReleaseWarnings()
			}
			return nil
		}

		if term.IsClientCommand(c) {
			c.Flags = append(c.Flags, term.CredentialFlags()...)
		}
		for i := range c.Flags {
			c.Flags[i] = term.WithStrictValue(c.Flags[i])
			if hasNoVariable(c.Flags[i]) {
				continue
			}
			// A variable meant for a node must not affect run or dashboard.
			readsAllVariables := !isRunCommand(c) && c.Name != run.DashboardName
			if readsAllVariables || slices.Contains([]string{"node", "token", "ca"}, c.Flags[i].Names()[0]) {
				term.SetEnvVariable(c.Flags[i])
			}
		}

		if len(c.Subcommands) > 0 && c.Action == nil { // reorderArgs has rejected unknown subcommands
			c.UsageText = "workmanager " + c.Name + " COMMAND [command options]"
			c.Action = func(*cli.Context) error {
				return term.Usagef("%s needs a command: %s", c.Name, strings.Join(namesOf(c.Subcommands), ", "))
			}
		}
		configureCommands(ui, c.Subcommands)
		if !c.SkipFlagParsing {
			c.Action = withUsageHint(c.Action)
		}
	}
}
