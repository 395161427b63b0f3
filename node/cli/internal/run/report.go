package run

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/run/progress"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/node/runner/own/index"
	"workmanager/node/runner/template"
	"workmanager/web"
	"workmanager/web/api"
	"workmanager/web/client"
	"workmanager/web/pages"
)

// timelineTimeout bounds the wait for the timeline of a report. The node reads 100,000 jobs in a few seconds.
const timelineTimeout = time.Minute

// runReport collects and writes the page of "run --report".
type runReport struct {
	file   *reportFile
	cfg    *runner.Config
	client *client.Client // nil in a local run
	began  time.Time

	isFetched bool // fetchTimeline was called, and has set timeline and fetchErr
	timeline  api.Timeline
	fetchErr  error
}

// newRunReport checks --report. The result is nil without the flag.
func newRunReport(c *cli.Context, cfg *runner.Config) (*runReport, error) {
	switch {
	case !c.IsSet("report"):
		return nil, nil
	case cfg.Detach:
		return nil, term.Usagef("--report conflicts with --detach, which exits before the jobs run: add --report to the command that collects the outputs")
	}
	files, _ := splitRun(c.Args().Slice())
	file, err := newReportFile(c.String("report"), slices.Concat(files, cfg.Lists, []string{c.String("joblog")}), cfg.With)
	if err != nil {
		return nil, term.Usagef("invalid --report %s: %v", template.Quote(c.String("report")), err)
	}
	return &runReport{file: file, cfg: cfg, began: time.Now()}, nil
}

// attach makes the run fetch its timeline when it ends. If the run uses a node, attach first checks that the caller
// may read timelines there.
func (r *runReport) attach(ctx context.Context, cl *client.Client) error {
	r.client = cl
	if r.client != nil {
		if _, err := r.client.Timeline(ctx, api.TimelineQuery{Run: "~"}); err != nil {
			return err
		}
	}
	r.cfg.BeforeCleanup = func(sum runner.Summary) {
		notice := time.AfterFunc(time.Second, func() { r.cfg.Observer.Notice("reading the timeline for --report") })
		defer notice.Stop()
		r.timeline, r.fetchErr = r.fetchTimeline(ctx, sum.Run)
		r.isFetched = true
	}
	return nil
}

// fetchTimeline reads the timeline of a local run from its journal, and of any other run from its node. tag is the
// run's unique name.
func (r *runReport) fetchTimeline(ctx context.Context, tag string) (api.Timeline, error) {
	q := api.TimelineQuery{Run: tag, Limit: api.MaxTimelineBars, Failures: api.MaxTimelineFailures}
	if r.client == nil {
		return index.Timeline(r.cfg.State, q)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timelineTimeout)
	defer cancel()
	return r.client.Timeline(ctx, q)
}

// write writes the report of a run that has ended with runErr. It does nothing if r is nil, or if the run was
// refused before its first job.
func (r *runReport) write(view *progress.Run, sum runner.Summary, runErr error) error {
	if r == nil || !r.isFetched {
		return nil
	}
	var failures []api.TimelineBar
	view.EachFailure(func(id, input, reason string) {
		failures = append(failures, api.TimelineBar{Host: -1, State: api.AttemptFailed, ID: id, Name: input, Error: reason})
	})
	page := r.page(sum, failures, view.Dashboard(), runErr)
	if err := r.file.write(func(w io.Writer) error { return web.Pages().WriteReport(w, page) }); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	if r.fetchErr != nil {
		return fmt.Errorf("the report %s has no timeline: %w", r.file.path, r.fetchErr)
	}
	return nil
}

// page returns the content of the report. failures are the jobs that the run itself counts as failed.
func (r *runReport) page(sum runner.Summary, failures []api.TimelineBar, dashboard string, runErr error) *pages.Report {
	t := r.timeline
	for _, list := range []*[]api.TimelineBar{&t.Bars, &t.Slowest, &t.Failures} {
		*list = append([]api.TimelineBar{}, *list...) // the page needs [] in JSON, not null
	}
	t.Hosts, t.Periods = append([]api.TimelineHost{}, t.Hosts...), append([]api.TimelinePeriod{}, t.Periods...)
	addFailures(&t, failures)

	name := sum.Run[:max(strings.LastIndexByte(sum.Run, '~'), 0)]
	dir, _ := os.Getwd() // the run has already checked this
	page := &pages.Report{Timeline: t}
	secrets := newRedactor(r.cfg.Env)
	add := func(name, value string) {
		if value != "" {
			page.Facts = append(page.Facts, pages.Fact{Name: name, Value: display.Printable(value)})
		}
	}
	command := slices.Clone(r.cfg.Command)
	for i := range command {
		command[i] = secrets.redact(command[i]) // before quoting changes the text
	}
	page.Title = "Run " + display.Printable(secrets.redact(name))
	add("Command", template.Join(command))
	add("Directory", secrets.redact(dir))
	add("Jobs", describeTotals(sum))
	add("Time", fmt.Sprintf("%s, from %s", display.Duration(time.Since(r.began)), r.began.Format("2006-01-02 15:04:05 MST")))
	switch {
	case runErr != nil:
		add("Stopped", secrets.redact(runErr.Error()))
	case sum.IsHalted:
		add("Stopped", "by --halt")
	}
	add("Cut off", secrets.redact(display.List(sum.CutOff)))
	if r.fetchErr != nil {
		add("No timeline", secrets.redact(r.fetchErr.Error()))
	}

	// Jobs with --env are purged from the node, so they have no page to link to.
	if dashboard != "" && len(r.cfg.Env) == 0 {
		page.JobURL = dashboard + "#/job/"
	}
	for _, list := range [][]api.TimelineBar{t.Bars, t.Slowest, t.Failures} {
		for i := range list {
			b := &list[i]
			if b.Name, b.Error = secrets.redact(b.Name), secrets.redact(b.Error); page.JobURL == "" && b.Name != "" {
				b.ID = "" // random IDs would take most of the file's space
			}
		}
	}
	return page
}

func describeTotals(sum runner.Summary) string {
	text := jobs.Commas(int64(sum.Done)) + " done"
	if sum.Before > 0 {
		text += fmt.Sprintf(" (%s by an earlier invocation)", jobs.Commas(int64(sum.Before)))
	}
	text += ", " + jobs.Commas(int64(sum.Failed)) + " failed"
	if sum.Elsewhere > 0 {
		text += ", " + jobs.Commas(int64(sum.Elsewhere)) + " left to workers"
	}
	return text
}

// addFailures lists the failed jobs that have no failed attempt, such as cancelled jobs and invalid inputs.
func addFailures(t *api.Timeline, failures []api.TimelineBar) {
	if t.MoreFailures > 0 { // the timeline omits some failures, so duplicates cannot be detected
		return
	}
	isListed := map[string]bool{}
	for _, b := range t.Failures {
		isListed[b.ID] = !b.Retried
	}
	failures = slices.DeleteFunc(failures, func(b api.TimelineBar) bool { return isListed[b.ID] })
	listed := min(len(failures), api.MaxTimelineFailures)
	t.Failures, t.MoreFailures = slices.Insert(t.Failures, 0, failures[:listed]...), len(failures)-listed
}
