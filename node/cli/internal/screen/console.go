// Package screen shows the progress of commands on stderr: bars on a terminal, periodic lines
// elsewhere. Meter shows uploads, waits and verification. It draws through a Console, as the
// progress displays of run and parallel do. The package also describes the likely cause of a job's failure.
package screen

import (
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// Config selects where and how progress is shown.
type Config struct {
	Stdout, Stderr io.Writer
	NoBar          bool          // draw no bar, even on a terminal
	Interval       time.Duration // time between progress lines when there is no bar; 0 disables them
}

const (
	redrawInterval = 250 * time.Millisecond

	// eraseBar clears the screen from the cursor down. The cursor rests at the start of the
	// bar, so this works even after a resized terminal has rewrapped the lines. Clearing starts
	// in the second column, because tmux copies the screen to its history otherwise.
	eraseBar = "\r\x1b[C\x1b[J\r\x1b[K"
)

// Console writes permanent lines to stderr and keeps a bar of one or more lines below them.
// Write errors are ignored: a command continues if stderr is closed.
type Console struct {
	Config
	isLive bool // stderr is a terminal on which a bar may be drawn
	done   chan struct{}
	loop   sync.WaitGroup

	// hasWrittenToPipe is set once stdout, a pipe, has data. The pipe's reader may write to the terminal
	// at any time after that, so no bar is drawn.
	hasWrittenToPipe atomic.Bool

	mu            sync.Mutex // guards the fields below, and is held while the terminal is written to
	isDrawn       bool       // the cursor is at the start of the bar
	isMidLine     bool       // stdout has left the cursor in an unfinished line
	isSuspended   bool       // set between Ctrl-Z and SIGCONT, or while ssh may prompt
	deferredLines []string   // printed when the console is no longer suspended
}

func NewConsole(cfg Config) *Console {
	isLive := !cfg.NoBar && IsTerminal(cfg.Stderr) && os.Getenv("CI") == "" && os.Getenv("TERM") != "dumb"
	return &Console{Config: cfg, isLive: isLive, done: make(chan struct{})}
}

// Start calls redraw periodically until Stop. isLineDue means that a progress line should be printed.
func (c *Console) Start(redraw func(now time.Time, isLineDue bool)) {
	c.loop.Go(func() {
		frames, lines := time.Tick(redrawInterval), time.Tick(c.Interval) // a channel is nil if its interval is 0
		for {
			select {
			case <-c.done:
				return
			case now := <-frames:
				redraw(now, false)
			case now := <-lines:
				redraw(now, !c.HasBar())
			}
		}
	})
}

// Stop ends the redrawing and erases the bar.
func (c *Console) Stop() {
	close(c.done)
	c.loop.Wait()
	c.SetSuspended(false)
	c.Print(nil, nil)
}

// Lock locks the console for the methods whose names end in Locked.
func (c *Console) Lock()   { c.mu.Lock() }
func (c *Console) Unlock() { c.mu.Unlock() }

// IsLive reports whether stderr is a terminal on which a bar may be drawn.
func (c *Console) IsLive() bool { return c.isLive }

// IsMidLineLocked reports whether stdout has left the cursor in an unfinished line.
func (c *Console) IsMidLineLocked() bool { return c.isMidLine }

// HasBar reports whether progress is shown as a bar: IsLive is true, and nothing was written to a piped stdout.
func (c *Console) HasBar() bool { return c.isLive && !c.hasWrittenToPipe.Load() }

// SetSuspended erases the bar for Ctrl-Z or a prompt, and holds back the bar and new lines until the suspension ends.
func (c *Console) SetSuspended(isSuspended bool) {
	// A console that is not live has no bar to hide. It must not wait for c.mu, which may be held by a blocked write to
	// a pipe whose reader has already been stopped.
	if !c.isLive {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isSuspended = isSuspended
	c.PrintLocked(nil, nil)
}

// Print erases the previous bar, writes lines, and draws bar below them.
func (c *Console) Print(lines, bar []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.PrintLocked(lines, bar)
}

// CanDrawLocked reports whether a bar may be drawn now.
func (c *Console) CanDrawLocked() bool {
	return c.HasBar() && !c.isSuspended && isForeground(c.Stderr)
}

func (c *Console) PrintLocked(lines, bar []string) {
	c.deferredLines = append(c.deferredLines, lines...)
	if c.isSuspended {
		c.drawLocked(nil, nil)
	} else {
		c.drawLocked(c.takeDeferredLocked(), bar)
	}
}

func (c *Console) takeDeferredLocked() (lines []string) {
	lines, c.deferredLines = c.deferredLines, nil
	return lines
}

func (c *Console) drawLocked(lines, bar []string) {
	var b strings.Builder
	if c.isDrawn && isForeground(c.Stderr) {
		b.WriteString(eraseBar)
	}
	if c.isMidLine && len(lines) > 0 {
		b.WriteString("\n")
		c.isMidLine = false
	}
	for _, line := range lines {
		b.WriteString(line + "\n")
	}
	c.isDrawn = len(bar) > 0 && !c.isMidLine && c.CanDrawLocked()
	if c.isDrawn {
		// Wrapping is off, because a terminal may draw a character wider than expected.
		b.WriteString("\x1b[?7l" + strings.Join(bar, "\n") + "\r" + strings.Repeat("\x1b[A", len(bar)-1) + "\x1b[?7h")
	}
	if b.Len() > 0 {
		_, _ = io.WriteString(c.Stderr, b.String())
	}
}

// CopyLocked erases the bar and copies r to stderr, on lines of its own.
func (c *Console) CopyLocked(r io.Reader) {
	c.drawLocked(c.takeDeferredLocked(), nil)
	if c.isMidLine {
		_, _ = io.WriteString(c.Stderr, "\n")
		c.isMidLine = false
	}
	w := lastByteWriter{w: c.Stderr, last: '\n'}
	_, _ = io.Copy(&w, r)
	if w.last != '\n' {
		_, _ = io.WriteString(c.Stderr, "\n")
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

// SafeStdout returns a writer to Stdout that does not collide with the bar.
func (c *Console) SafeStdout() io.Writer {
	switch {
	case IsTerminal(c.Stdout) && IsTerminal(c.Stderr):
		return terminalWriter{c, c.Stdout}
	case c.isLive && IsPipe(c.Stdout):
		return pipedStdout{c}
	}
	return c.Stdout
}

// SafeStderr is like SafeStdout, for Stderr. Use it only if IsLive reports true.
func (c *Console) SafeStderr() io.Writer { return terminalWriter{c, c.Stderr} }

// terminalWriter writes to the terminal that shows the bar. Each write erases the bar.
type terminalWriter struct {
	*Console
	to io.Writer
}

func (w terminalWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.PrintLocked(nil, nil)
	if len(b) > 0 {
		w.isMidLine = b[len(b)-1] != '\n'
	}
	return w.to.Write(b)
}

// pipedStdout is stdout as a pipe. The first write removes the bar permanently.
type pipedStdout struct{ *Console }

func (w pipedStdout) Write(b []byte) (int, error) {
	if len(b) > 0 && !w.hasWrittenToPipe.Swap(true) {
		w.Print(nil, nil)
	}
	return w.Stdout.Write(b)
}

// WithBar returns text preceded by a bar that shows the fraction done/total. If total is 0, or the bar does not fit in
// width columns too, it returns text alone.
func WithBar(text string, done, total float64, width int) string {
	size := min(24, width-len(text)-4)
	if total == 0 || size < 5 {
		return text
	}
	full := min(int(float64(size)*done/total), size) // the total may still grow
	return "[" + strings.Repeat("#", full) + strings.Repeat("-", size-full) + "]  " + text
}

// IsTerminal reports whether the reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Width returns the number of columns of a terminal, or 100 if w is not a terminal.
func Width(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return 100
}

// IsPipe reports whether w is a pipe or a socket.
func IsPipe(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
}

// isForeground reports false if w is a terminal and this process is in the background.
func isForeground(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return true
	}
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err != nil || group == unix.Getpgrp()
}
