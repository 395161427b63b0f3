package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
)

// commandGroup is a part of the list of commands. The library's categories would be sorted by name,
// and repeated in each command's help.
type commandGroup struct {
	Title    string
	Commands []*cli.Command
}

const appHelpTemplate = `NAME:
   {{.Name}} - {{.Usage}}

DESCRIPTION:
   {{wrap .Description 3}}

COMMANDS:{{range .Metadata.groups}}
   {{.Title}}:{{range .Commands}}
     {{join .Names ", " | printf "%-15s"}}  {{.Usage}}{{end}}
{{end}}
GLOBAL OPTIONS:{{template "visibleFlagTemplate" .}}

CONVENTIONS:
   {{wrap .Metadata.conventions 3}}

VERSION:
   {{.Version}}
`

const introductionHelp = `One binary, which needs no Redis or Postgres. Two nodes replicate each other's jobs,
run your handlers in isolated processes, and launch EC2 instances for a backlog.

  workmanager node                                     # the manual is at /docs
  workmanager worker --handlers -- python3 worker.py   # your handlers
  workmanager run *.txt -- wc -w                       # resumes after a crash

To submit a hash job (iterated SHA-512) to that node, and to pull the results:

  curl -X PUT -d data=hello 'http://127.0.0.1:5000/enqueue?iterations=1000'
  curl -X POST 'http://127.0.0.1:5000/pullCompleted?top=10'`

const conventionsHelp = `Commands call the node at http://127.0.0.1:5000, unless you give --node and --token.

The subcommands of 'job' also work at the top level: 'workmanager wait ID' is
short for 'workmanager job wait ID'.

Flags can be set in the environment: --data-dir is WORKMANAGER_DATA_DIR. Flags may
follow arguments; '--' ends the flags.

Output is a table on a terminal, and IDs or JSON on a pipe; -o overrides this.

Exit codes: 0 success, 1 error, 2 usage error, 3 job failed, 4 not authorised,
5 no node reachable, 6 not found, 7 timeout, 8 verification mismatch,
130 interrupted.`

const exitCodesHelp = `Exit codes:

0    success
1    error
2    usage error: invalid flag, argument or value
3    a job failed, was cancelled or was purged
4    not authorised: the token is missing or lacks the permission
5    no node is reachable or able to accept the request; a retry may help
6    not found
7    --timeout expired; the jobs keep running
8    verification mismatch: the value differs from the recomputed value
130  interrupted

'status --check' uses the codes of monitoring systems instead: 0 ok, 1 warning,
2 critical, 3 unknown (for example, no node is reachable). 'doctor' exits with 1
if a check fails.

With -o json, errors are printed on stderr as {"error":{"code","message","hint"}}.
Warnings, as of unknown variables, are in that object's list "warnings",
also after a success. A command that runs until it is stopped warns at once.
`

const examplesHelp = `Start a node, run your handlers in four processes, and submit a job:

  workmanager node
  workmanager worker --handlers -j 4 -- python3 worker.py
  echo '{"to":"ann"}' | workmanager enqueue - --kind mail

Submit a job every night:

  workmanager schedule set nightly --cron '30 2 * * *' --zone Europe/Berlin --kind report

Run a command over files, and resume it after an interruption:

  workmanager run *.log --out '{}.gz' -- gzip -9

Run a command for each line of stdin, here and on a second host:

  seq 1000 | workmanager run --lines --ssh h1 -- ./simulate.py --seed {}

Watch your runs in a browser, or follow one job's stdout and stderr:

  workmanager dashboard
  workmanager job logs big.log -f --node @own

Find the failed jobs of your runs, and the slowest:

  workmanager job ls --state failed --node @own
  workmanager job ls --sort time --node @own

Submit a hash job, and verify its result:

  workmanager enqueue README.md -n 5000000 --wait --verify

Submit many jobs, save their IDs, and stream the results:

  workmanager enqueue *.raw -n 1000000 > ids
  workmanager job wait - < ids -o jsonl
  workmanager results --follow

Find out why a job is waiting:

  workmanager status --watch
  workmanager job explain ID
  workmanager fleet explain

Verify a value, on all cores if the job has checkpoints:

  workmanager verify ID FILE
  workmanager verify FILE -n 1000 --value HEX

Use jq and a timeout in a script:

  workmanager job get ID -o json | jq -r '.jobs[0].value'
  workmanager job wait ID --timeout 10m || echo "exit code $?"

Monitor and diagnose a node:

  workmanager status --check --max-oldest 10m --max-lag 5s
  workmanager doctor
`

// helpTopics are the help pages that do not belong to a command.
var helpTopics = []string{"exit-codes", "environment", "examples"}

func helpCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:      "help",
		Aliases:   []string{"h"},
		Usage:     "show help for a command or topic (exit-codes, environment, examples)",
		ArgsUsage: "[COMMAND... | exit-codes | environment | examples]",
		Flags:     []cli.Flag{term.ReportFlag()},
		Action:    ui.Action(showHelp),
		BashComplete: func(c *cli.Context) {
			for _, w := range slices.Concat(helpTopics, namesOf(c.App.Commands)) {
				fmt.Fprintln(c.App.Writer, w)
			}
		},
	}
}

func namesOf(commands []*cli.Command) []string {
	var names []string
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

func showHelp(c *cli.Context, ui *term.Terminal) error {
	var text string
	switch topic := strings.Join(c.Args().Slice(), " "); topic {
	case "exit-codes":
		text = exitCodesHelp
	case "environment":
		text = environmentHelp(c.App.Commands)
	case "examples":
		text = examplesHelp
	default:
		// Capture the command's help by running the command with --help.
		var b strings.Builder
		app := fullApp(&term.Terminal{Stdin: ui.Stdin, Stdout: &b, Stderr: ui.Stderr}, nil, nil)

		commands := app.Commands
		args := []string{"workmanager"}
		for i, name := range c.Args().Slice() {
			sub := find(commands, name)
			if i == 0 {
				var parent *cli.Command
				sub, parent = findTopLevel(commands, name)
				if parent != nil {
					args = append(args, parent.Name)
				}
			}

			if sub == nil {
				hint := "workmanager --help"
				suggestion := suggestName(topic, helpTopics)
				if suggestion == "" {
					suggestion = suggestCommand(c.Args().Slice()[i:], commands)
				}
				if suggestion != "" {
					hint = fmt.Sprintf("did you mean %s? See '%s'", strings.Join(append(args[1:], suggestion), " "), hint)
				}
				return &term.Failure{Exit: term.ExitUsage, Code: "usage", Hint: hint, Err: fmt.Errorf("unknown help topic %q", topic)}
			}

			commands, args = sub.Subcommands, append(args, name)
		}

		if err := app.RunContext(c.Context, append(args, "--help")); err != nil {
			return err
		}
		text = b.String()
	}

	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, map[string]string{"help": text})
	}
	_, err := fmt.Fprint(ui.Stdout, text)
	return err
}
