package progress

import (
	"io"
	"sync"
	"time"

	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
)

// Parallel implements runner.Observer for 'workmanager parallel', whose stderr belongs to the jobs.
// It prints only notices and, on request, progress.
type Parallel struct {
	prefix       string
	console      *screen.Console
	showProgress bool

	mu         sync.Mutex // guards the rest
	count      runProgress
	lastReason string // the last reason that Waiting printed
}

// StartParallel starts showing an invocation. Each notice begins with prefix.
func StartParallel(cfg screen.Config, prefix string, showProgress bool) *Parallel {
	cfg.NoBar, cfg.Interval = !showProgress, time.Second
	s := &Parallel{prefix: prefix, console: screen.NewConsole(cfg), showProgress: showProgress, count: runProgress{running: map[int]runningJob{}}}
	if showProgress {
		s.console.Start(s.draw)
	}
	return s
}

// Streams returns writers to stdout and stderr that do not collide with the bar.
func (s *Parallel) Streams() (stdout, stderr io.Writer) {
	if !s.console.IsLive() {
		return s.console.Stdout, s.console.Stderr
	}
	return s.console.SafeStdout(), s.console.SafeStderr()
}

func (s *Parallel) draw(now time.Time, isLineDue bool) {
	s.mu.Lock()
	line, bar := s.count.logLine(now), s.count.bar(now, screen.Width(s.console.Stderr))
	s.mu.Unlock()
	if isLineDue {
		s.console.Print([]string{line}, nil)
	} else if s.console.HasBar() {
		s.console.Print(nil, bar)
	}
}

// Stop erases the bar, and prints the final counts if progress was requested.
func (s *Parallel) Stop() {
	s.console.Stop()
	if s.showProgress {
		s.draw(time.Now(), true)
	}
}

// SetSuspended hides the bar while the process is stopped by Ctrl-Z.
func (s *Parallel) SetSuspended(isSuspended bool) { s.console.SetSuspended(isSuspended) }

func (s *Parallel) update(change func(*runProgress)) {
	if s.showProgress {
		s.mu.Lock()
		defer s.mu.Unlock()
		change(&s.count)
	}
}

// Planned implements runner.Observer.
func (s *Parallel) Planned(_, total int) { s.update(func(p *runProgress) { p.all = max(total, 0) }) }

// Started implements runner.Observer.
func (s *Parallel) Started(in input.Record) {
	s.update(func(p *runProgress) { p.start(in, time.Now()) })
}

// Stopped implements runner.Observer.
func (s *Parallel) Stopped(in input.Record) {
	s.update(func(p *runProgress) { p.stop(in, time.Now()) })
}

// Ended implements runner.Observer.
func (s *Parallel) Ended(r runner.Result) { s.update(func(p *runProgress) { p.end(r) }) }

// Notice implements runner.Observer.
func (s *Parallel) Notice(text string) {
	if text != "" {
		s.console.Print([]string{s.prefix + display.Printable(text)}, nil)
	}
}

// Warn implements runner.Observer.
func (s *Parallel) Warn(text string) { s.Notice("warning: " + text) }

// Waiting implements runner.Observer.
func (s *Parallel) Waiting(reason string) {
	s.mu.Lock()
	s.count.waitReason = reason
	isNew := reason != "" && reason != s.lastReason
	if isNew {
		s.lastReason = reason
	}
	s.mu.Unlock()
	if isNew {
		s.Notice(reason)
	}
}

// Log implements runner.Observer. Package parallel prints the stderr of jobs itself.
func (s *Parallel) Log(io.Reader) {}
