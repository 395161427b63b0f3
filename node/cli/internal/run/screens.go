package run

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/run/progress"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/web/client"
)

// runScreen starts the progress screen of a run and makes it the observer of cfg.
func runScreen(c *cli.Context, ui *term.Terminal, cl *client.Client, cfg *runner.Config) *progress.Run {
	opts := progress.RunConfig{Config: ui.ScreenConfig(c), Client: cl, JSON: term.Format(c) != term.FormatTable, Quiet: c.Bool("quiet")}
	if c.Bool("dry-run") || c.Bool("explain") {
		opts.NoBar, opts.Interval = true, 0
	} else if slices.Contains(cfg.Lists, input.Stdin) && screen.IsTerminal(ui.Stdin) {
		opts.NoBar = true // a bar would overwrite what the user types
	}
	if nodes := c.StringSlice("node"); cfg.Node == "" {
		opts.NodeFlag = " --node " + term.PrivateAddress
	} else if u, err := url.Parse(nodes[0]); err == nil && u.User == nil && slices.Contains([]string{"http", "https"}, u.Scheme) {
		opts.Dashboard, opts.NodeFlag = strings.TrimRight(nodes[0], "/")+"/", term.NodeArg(c)
	}
	return progress.StartRun(opts, cfg)
}

// endRun stops the screen, prints the summary, and returns the command's error. sum and err
// are the results of runner.Run. A failure with IsPrinted only sets the exit code.
func endRun(c *cli.Context, ui *term.Terminal, view *progress.Run, sum runner.Summary, err error) error {
	printErr := view.Stop()
	view.PrintCutOff(sum)

	isText, isCancelled := term.Format(c) == term.FormatTable, errors.Is(err, runner.ErrCancelled)
	switch {
	case err != nil && c.Context.Err() != nil:
		if isText {
			view.PrintInterrupted(sum)
		}
		return &term.Failure{Exit: term.ExitInterrupted, Code: "interrupted", IsPrinted: isText, Err: fmt.Errorf("interrupted with %s done; the same command resumes", jobs.Plural(sum.Done, "job"))}
	case isCancelled && isText:
	case err != nil && !isCancelled:
		return err
	case printErr != nil:
		return printErr
	case isText:
		view.PrintSummary(c.Context, sum)
	default:
		report := view.Report(sum)
		report.Warnings = append(report.Warnings, ui.TakeWarnings()...)
		if err := term.PrintJSON(ui.Stderr, term.Format(c), report); err != nil {
			return err
		}
	}

	switch {
	case isCancelled:
		return &term.Failure{Exit: term.ExitJobFailed, Code: "cancelled", Err: fmt.Errorf("%w, with %s done", err, jobs.Plural(sum.Done, "job")), Hint: "the same command resumes it"}
	case sum.Failed > 0:
		return &term.Failure{Exit: term.ExitJobFailed, Code: "failed", IsPrinted: isText, Err: fmt.Errorf("%s of %s failed", jobs.Commas(int64(sum.Failed)), jobs.Plural(sum.Done+sum.Failed, "job")), Hint: "run the same command again to retry the failed jobs"}
	}
	return nil
}
