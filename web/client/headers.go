package client

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync/atomic"

	"workmanager/jobs"
)

// headerWarnings has a warning for each reason why a job can lose its headers.
type headerWarnings struct {
	failed  onceWarning // Client.Headers failed
	invalid onceWarning // its result was invalid or too large
}

// onceWarning is a warning that is not repeated until it has been reset.
type onceWarning struct{ isLogged atomic.Bool }

func (w *onceWarning) log(ctx context.Context, msg string, args ...any) {
	if !w.isLogged.Swap(true) {
		slog.WarnContext(ctx, msg, args...)
	}
}

func (w *onceWarning) reset() { w.isLogged.Store(false) }

// contextHeaders returns the result of c.Headers, or nil if it fails.
func (c *Client) contextHeaders(ctx context.Context) map[string]string {
	if c.Headers == nil {
		return nil
	}
	headers, err := c.callHeaders(ctx)
	if err != nil {
		c.headerWarnings.failed.log(ctx, "Client.Headers failed; submitting jobs without its headers", "err", err)
		return nil
	}
	c.headerWarnings.failed.reset()
	return maps.Clone(headers) // a batch uses them later, on another goroutine
}

func (c *Client) callHeaders(ctx context.Context) (_ map[string]string, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v", v)
		}
	}()
	return c.Headers(ctx)
}

// mergeHeaders adds the result of contextHeaders to a task's own headers, which take precedence. If the result would
// be invalid, it returns own.
func (c *Client) mergeHeaders(ctx context.Context, fromContext, own map[string]string) map[string]string {
	if len(fromContext) == 0 || jobs.CheckHeaders("body", own) != nil { // Task.encode reports that error
		return own
	}
	merged := maps.Clone(fromContext)
	maps.Copy(merged, own)
	if err := jobs.CheckHeaders("body", merged); err != nil {
		c.headerWarnings.invalid.log(ctx, "Client.Headers returned invalid headers; submitting jobs without them", "err", err)
		return own
	}
	c.headerWarnings.invalid.reset()
	return merged
}
