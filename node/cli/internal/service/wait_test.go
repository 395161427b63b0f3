package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/client"
)

func TestReconnector_waitsOnlyForNodeThatHasResponded(t *testing.T) {
	for name, tc := range map[string]struct {
		hasResponded bool
		err          error
		retryFor     time.Duration // minimum retry time; 0 means no retry
	}{
		"restart":     {true, fmt.Errorf("%w: x", client.ErrUnreachable), reconnectTimeout},
		"stopping":    {true, jobs.Errorf(jobs.CodeStopping, "x"), reconnectTimeout},
		"never_up":    {false, client.ErrUnreachable, 0},
		"other_error": {true, errors.New("x"), 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			a := &reconnector{ui: &term.Terminal{Stderr: &log}}
			if tc.hasResponded {
				a.shouldRetry(t.Context(), nil)
			}
			begin, n := time.Now(), 0
			for a.shouldRetry(t.Context(), tc.err) {
				n++
			}
			if took := time.Since(begin); took < tc.retryFor || took > tc.retryFor+time.Second || (n > 0) != (tc.retryFor > 0) || strings.Count(log.String(), "\n") != min(n, 1) {
				t.Errorf("%s: retried %d times in %s, want %s: %s", name, n, took, tc.retryFor, &log)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if a.shouldRetry(ctx, tc.err) {
				t.Errorf("%s: retried after cancellation", name)
			}
		})
	}
}
