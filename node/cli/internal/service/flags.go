package service

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/units"
	"workmanager/web/api/timetext"
)

// withTimeout applies --timeout to ctx; 0 disables the timeout. hint is added to the timeout error.
func withTimeout(ctx context.Context, d time.Duration, hint string) (context.Context, context.CancelFunc) {
	if d <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, d, &term.Failure{
		Exit: term.ExitTimeout, Code: "timeout", Err: fmt.Errorf("timed out after %s (--timeout)", d), Hint: hint})
}

func timeoutFlag() cli.Flag {
	return &cli.DurationFlag{Name: "timeout", Usage: "exit with code 7 after `DURATION`; the jobs keep running; 0 disables the timeout", DefaultText: "none"}
}

func iterationsFlag() cli.Flag {
	return &cli.GenericFlag{Name: "iterations", Aliases: []string{"n"}, Usage: "apply SHA-512 `N` times", Value: &term.IterationsValue{}}
}

func iterationsOf(c *cli.Context) (uint64, error) {
	n := c.Generic("iterations").(*term.IterationsValue).N
	if n == 0 {
		return 0, term.Usagef("--iterations N (or -n N) is required: the number of SHA-512 iterations, 1 to %d", uint64(jobs.MaxIterations))
	}
	return n, nil
}

// delayValue is the value of --delay. It accepts whatever other duration flags or the API accept.
type delayValue struct {
	d              time.Duration
	allowsNegative bool // a negative delay means 0
}

func (v *delayValue) String() string { return v.d.String() }

func (v *delayValue) Set(s string) error {
	d, err := units.ParseDuration(s)
	if err != nil {
		var ok bool
		if d, ok = timetext.ParseDuration(s, jobs.MaxDelay); !ok {
			return err
		}
	}
	if v.allowsNegative {
		d = max(d, 0)
	}
	if d < 0 || d > jobs.MaxDelay {
		return fmt.Errorf("%q is not from 0 to 366d", s)
	}
	v.d = d
	return nil
}

// runAtOf returns the time of --run-at, or the zero time.
func runAtOf(c *cli.Context) (time.Time, error) {
	if !c.IsSet("run-at") {
		return time.Time{}, nil
	}
	if c.IsSet("delay") {
		return time.Time{}, term.Usagef("--delay cannot be used with --run-at; give one of them")
	}
	text := term.Unquote(c.String("run-at"))
	// Unlike the API, package time accepts a decimal comma and an hour of one digit.
	if at, err := time.Parse(time.RFC3339, strings.ToUpper(strings.Replace(text, " ", "T", 1))); err == nil {
		return at, nil
	}
	at, err := timetext.ParseTime(text)
	if err != nil {
		return at, term.Usagef("--run-at: %q %w; example: 2030-01-31T09:00:00Z", text, err)
	}
	return at, nil
}
