package cli

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/run"
	"workmanager/node/run/input"
)

func (p *program) screenConfig(c *cli.Context) screen.Config {
	return screen.Config{Stdout: p.stdout, Stderr: p.stderr, NoBar: c.Bool("no-progress"), Interval: c.Duration("progress")}
}

// meter starts showing the progress of count items. Call stopMeter before starting another.
func (p *program) meter(c *cli.Context, noun string, count int) (m *screen.Meter, stopMeter func()) {
	m = screen.StartMeter(p.screenConfig(c), noun, count)
	stdout := p.stdout
	p.activeMeter, p.stdout = m, m.Stdout()
	return m, func() {
		m.Stop()
		p.activeMeter, p.stdout = nil, stdout
	}
}

// runScreen starts the progress screen of a run and makes it the observer of cfg.
func (p *program) runScreen(c *cli.Context, cfg *run.Config) *screen.Run {
	opts := screen.RunConfig{Config: p.screenConfig(c), JSON: format(c) != formatTable, Quiet: c.Bool("quiet")}
	if c.Bool("dry-run") || c.Bool("explain") {
		opts.NoBar, opts.Interval = true, 0
	} else if slices.Contains(cfg.Lists, input.Stdin) && screen.IsTerminal(p.stdin) {
		opts.NoBar = true // a bar would overwrite the typing
	}
	if nodes := c.StringSlice("node"); cfg.Node == "" { // "run" starts a private node for this user
		opts.NodeFlag = " --node " + privateAddress
	} else if u, err := url.Parse(nodes[0]); err == nil && u.User == nil && (u.Scheme == "http" || u.Scheme == "https") {
		opts.Dashboard, opts.NodeFlag = strings.TrimRight(nodes[0], "/")+"/", nodeArg(c)
	}
	return screen.StartRun(opts, cfg)
}

// endRun stops the screen, prints the summary, and returns the command's error. sum and err
// are the results of run.Run. A failure with said set is already printed, and only sets the exit code.
func (p *program) endRun(c *cli.Context, view *screen.Run, sum run.Summary, err error) error {
	printErr := view.Stop()
	view.PrintCutOff(sum)
	isText, isCancelled := format(c) == formatTable, errors.Is(err, run.ErrCancelled)
	switch {
	case err != nil && c.Context.Err() != nil:
		if isText {
			view.PrintInterrupted(sum)
		}
		return &failure{exit: exitInterrupted, code: "interrupted", said: isText, err: fmt.Errorf("interrupted with %s done; the same command resumes", jobs.Plural(sum.Done, "job"))}
	case isCancelled && isText:
	case err != nil && !isCancelled:
		return err
	case printErr != nil:
		return printErr
	case isText:
		view.PrintSummary(c.Context, sum)
	default:
		if err := (&program{stdout: p.stderr}).printJSON(format(c), view.Report(sum)); err != nil {
			return err
		}
	}
	switch {
	case isCancelled:
		return &failure{exit: exitJobFailed, code: "cancelled", err: fmt.Errorf("%w, with %s done", err, jobs.Plural(sum.Done, "job")), hint: "the same command resumes it"}
	case sum.Failed > 0:
		return &failure{exit: exitJobFailed, code: "failed", said: isText, err: fmt.Errorf("%s of %s failed", jobs.Commas(int64(sum.Failed)), jobs.Plural(sum.Done+sum.Failed, "job")), hint: "run the same command again to retry the failed jobs"}
	}
	return nil
}
