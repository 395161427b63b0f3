package worker

import (
	"context"
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestCanary_showsASignalToAllProcessesInAnyOrder(t *testing.T) {
	const never = time.Hour
	for name, test := range map[string]struct {
		canary, worker time.Duration // when each gets the signal, counted from the program's exit
		want           bool
	}{
		"no signal":       {never, never, false},
		"only the worker": {never, -time.Second, false},
		"only the canary": {-time.Second, never, false},
		"both before":     {-time.Second, -time.Second, true},
		"the worker last": {-time.Second, time.Second, true},
		"the canary last": {50 * time.Millisecond, -time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			const exit = time.Minute
			c := &canary{log: slog.New(slog.DiscardHandler)}
			c.start()
			defer c.stop()

			process := c.cmd.Process
			defer time.AfterFunc(exit+test.canary, func() { _ = process.Signal(syscall.SIGTERM) }).Stop() // a failure shows below
			leasing, stop := context.WithTimeout(t.Context(), exit+test.worker)
			defer stop()

			time.Sleep(exit)
			if got := c.hasDiedOfStop(leasing); got != test.want {
				t.Errorf("%s: got %t", name, got)
			}

			stop()
			if got := c.hasDiedOfStop(leasing); got != test.want {
				t.Errorf("%s: got %t for a program that exits during a later stop", name, got)
			}
		})
	}
}
