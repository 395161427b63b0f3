// Package progress shows the progress of run and parallel on stderr, and the summary of a run.
package progress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/web/client"
)

type RunConfig struct {
	screen.Config
	JSON      bool   // the caller prints Report as JSON instead of a summary in text
	Quiet     bool   // omit notices, progress and the stderr of jobs
	Dashboard string // URL of the node's dashboard; "" if there is none
	NodeFlag  string // " --node URL", if suggested commands need it

	Client *client.Client // nil in a local run
}

// Run shows the progress and the summary of "workmanager run" on stderr, and implements runner.Observer. If
// stdout is not a terminal, the name of each --out file is printed there once the file is complete.
//
// Events only update counters and queues. One goroutine writes them, so a stopped terminal
// does not stop programs. Only Log writes at once, since a job's stderr can be large.
type Run struct {
	opts        RunConfig
	cfg         *runner.Config
	console     *screen.Console
	began       time.Time
	took        time.Duration // set by Stop
	isVerbose   bool          // notices and the stderr of jobs are printed
	printsNames bool          // the names of --out files are printed
	namesErr    error         // the first error in printing names
	hasHeader   bool          // the header was printed; guarded by the console's lock

	mu           sync.Mutex // guards the fields below; taken after the console's lock
	count        runProgress
	slots        int
	isPlanned    bool
	failures     []failure
	pendingLines []string // lines to print on stderr
	pendingNames []string // file names or job IDs, for stdout
	hasHinted    bool     // the hint on starting a worker was queued
}

const (
	// maxLiveFailures is the number of failures that are printed as they happen.
	maxLiveFailures = 20
	// maxSizedFiles is the largest number of files whose total size the header shows.
	maxSizedFiles = 10_000
)

// StartRun starts showing a run and sets cfg.Observer and cfg.Stdout.
func StartRun(opts RunConfig, cfg *runner.Config) *Run {
	s := &Run{opts: opts, cfg: cfg, began: time.Now(), isVerbose: !opts.JSON && !opts.Quiet}
	if !opts.JSON {
		pipesNames := cfg.Out != "" && !screen.IsTerminal(opts.Stdout)
		s.printsNames = pipesNames || cfg.Detach // with --detach, jobs are only submitted and their IDs printed
	}
	s.count = runProgress{running: map[int]runningJob{}}
	if cfg.Elsewhere { // only workers execute the jobs
		s.count.began = s.began
	}
	if !s.isVerbose {
		opts.NoBar, opts.Interval = true, 0
	}
	s.console = screen.NewConsole(opts.Config)
	cfg.Stdout, cfg.Observer = s.console.SafeStdout(), s
	s.console.Start(func(now time.Time, isLineDue bool) { s.flush(now, isLineDue, s.console.HasBar()) })
	return s
}

// SetSuspended hides the bar while the process is stopped by Ctrl-Z.
func (s *Run) SetSuspended(isSuspended bool) { s.console.SetSuspended(isSuspended) }

// Planned records the number of slots (concurrent programs) and of inputs, which is negative if unknown.
func (s *Run) Planned(slots, total int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slots = slots
	s.count.all = max(total, 0)
	s.isPlanned = true
}

func (s *Run) Started(in input.Record) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.start(in, now)
}

func (s *Run) Stopped(in input.Record) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.stop(in, now)
}

func (s *Run) Notice(text string) {
	if !s.isVerbose {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingLines = append(s.pendingLines, "workmanager: "+display.Printable(text))
}

// Warn prints a warning about a result, even with --quiet. With JSON output, the summary includes it instead.
func (s *Run) Warn(text string) {
	if s.opts.JSON {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingLines = append(s.pendingLines, "workmanager: warning: "+display.Printable(text))
}

// Log prints a job's stderr.
func (s *Run) Log(r io.Reader) {
	if !s.isVerbose {
		return
	}
	s.console.Lock()
	defer s.console.Unlock()
	s.printLocked(s.takeLines(), nil)
	s.console.CopyLocked(r)
}

// Waiting shows why the run is waiting, or clears the reason if why is "".
func (s *Run) Waiting(why string) {
	if !s.isVerbose && s.cfg.Node == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before := jobs.MaskQuoted(jobs.ErrorKey(s.count.waitReason, ""))
	s.count.waitReason = why
	if why == "" {
		return
	}
	// Without a bar, print the reason as a line, unless it differs from the previous one only in numbers or quoted
	// values.
	if !s.console.HasBar() && !jobs.HasErrorKey(why, "", before) {
		s.pendingLines = append(s.pendingLines, time.Now().Format(time.TimeOnly)+" "+display.Printable(why))
	}
	if s.cfg.Elsewhere && !s.hasHinted && strings.Contains(why, "no worker offers") {
		s.hasHinted = true
		s.pendingLines = append(s.pendingLines, workerHint(s.cfg))
	}
}

// workerHint returns the advice to start a worker for a run. It never takes the kind for a program.
func workerHint(cfg *runner.Config) string {
	const start = "Start a worker on another machine:  workmanager worker "
	switch {
	case len(cfg.Command) == 0:
		return start + "--kind " + cfg.Kind + "=COMMAND"
	case cfg.Kind == cfg.Command[0]:
		return start + "--kind " + cfg.Kind
	}
	return start + "--programs"
}

// Ended records the final result of one input.
func (s *Run) Ended(r runner.Result) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.end(r)
	if r.Err == nil {
		switch {
		case s.cfg.Detach:
			s.pendingNames = append(s.pendingNames, r.ID.String())
		case s.printsNames:
			s.pendingNames = append(s.pendingNames, r.Target)
		}
		return
	}
	f := failure{Input: r.Input.Name(), Error: r.Err.Error(), ID: r.ID.String(), isLine: !r.Input.IsFile, job: r.ID, isCancelled: errors.Is(r.Err, runner.ErrJobCancelled)}
	if failed, ok := errors.AsType[*joberr.Failed](r.Err); ok && len(s.failures) < maxFailuresShown {
		f.setStderr(jobs.DecodeLog(failed.Stderr).Joined())
	}
	if len(s.failures) < maxLiveFailures {
		why := f.Error
		if s.isVerbose && r.Brief != "" {
			why = r.Brief
		}
		s.pendingLines = append(s.pendingLines, s.failureLine(f.Input, why, now))
	}
	s.failures = append(s.failures, f)
}

func (s *Run) failureLine(name, why string, now time.Time) string {
	name, why = display.Fit(name, 100), display.Fit(why, 500)
	switch {
	case s.opts.JSON:
		return fmt.Sprintf("workmanager: FAILED  %s: %s", name, why)
	case s.console.IsLive():
		return fmt.Sprintf("FAILED  %s  %s", name, why)
	}
	return fmt.Sprintf("%s FAILED %s: %s", now.Format(time.TimeOnly), name, why)
}

// flush prints the pending lines and names, and optionally a progress line or the bar.
func (s *Run) flush(now time.Time, showLine, showBar bool) {
	width := screen.Width(s.opts.Stderr)
	s.console.Lock()
	lines := s.takeLines()
	s.mu.Lock()
	names := s.pendingNames
	s.pendingNames = nil
	if showLine {
		lines = append(lines, now.Format(time.TimeOnly)+" "+s.count.logLine(now))
	}
	var bar []string
	if showBar && s.isPlanned && s.console.CanDrawLocked() {
		bar = s.count.bar(now, width)
	}
	s.mu.Unlock()
	s.printLocked(lines, bar)
	s.console.Unlock()
	s.printNames(names)
}

func (s *Run) takeLines() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	lines := s.pendingLines
	s.pendingLines = nil
	return lines
}

// printLocked prints lines and bar, preceded by the header the first time. The console is locked.
func (s *Run) printLocked(lines, bar []string) {
	drawsBar := len(bar) > 0 && !s.console.IsMidLineLocked()
	hasOutput := len(lines) > 0 || drawsBar
	if s.isVerbose && !s.hasHeader && hasOutput {
		if header := s.header(); header != "" {
			s.hasHeader = true
			if !s.console.IsLive() {
				header = s.began.Format(time.TimeOnly) + " " + header
			}
			lines = slices.Insert(lines, 0, header)
		}
	}
	s.console.PrintLocked(lines, bar)
}

func (s *Run) printNames(names []string) {
	if len(names) == 0 || s.namesErr != nil {
		return
	}
	if _, err := io.WriteString(s.cfg.Stdout, strings.Join(names, "\n")+"\n"); err != nil {
		s.namesErr = fmt.Errorf("print the file names: %w", err)
	}
}

// header returns the line that describes the run, or "" if the run has not begun.
func (s *Run) header() string {
	s.mu.Lock()
	isPlanned, slots, total := s.isPlanned, s.slots, s.count.all
	s.mu.Unlock()
	if !isPlanned {
		return ""
	}
	inputs := "inputs from a stream"
	switch source := s.cfg.Inputs.(type) {
	case input.Files:
		inputs = describeFiles(source)
	case *input.Table:
		if source.IsRepeatable() {
			inputs = jobs.Plural(total, "row")
		}
	case *input.List:
		if source.IsRepeatable() {
			inputs = jobs.Plural(total, map[bool]string{true: "file", false: "line"}[source.Files])
		}
	}
	kind := s.cfg.Kind
	if kind == "" {
		kind = filepath.Base(s.cfg.Command[0])
	}
	if s.cfg.Hosts != nil { // the number of slots changes as hosts join
		return fmt.Sprintf("run %s: %s, %s", display.Printable(cmp.Or(s.cfg.Label, kind)), inputs, map[bool]string{true: "on hosts only", false: "on this machine and on hosts"}[s.cfg.Jobs == 0])
	}
	return formatHeader(s.cfg.Label, kind, inputs, slots)
}

// describeFiles returns the number of files and, if cheap to find, their size.
func describeFiles(names []string) string {
	text := jobs.Plural(len(names), "file")
	if len(names) > maxSizedFiles {
		return text
	}
	var size uint64
	for _, name := range names {
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			return jobs.Plural(len(names), "input")
		} else if err == nil { // a job may have removed its input
			size += uint64(info.Size())
		}
	}
	return text + ", " + humanize.IBytes(size)
}

// Stop prints pending output and removes the bar. It returns the first error in printing names.
func (s *Run) Stop() error {
	s.console.Stop()
	s.flush(time.Now(), false, false)
	s.took = time.Since(s.began)
	return s.namesErr
}

// PrintCutOff lists the jobs whose programs were stopped midway. Call all Print methods after Stop.
func (s *Run) PrintCutOff(sum runner.Summary) {
	if len(sum.CutOff) > 0 && s.isVerbose {
		slices.Sort(sum.CutOff)
		s.console.Print([]string{"workmanager: " + display.Printable(runner.CutOffText(sum.CutOff))}, nil)
		s.hasHeader = true // PrintSummary prints a summary if hasHeader is set, and one should follow this line
	}
}

// EachFailure calls f for each failed or cancelled job. id is "" for an input that has no job. Call it after Stop.
func (s *Run) EachFailure(f func(id, input, reason string)) {
	for _, failed := range s.failures {
		if failed.job == (jobs.ID{}) {
			failed.ID = ""
		}
		f(failed.ID, failed.Input, failed.Error)
	}
}

// Dashboard returns RunConfig.Dashboard.
func (s *Run) Dashboard() string { return s.opts.Dashboard }

// PrintInterrupted prints the summary of an interrupted run.
func (s *Run) PrintInterrupted(sum runner.Summary) {
	s.console.Print([]string{interruptedText(sum.Done, s.count.all, sum.Elsewhere, resumingCommand(s.cfg))}, nil)
}

// PrintSummary prints the summary of a finished run. A short, successful run whose stderr is
// not a terminal prints no summary.
func (s *Run) PrintSummary(ctx context.Context, sum runner.Summary) {
	hasProblems := sum.Failed > 0 || len(sum.LostFiles)+len(sum.Warnings) > 0
	isWorthReporting := sum.Before > 0 || s.hasHeader || screen.IsTerminal(s.opts.Stderr)
	reportsSuccess := s.isVerbose && isWorthReporting
	if hasProblems || reportsSuccess {
		s.console.Print([]string{s.summary(ctx, sum)}, nil)
	}
}

func (s *Run) summary(ctx context.Context, sum runner.Summary) string {
	if s.cfg.Detach && sum.Failed == 0 {
		return fmt.Sprintf("%s submitted. The same command without --detach collects the outputs.", jobs.Plural(sum.Done, "job"))
	}
	if len(s.failures) <= maxFailuresShown {
		s.diagnose(ctx, sum.Worker)
	}
	e := summary{sum: sum, took: s.took, hasFiles: s.cfg.Out != "", isFresh: s.cfg.Fresh, failures: s.failures, nodeFlag: s.opts.NodeFlag}
	if s.opts.Dashboard != "" {
		e.dashboard = s.opts.Dashboard + "#/run/" + url.PathEscape(sum.Run)
	}
	return e.text(screen.Width(s.opts.Stderr))
}

// Report is the summary of a run in JSON. The field Before counts those jobs in Done that an earlier process finished.
// Outdated counts those jobs in Before that ran an older version of the program. LostFiles names the files that jobs
// wrote on workers and that were not returned.
type Report struct {
	Done      int            `json:"done"`
	Failed    int            `json:"failed"`
	Before    int            `json:"done_before"`
	Bytes     int64          `json:"bytes"`
	Seconds   float64        `json:"seconds"`
	Failures  []failure      `json:"failures,omitempty"`
	Outdated  int            `json:"done_by_old_version,omitempty"`
	Changed   []string       `json:"changed_programs,omitempty"`
	LostFiles []string       `json:"lost_files,omitempty"`
	Warnings  []string       `json:"warnings,omitempty"`
	Hosts     map[string]int `json:"hosts,omitempty"`
	Slowest   runner.Peak    `json:"slowest,omitzero"`
	Largest   runner.Peak    `json:"peak_memory,omitzero"`
}

// Report returns the summary of a stopped run.
func (s *Run) Report(sum runner.Summary) Report {
	return Report{sum.Done, sum.Failed, sum.Before, sum.Bytes, s.took.Seconds(), s.failures, sum.Outdated, sum.Changed, sum.LostFiles, slices.Concat(sum.Doubts, sum.Warnings), sum.Hosts, sum.Slowest, sum.Largest}
}
