package service

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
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
