package cli

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"workmanager/jobs"
	"workmanager/node/run"
	"workmanager/node/run/input"
	"workmanager/web/client"
)

// runScreen implements run.Observer. It shows progress and the summary on stderr. If stdout is
// not a terminal, it prints the name of each --out file there once the file is complete.
//
// Events only update counters and queues. One goroutine writes them, so a stopped terminal
// does not stop programs. Only Log writes at once, since a job's stderr can be large.
type runScreen struct {
	p         *program
	c         *cli.Context
	cfg       *run.Config
	began     time.Time
	words     bool          // the summary is text, not JSON
	isVerbose bool          // notices and the stderr of jobs are printed
	live      bool          // stderr is a terminal on which a bar may be drawn
	names     bool          // the names of --out files are printed
	every     time.Duration // between two progress lines where there is no bar; 0 is never
	done      chan struct{} // closed by stop
	stepper   sync.WaitGroup

	unnamed error // why names could not be printed; set by the stepper, and then by end

	mu        sync.Mutex // guards the following group
	count     runCount
	slots     int
	isPlanned bool
	failures  []runFailure
	told      []string // lines to print
	whole     []string // names of files to print, or IDs
	hinted    bool     // the hint on starting a worker was given

	// hasPiped is set once stdout, a pipe, has data. The pipe's reader may write to the terminal
	// at any time after that, so no bar is drawn.
	hasPiped atomic.Bool

	out    sync.Mutex // guards the rest, and is held while the terminal is written to
	headed bool       // the first line was printed
	drawn  bool       // the cursor is at the start of the bar
	within bool       // the cursor is behind an output that did not end its line

	isSuspended bool // between Ctrl-Z and SIGCONT
}

const (
	// drawInterval is between two looks at what there is to print.
	drawInterval = 250 * time.Millisecond
	// maxFailuresTold is how many failures are told as they come.
	maxFailuresTold = 20
	// maxSized is up to how many files the first line has their size.
	maxSized = 10_000
)

// erase clears the lines that are redrawn: the cursor stays at their begin, so it does not
// matter how a terminal breaks them when its width changes. It begins at the second column,
// since tmux keeps a copy of what is cleared from the first of the screen.
const erase = "\r\x1b[C\x1b[J\r\x1b[K"

// runScreen starts a screen and makes it the observer of cfg.
func (p *program) runScreen(c *cli.Context, cfg *run.Config) *runScreen {
	s := &runScreen{p: p, c: c, cfg: cfg, began: time.Now(), words: format(c) == formatTable, done: make(chan struct{})}
	s.isVerbose = s.words && !c.Bool("quiet")
	s.names = s.words && (cfg.Out != "" && !isTerminal(p.stdout) || cfg.Detach)
	s.count = runCount{running: map[int]runProgram{}}
	if cfg.Elsewhere {
		s.count.began = s.began
	}
	if s.isVerbose && !c.Bool("dry-run") {
		isTyped := slices.Contains(cfg.Lists, input.Stdin) && isTerminal(p.stdin) // a bar would overwrite the typing
		s.live = isTerminal(p.stderr) && !isTyped && !c.Bool("no-progress") && os.Getenv("CI") == "" && os.Getenv("TERM") != "dumb"
		s.every = 30 * time.Second
		if c.IsSet("progress") {
			s.every = c.Duration("progress")
		}
	}
	switch {
	case isTerminal(p.stdout) && isTerminal(p.stderr):
		cfg.Stdout = (*terminalStdout)(s)
	case s.live && isPipe(p.stdout):
		cfg.Stdout = (*pipedStdout)(s)
	}
	cfg.Observer = s
	s.stepper.Go(s.run)
	return s
}

func isPipe(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
}

// setSuspended erases the bar for Ctrl-Z, and keeps it off the terminal until the run continues.
func (s *runScreen) setSuspended(isSuspended bool) {
	if !s.live { // s.out may be held by a write to a pipe whose reader is already stopped
		return
	}
	s.out.Lock()
	defer s.out.Unlock()
	s.isSuspended = isSuspended
	s.printLocked(nil, nil)
}

func (s *runScreen) hasBar() bool { return s.live && !s.hasPiped.Load() }

// Planned implements run.Observer.
func (s *runScreen) Planned(slots, total int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slots, s.count.all, s.isPlanned = slots, max(total, 0), true
}

// Started implements run.Observer.
func (s *runScreen) Started(in input.Record) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.start(in, now)
}

// Stopped implements run.Observer.
func (s *runScreen) Stopped(in input.Record) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.stop(in, now)
}

// Notice implements run.Observer.
func (s *runScreen) Notice(text string) {
	if !s.isVerbose {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.told = append(s.told, "workmanager: "+printable(text))
}

// Log implements run.Observer.
func (s *runScreen) Log(r io.Reader) {
	if !s.isVerbose {
		return
	}
	s.out.Lock()
	defer s.out.Unlock()
	s.printLocked(s.takeLines(), nil)
	if s.within {
		_, _ = io.WriteString(s.p.stderr, "\n")
	}
	w := lastByteWriter{w: s.p.stderr, last: '\n'}
	_, _ = io.Copy(&w, r) // the run continues if stderr is closed
	if s.within = false; w.last != '\n' {
		_, _ = io.WriteString(s.p.stderr, "\n")
	}
}

type lastByteWriter struct {
	w    io.Writer
	last byte
}

func (l *lastByteWriter) Write(b []byte) (int, error) {
	if len(b) > 0 {
		l.last = b[len(b)-1]
	}
	return l.w.Write(b)
}

// Waiting implements run.Observer.
func (s *runScreen) Waiting(why string) {
	if !s.isVerbose && s.cfg.Node == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before := general(s.count.waits, "")
	if s.count.waits = why; why == "" {
		return
	}
	if !s.hasBar() && general(why, "") != before { // else only a time has changed
		s.told = append(s.told, time.Now().Format(time.TimeOnly)+" "+printable(why))
	}
	if s.cfg.Elsewhere && !s.hinted && strings.Contains(why, "no worker offers") {
		s.hinted = true
		hint := "Offer it on a machine that has the program:  workmanager worker --kind " + s.cfg.Kind
		if s.cfg.Kind == "" {
			hint = "Offer it on another machine:  workmanager worker --programs"
		}
		s.told = append(s.told, hint)
	}
}

// Ended implements run.Observer.
func (s *runScreen) Ended(r run.Result) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.end(r)
	if r.Err == nil {
		switch {
		case s.cfg.Detach:
			s.whole = append(s.whole, r.ID.String())
		case s.names:
			s.whole = append(s.whole, r.Target)
		}
		return
	}
	f := runFailure{Input: r.Input.Name(), Error: r.Err.Error(), ID: r.ID.String(), line: !r.Input.IsFile, job: r.ID, isCancelled: errors.Is(r.Err, run.ErrJobCancelled)}
	if failed, ok := errors.AsType[*client.Failed](r.Err); ok && len(s.failures) < maxFailuresShown {
		f.said(failed.Stderr)
	}
	if len(s.failures) < maxFailuresTold {
		s.told = append(s.told, s.failureLine(f, now))
	}
	s.failures = append(s.failures, f)
}

func (s *runScreen) failureLine(f runFailure, now time.Time) string {
	name, why := brief(f.Input, 100), brief(f.Error, 500)
	switch {
	case !s.words:
		return fmt.Sprintf("workmanager: FAILED  %s: %s", name, why)
	case s.live:
		return fmt.Sprintf("FAILED  %s  %s", name, why)
	}
	return fmt.Sprintf("%s FAILED %s: %s", now.Format(time.TimeOnly), name, why)
}

// run steps until the run has ended.
func (s *runScreen) run() {
	tick := time.NewTicker(drawInterval)
	defer tick.Stop()
	last := s.began
	for {
		select {
		case <-s.done:
			return
		case now := <-tick.C:
			due := !s.hasBar() && s.every > 0 && now.Sub(last) >= s.every
			if due {
				last = now
			}
			s.step(now, due, s.hasBar())
		}
	}
}

// step prints what is new: a line of how far the run is if one is due, and to draw, the lines
// at the end of the terminal.
func (s *runScreen) step(now time.Time, due, draw bool) {
	width := s.width()
	s.out.Lock()
	lines := s.takeLines()
	s.mu.Lock()
	names := s.whole
	s.whole = nil
	if due {
		lines = append(lines, now.Format(time.TimeOnly)+" "+s.count.line(now))
	}
	var below []string
	if draw && s.isPlanned {
		below = s.count.lines(now, width)
	}
	s.mu.Unlock()
	s.printLocked(lines, below)
	s.out.Unlock()
	s.printNames(names)
}

// takeLines returns the lines that wait to be printed.
func (s *runScreen) takeLines() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	lines := s.told
	s.told = nil
	return lines
}

// printLocked writes lines, and below them those that the next call replaces. s.out is held.
func (s *runScreen) printLocked(lines, below []string) {
	if s.live && !s.foreground() {
		below, s.drawn = nil, false
	}
	if s.hasPiped.Load() || s.isSuspended {
		below = nil
	}
	if s.within && len(lines) == 0 {
		below = nil
	}
	var b strings.Builder
	if s.drawn {
		b.WriteString(erase)
	}
	if s.within && len(lines) > 0 {
		b.WriteString("\n")
		s.within = false
	}
	if s.isVerbose && !s.headed && len(lines)+len(below) > 0 {
		if head := s.head(); head != "" {
			s.headed = true
			if !s.live {
				b.WriteString(s.began.Format(time.TimeOnly) + " ")
			}
			b.WriteString(head + "\n")
		}
	}
	for _, line := range lines {
		b.WriteString(line + "\n")
	}
	if s.drawn = len(below) > 0; s.drawn {
		// Without wrapping, since a terminal may find a character wider than we do.
		b.WriteString("\x1b[?7l" + strings.Join(below, "\n") + "\r" + strings.Repeat("\x1b[A", len(below)-1) + "\x1b[?7h")
	}
	if b.Len() > 0 {
		_, _ = io.WriteString(s.p.stderr, b.String()) // if nobody reads it, the run goes on
	}
}

func (s *runScreen) printNames(names []string) {
	if len(names) == 0 || s.unnamed != nil {
		return
	}
	if _, err := io.WriteString(s.cfg.Stdout, strings.Join(names, "\n")+"\n"); err != nil {
		s.unnamed = fmt.Errorf("print the names of the files: %w", err)
	}
}

// terminalStdout is stdout on the terminal that also shows the bar, which it erases first.
type terminalStdout runScreen

func (w *terminalStdout) Write(b []byte) (int, error) {
	w.out.Lock()
	defer w.out.Unlock()
	if w.drawn {
		_, _ = io.WriteString(w.p.stderr, erase) // as in printLocked
		w.drawn = false
	}
	if len(b) > 0 {
		w.within = b[len(b)-1] != '\n'
	}
	return w.p.stdout.Write(b)
}

// pipedStdout is stdout as a pipe. It removes the bar for good before the first byte.
type pipedStdout runScreen

func (w *pipedStdout) Write(b []byte) (int, error) {
	if len(b) > 0 && !w.hasPiped.Swap(true) {
		w.out.Lock()
		(*runScreen)(w).printLocked(nil, nil)
		w.out.Unlock()
	}
	return w.p.stdout.Write(b)
}

// head returns the first line, which describes the run, or "" if the run has not begun.
func (s *runScreen) head() string {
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
	case *input.List:
		if source.IsRepeatable() {
			inputs = jobs.Plural(total, map[bool]string{true: "file", false: "line"}[source.Files])
		}
	}
	kind := s.cfg.Kind
	if kind == "" {
		kind = filepath.Base(s.cfg.Command[0])
	}
	return runHead(s.cfg.Label, kind, inputs, slots)
}

// describeFiles returns the number of files and, if that is cheap to find, their size.
func describeFiles(names []string) string {
	text := jobs.Plural(len(names), "file")
	if len(names) > maxSized {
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

// width returns that of the terminal, and where there is none one that can be read.
func (s *runScreen) width() int { return widthOf(s.p.stderr) }

func widthOf(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return 100
}

// foreground reports whether the terminal is ours to draw on: behind an '&' it is the
// shell's.
func (s *runScreen) foreground() bool {
	f, ok := s.p.stderr.(*os.File)
	if !ok {
		return true
	}
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err != nil || group == unix.Getpgrp()
}

// stop prints what is pending and removes the bar.
func (s *runScreen) stop() {
	close(s.done)
	s.stepper.Wait()
	s.step(time.Now(), false, false)
}

// end prints the summary, and returns the error of the command.
func (s *runScreen) end(sum run.Summary, err error) error {
	s.stop()
	took := time.Since(s.began)
	isInterrupted, isCancelled := err != nil && s.c.Context.Err() != nil, errors.Is(err, run.ErrCancelled)
	if len(sum.CutOff) > 0 && s.isVerbose {
		slices.Sort(sum.CutOff)
		s.last("workmanager: " + printable(run.CutOffText(sum.CutOff)))
	}
	switch {
	case isInterrupted:
		if s.words {
			s.last(stoppedText(sum.Done, s.count.all, sum.Elsewhere))
		}
		return &failure{exit: exitInterrupted, code: "interrupted", said: s.words, err: fmt.Errorf("interrupted with %s done; the same command resumes", jobs.Plural(sum.Done, "job"))}
	case isCancelled && s.words:
	case err != nil && !isCancelled:
		return err
	case s.unnamed != nil:
		return s.unnamed
	case !s.words:
		if err := s.json(format(s.c), sum, took); err != nil {
			return err
		}
	case sum.Failed > 0 || len(sum.LostFiles)+len(sum.Warnings) > 0 || s.isVerbose && (sum.Before > 0 || s.headed || isTerminal(s.p.stderr)):
		s.last(s.summary(sum, took))
	}
	switch {
	case isCancelled:
		return &failure{exit: exitJobFailed, code: "cancelled", err: fmt.Errorf("%w, with %s done", err, jobs.Plural(sum.Done, "job")), hint: "the same command resumes it"}
	case sum.Failed > 0:
		return &failure{exit: exitJobFailed, code: "failed", said: s.words, err: fmt.Errorf("%s of %s failed", jobs.Commas(int64(sum.Failed)), jobs.Plural(sum.Done+sum.Failed, "job")), hint: "run the same command again to retry the failed jobs"}
	}
	return nil
}

func (s *runScreen) summary(sum run.Summary, took time.Duration) string {
	if s.cfg.Detach && sum.Failed == 0 {
		return fmt.Sprintf("%s submitted. The same command without --detach collects the outputs.", jobs.Plural(sum.Done, "job"))
	}
	if len(s.failures) <= maxFailuresShown {
		s.explain(sum.Worker)
	}
	e := runEnd{sum: sum, took: took, files: s.cfg.Out != "", failures: s.failures}
	if e.page, e.flag = s.node(); e.page != "" {
		e.page += "#/run/" + url.PathEscape(sum.Run)
	}
	return e.text(s.width())
}

// last prints text after the run has ended.
func (s *runScreen) last(text string) {
	s.out.Lock()
	defer s.out.Unlock()
	s.headed = true // too late for the first line
	s.printLocked([]string{text}, nil)
}

// node returns the dashboard of the node that has the jobs, "" if that is the user's own, and
// the flag without which other commands would ask another one.
func (s *runScreen) node() (page, flag string) {
	nodes := s.c.StringSlice("node")
	if s.cfg.Node == "" {
		return "", " --node " + ownAddress
	}
	u, err := url.Parse(nodes[0])
	if err != nil || u.User != nil || u.Scheme != "http" && u.Scheme != "https" {
		return "", ""
	}
	return strings.TrimRight(nodes[0], "/") + "/", sameNode(s.c)
}

// json prints the summary.
func (s *runScreen) json(f string, sum run.Summary, took time.Duration) error {
	q := &program{stdout: s.p.stderr}
	return q.printJSON(f, struct {
		Done      int          `json:"done"`
		Failed    int          `json:"failed"`
		Before    int          `json:"done_before"`
		Bytes     int64        `json:"bytes"`
		Seconds   float64      `json:"seconds"`
		Failures  []runFailure `json:"failures,omitempty"`
		Outdated  int          `json:"done_by_old_version,omitempty"`
		Changed   []string     `json:"changed_programs,omitempty"`
		LostFiles []string     `json:"lost_files,omitempty"`
		Warnings  []string     `json:"warnings,omitempty"`
	}{sum.Done, sum.Failed, sum.Before, sum.Bytes, took.Seconds(), s.failures, sum.Outdated, sum.Changed, sum.LostFiles, sum.Warnings})
}

// brief returns text for a line of a terminal: its begin and its end, if it has more than
// most characters.
func brief(s string, most int) string {
	c := []rune(printable(s))
	if len(c) <= most {
		return string(c)
	}
	return string(c[:most/2]) + "…" + string(c[len(c)-most/2:])
}
