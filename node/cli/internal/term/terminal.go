// Package term has what all commands share: the standard streams, common flags and their value types,
// output formats, and errors with exit codes.
package term

import (
	"fmt"
	"io"
	"log/slog"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/screen"
)

// Terminal holds the standard streams of a command, which may also be files or pipes.
type Terminal struct {
	Stdin  io.Reader
	Stdout io.Writer // while a progress meter is shown, this is the meter's writer
	Stderr io.Writer
	Log    *slog.Logger  // if not nil, stderr is a JSON log, and Say and Report write through Log
	meter  *screen.Meter // nil unless a meter is shown

	// HoldsWarnings makes Warn leave its warnings to Report, so that an error remains one JSON document.
	HoldsWarnings bool
	warnings      []string
}

// Action returns an action that calls f with t.
func (t *Terminal) Action(f func(*cli.Context, *Terminal) error) cli.ActionFunc {
	return func(c *cli.Context) error { return f(c, t) }
}

// IsJSONLog reports whether a value of --log-format selects JSON. The default is JSON unless stderr is a terminal.
func (t *Terminal) IsJSONLog(format string) bool {
	if format == "" || format == "auto" {
		return !screen.IsTerminal(t.Stderr)
	}
	return format == "json"
}

// Say prints one line on stderr, above any progress bars.
func (t *Terminal) Say(format string, args ...any) {
	if t.Log != nil {
		t.Log.Warn(fmt.Sprintf(format, args...))
		return
	}
	line := "workmanager: " + escapeFor(t.Stderr, fmt.Sprintf(format, args...))
	if t.meter != nil {
		t.meter.Println(line)
		return
	}
	fmt.Fprintln(t.Stderr, line)
}

// Warn warns of a mistake in the environment of a command.
func (t *Terminal) Warn(message string) {
	switch {
	case t.HoldsWarnings:
		t.warnings = append(t.warnings, message)
	case t.Log != nil:
		t.Log.Warn(message)
	default:
		t.Say("warning: %s", message)
	}
}

// ReleaseWarnings prints the held warnings now.
func (t *Terminal) ReleaseWarnings() {
	t.HoldsWarnings = false
	for _, message := range t.TakeWarnings() {
		t.Warn(message)
	}
}

// TakeWarnings removes and returns the held warnings, for a command that prints its own JSON on stderr.
func (t *Terminal) TakeWarnings() []string {
	warnings := t.warnings
	t.warnings = nil
	return warnings
}

func (t *Terminal) ScreenConfig(c *cli.Context) screen.Config {
	return screen.Config{Stdout: t.Stdout, Stderr: t.Stderr, NoBar: c.Bool("no-progress"), Interval: c.Duration("progress")}
}

// StartMeter starts showing the progress of count items. Call stopMeter before starting another.
func (t *Terminal) StartMeter(c *cli.Context, noun string, count int) (m *screen.Meter, stopMeter func()) {
	m = screen.StartMeter(t.ScreenConfig(c), noun, count)
	stdout := t.Stdout
	t.meter, t.Stdout = m, m.Stdout()
	return m, func() {
		m.Stop()
		t.meter, t.Stdout = nil, stdout
	}
}
