package cli

import (
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/run/hosts/link"
	"workmanager/node/run/own/private"
)

// program holds the state of one invocation.
type program struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	activeMeter    *screen.Meter // nil unless a meter is shown
	hangup         *hangup
	jobControl     jobControl
	private        *private.Node              // nil until a command uses it
	screen         atomic.Pointer[screen.Run] // nil unless a run is shown
}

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
	command.Supervise()        // if this process is the supervisor of a worker's programs
	link.Serve(node.Version()) // if it is the far end of a link
	p := &program{stdin: stdin, stdout: stdout, stderr: withoutSIGPIPE(stderr), hangup: newHangup()}
	ctx, done := p.hangup.watch(ctx)
	defer done()
	normalizeEnvironment()
	args = withLinkName(args)
	app := p.appFor(args)
	if unknown := unknownVariables(os.Environ(), app.Commands); len(unknown) > 0 && !wantsJSON(args) && !completing(args) {
		p.say("%s; see 'workmanager help environment'", describeUnknownVariables(unknown))
	}
	arranged, err := arrange(app, args)
	if err == nil {
		err = app.RunContext(ctx, arranged)
	}
	p.jobControl.close()
	if p.private != nil {
		p.private.Close()
	}
	return p.report(ctx, err, wantsJSON(args))
}

// appFor returns the app for a command line. Building all commands would add a tenth to a short run,
// so those that scripts call in a loop are built alone, unless variables must be checked against all flags.
func (p *program) appFor(args []string) *cli.App {
	if len(args) < 2 || len(unknownVariables(os.Environ(), nil)) > 0 {
		return p.app()
	}
	switch args[1] {
	case runName:
		return p.newApp(p.runCommand())
	case parallelName:
		return p.newApp(p.parallelCommand())
	case "version":
		return p.newApp(p.versionCommand())
	}
	return p.app()
}

// app returns the app with all commands.
func (p *program) app() *cli.App {
	return p.newApp(
		p.nodeCommand(),
		p.workerCommand(),
		p.initCommand(),
		p.tokenCommand(),
		p.runCommand(),
		p.runsCommand(),
		p.dashboardCommand(),
		p.parallelCommand(),
		p.enqueueCommand(),
		p.pullCommand(),
		p.resultsCommand(),
		p.jobCommand(),
		p.statusCommand(),
		p.queueCommand(),
		p.fleetCommand(),
		p.programCommand(),
		p.quarantineCommand(),
		p.verifyCommand(),
		p.backupCommand(),
		p.restoreCommand(),
		p.benchCommand(),
		p.demoCommand(),
		p.simulateCommand(),
		p.doctorCommand(),
		p.helpCommand(),
		p.versionCommand(),
		p.completionCommand(),
	)
}

func (p *program) newApp(commands ...*cli.Command) *cli.App {
	app := &cli.App{
		Name:     "workmanager",
		HelpName: "workmanager",
		Usage:    "run CPU-bound jobs so that they survive a crash",
		Description: "Run a command over files with 'workmanager run *.txt -- wc -w'.\n\n" +
			"'workmanager node' starts a shared queue and serves the manual at /docs. It also\n" +
			"computes hash jobs, the iterated SHA-512 of some data: submit one with\n" +
			"'workmanager enqueue FILE -n 1000000 --wait'.\n\n" +
			"The subcommands of 'job' also work at the top level: 'workmanager wait ID' is\n" +
			"short for 'workmanager job wait ID'.\n\n" +
			"Flags can be set in the environment: --data-dir is WORKMANAGER_DATA_DIR. Flags may\n" +
			"follow arguments; '--' ends the flags.\n\n" +
			"Output is a table on a terminal, and IDs or JSON on a pipe; -o overrides this.\n\n" +
			"Exit codes: 0 success, 1 error, 2 usage error, 3 job failed, 4 not authorised,\n" +
			"5 no node reachable, 6 not found, 7 timeout, 8 verification mismatch,\n" +
			"130 interrupted.",
		Version:              node.Version(),
		Commands:             commands,
		Flags:                []cli.Flag{cli.HelpFlag}, // urfave/cli omits this flag if there is a help command
		Reader:               p.stdin,
		Writer:               p.stdout,
		ErrWriter:            p.stderr,
		EnableBashCompletion: true,
		BashComplete:         completeCommands,
		Suggest:              true,
		ExitErrHandler:       func(*cli.Context, error) {}, // Main reports, and only main exits
		OnUsageError:         onUsageError,
	}
	app.Action = cli.ShowAppHelp
	configureCommands(app.Commands)
	return app
}

// configureCommands applies the shared settings to every command: usage errors, flag value types and
// environment variables. The "help" subcommand is removed, because it would shadow a file named help.
func configureCommands(commands []*cli.Command) {
	for _, c := range commands {
		c.HideHelpCommand = true
		if c.Name == "ls" {
			c.Aliases = append(c.Aliases, "list")
		}
		c.OnUsageError = onUsageError
		if isClientCommand(c) {
			c.Flags = append(c.Flags, credentialFlags()...)
		}
		for i := range c.Flags {
			c.Flags[i] = withStrictValue(c.Flags[i])
			if hasNoVariable(c.Flags[i]) {
				continue
			}
			// A variable meant for a node must not affect run or dashboard.
			if c.Name != runName && c.Name != dashboardName || slices.Contains([]string{"node", "token", "ca"}, c.Flags[i].Names()[0]) {
				setEnvVariable(c.Flags[i])
			}
		}
		if len(c.Subcommands) > 0 && c.Action == nil { // arrange has rejected unknown subcommands
			c.UsageText = "workmanager " + c.Name + " COMMAND [command options]"
			c.Action = func(*cli.Context) error {
				return usagef("%s needs a command: %s", c.Name, strings.Join(namesOf(c.Subcommands), ", "))
			}
		}
		configureCommands(c.Subcommands)
		if !c.SkipFlagParsing {
			c.Action = withUsageHint(c.Action)
		}
	}
}
