package cli

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"workmanager/jobs"
	"workmanager/node/run"
	"workmanager/web/client"
)

// runScreen is what a run shows while it works, and how it has ended, on stderr; and on
// stdout, if that is no terminal, the name of each file of --out once it is whole.
//
// The run tells it of each program. That only counts: all is written by the one goroutine
// that steps, so a terminal that is stopped, or a slow reader, does not stop the programs.
type runScreen struct {
	p       *program
	c       *cli.Context
	cfg     *run.Config
	files   []string // of the command line
	began   time.Time
	words   bool          // else the end is JSON
	live    bool          // the last lines are redrawn
	names   bool          // of the files of --out are printed
	every   time.Duration // between two lines where none is redrawn; 0: there are none
	done    chan struct{} // closed by end
	stepper sync.WaitGroup

	unnamed error // why names could not be printed; of the stepper, and then of end

	mu       sync.Mutex // guards what follows
	count    runCount
	failures []runFailure
	told     []string // lines to print
	whole    []string // names of files to print, or IDs
	stay     int      // jobs that are only done here
	hinted   bool     // it was told how to offer the kind

	out    sync.Mutex // guards the rest, and is held while the terminal is written to
	headed bool       // the first line was printed
	drawn  bool       // the cursor is at the begin of lines that are redrawn
	within bool       // the cursor is behind an output that did not end its line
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

func (p *program) runScreen(c *cli.Context, cfg *run.Config, files []string) *runScreen {
	s := &runScreen{p: p, c: c, cfg: cfg, files: files, began: time.Now(), words: format(c) == formatTable, done: make(chan struct{})}
	s.count = runCount{running: map[int]runProgram{}}
	if cfg.Elsewhere {
		s.count.began = s.began
	}
	lines := !cfg.Known
	if lines {
		s.countLines()
	} else {
		s.count.all = len(files)
	}
	if s.words {
		typed := lines && len(files) == 0 && isTerminal(p.stdin) // it would be drawn over
		s.live = isTerminal(p.stderr) && !typed && !c.Bool("no-progress") && os.Getenv("CI") == "" && os.Getenv("TERM") != "dumb"
		s.names = cfg.Out != "" && !isTerminal(p.stdout) || cfg.Detach
		s.every = 30 * time.Second
		if c.IsSet("progress") {
			s.every = c.Duration("progress")
		}
	}
	if s.live && isTerminal(p.stdout) {
		cfg.Stdout = (*besideLines)(s)
	}
	s.stepper.Go(s.run)
	return s
}

// countLines makes it known how many lines there are, once the last was read.
func (s *runScreen) countLines() {
	inputs := s.cfg.Inputs
	s.cfg.Inputs = func(yield func(run.Input) bool) error {
		n, all := 0, true
		err := inputs(func(in run.Input) bool {
			n++
			all = yield(in)
			return all
		})
		if err == nil && all {
			s.mu.Lock()
			s.count.all = n
			s.mu.Unlock()
		}
		return err
	}
}

// started is told of each program that begins here, and again when it is tried again.
func (s *runScreen) started(in run.Input) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.start(in, now)
}

// stopped is told when it is over.
func (s *runScreen) stopped(in run.Input) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count.stop(in, now)
}

// sent is told of the files that leave this machine with each job.
func (s *runScreen) sent(files []client.TaskFile) {
	var names []string
	for _, f := range files {
		names = append(names, brief(f.Path, 100))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.told = append(s.told, "sent along: "+strings.Join(names, ", "))
}

// stays is told of each job that is done here though the run is shared.
func (s *runScreen) stays(in run.Input, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stay++; s.stay == 1 {
		s.told = append(s.told, fmt.Sprintf("%s is done here: %s", brief(in.Name, 100), printable(why)))
	}
}

// waits is told why nothing goes on, or "".
func (s *runScreen) waits(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := general(s.count.waits, "")
	if s.count.waits = why; why == "" {
		return
	}
	if !s.live && general(why, "") != before { // else only a time has changed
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

// ended is told of each job once it has ended for good.
func (s *runScreen) ended(r run.Result) {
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
	f := runFailure{Input: r.Input.Name, Error: r.Err.Error(), ID: r.ID.String(), line: r.Input.Line, job: r.ID}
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
			due := !s.live && s.every > 0 && now.Sub(last) >= s.every
			if due {
				last = now
			}
			s.step(now, due, s.live)
		}
	}
}

// step prints what is new: a line of how far the run is if one is due, and to draw, the lines
// at the end of the terminal.
func (s *runScreen) step(now time.Time, due, draw bool) {
	width := s.width()
	s.mu.Lock()
	lines, names := s.told, s.whole
	s.told, s.whole = nil, nil
	if due {
		lines = append(lines, now.Format(time.TimeOnly)+" "+s.count.line(now))
	}
	var below []string
	if draw {
		below = s.count.lines(now, width)
	}
	s.mu.Unlock()
	s.print(lines, below)
	s.printNames(names)
}

// print writes lines, and below them those that the next call replaces.
func (s *runScreen) print(lines, below []string) {
	s.out.Lock()
	defer s.out.Unlock()
	if s.live && !s.foreground() {
		below, s.drawn = nil, false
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
	if s.words && !s.headed && len(lines)+len(below) > 0 {
		s.headed = true
		if !s.live {
			b.WriteString(s.began.Format(time.TimeOnly) + " ")
		}
		b.WriteString(s.head() + "\n")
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
	if _, err := io.WriteString(s.p.stdout, strings.Join(names, "\n")+"\n"); err != nil {
		s.unnamed = fmt.Errorf("print the names of the files: %w", err)
	}
}

// besideLines is stdout on the terminal that has the lines: they make room for each output.
type besideLines runScreen

func (w *besideLines) Write(b []byte) (int, error) {
	w.out.Lock()
	defer w.out.Unlock()
	if w.drawn {
		_, _ = io.WriteString(w.p.stderr, erase) // as in print
		w.drawn = false
	}
	if len(b) > 0 {
		w.within = b[len(b)-1] != '\n'
	}
	return w.p.stdout.Write(b)
}

// head is the first line: what the run is.
func (s *runScreen) head() string {
	size := int64(-1)
	if s.cfg.Known && len(s.files) <= maxSized {
		size = 0
		for _, name := range s.files {
			if info, err := os.Stat(name); err == nil { // else the run says it
				size += info.Size()
			}
		}
	}
	kind := s.cfg.Kind
	if kind == "" {
		kind = s.cfg.Command[0][strings.LastIndexByte(s.cfg.Command[0], '/')+1:]
	}
	files := -1
	if s.cfg.Known {
		files = len(s.files)
	}
	places := s.cfg.Jobs
	if s.cfg.Elsewhere {
		places = 0
	}
	return runHead(s.cfg.Label, kind, files, size, places)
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

// end says how the run has ended, and returns the error of the command.
func (s *runScreen) end(sum run.Summary, err error) error {
	close(s.done)
	s.stepper.Wait()
	s.step(time.Now(), false, false)
	took := time.Since(s.began)
	interrupted := err != nil && s.c.Context.Err() != nil
	if err == nil {
		err = s.unnamed
	}
	switch {
	case interrupted:
		if s.words {
			s.last(stoppedText(sum.Done, s.count.all, sum.Elsewhere))
		}
		return &failure{exit: exitInterrupted, code: "interrupted", said: s.words, err: fmt.Errorf("interrupted; %s done and kept: the same command goes on from there", jobs.Plural(sum.Done, "job")+oneOrMore(sum.Done, " is", " are"))}
	case err != nil:
		return err
	}
	if !s.words {
		if err := s.json(format(s.c), sum, took); err != nil {
			return err
		}
	} else if sum.Failed > 0 || sum.Before > 0 || s.headed || isTerminal(s.p.stderr) {
		if len(s.failures) <= maxFailuresShown {
			s.explain()
		}
		if s.cfg.Detach && sum.Failed == 0 {
			s.last(fmt.Sprintf("%s submitted. The same command without --detach collects the outputs.", jobs.Plural(sum.Done, "job")))
			return nil
		}
		e := runEnd{sum: sum, took: took, files: s.cfg.Out != "", failures: s.failures}
		if e.page, e.flag = s.node(); e.page != "" {
			e.page += "#/run/" + url.PathEscape(sum.Run)
		}
		s.last(e.text(s.width()))
	}
	if sum.Failed > 0 {
		return &failure{exit: exitJobFailed, code: "failed", said: s.words, err: fmt.Errorf("%s of %s failed", jobs.Commas(int64(sum.Failed)), jobs.Plural(sum.Done+sum.Failed, "job")), hint: "the same command tries only those again"}
	}
	return nil
}

// last prints the last words.
func (s *runScreen) last(text string) {
	s.headed = true // it is over: what it was is not told any more
	s.print([]string{text}, nil)
}

// node returns the dashboard of the node that has the jobs, "" if that is the user's own, and
// the flag without which other commands would ask another one.
func (s *runScreen) node() (page, flag string) {
	nodes := s.c.StringSlice("node")
	if !s.c.IsSet("node") || strings.Join(nodes, "") == "" {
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
	q := *s.p
	q.stdout = s.p.stderr
	return q.printJSON(f, struct {
		Done     int          `json:"done"`
		Failed   int          `json:"failed"`
		Before   int          `json:"done_before"`
		Bytes    int64        `json:"bytes"`
		Seconds  float64      `json:"seconds"`
		Failures []runFailure `json:"failures,omitempty"`
	}{sum.Done, sum.Failed, sum.Before, sum.Bytes, took.Seconds(), s.failures})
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
