package handler

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/command"
	"workmanager/web/api/handlerwire"
)

// join makes a process without a command a member of pool. A kill ends it at once, and the result receives the time.
func join(t *testing.T, pool *Pool, p *process) (*member, <-chan time.Time) {
	killed := make(chan time.Time, 1)
	end := sync.OnceFunc(func() {
		killed <- time.Now()
		p.err = errExited
		p.writeMu.Lock()
		defer p.writeMu.Unlock()
		p.finishCalls(math.MaxInt64 - 1)
		close(p.ended)
	})
	p.ended, p.output, p.grace, p.kill = make(chan struct{}), new(output), command.DefaultGrace, func(error) { end() }

	m, err := pool.addMember(p, handlerwire.Frame{Protocol: handlerwire.Protocol, Kinds: []string{"k"}, Concurrency: 3}, 0)
	if err != nil {
		t.Fatal(err)
	}
	return m, killed
}

// A cancelled job that never ends shares a process with two others.
func TestPool_killWaitsAMinuteForTheOtherJobs(t *testing.T) {
	const never = time.Hour
	for name, test := range map[string]struct {
		finishAfter, cancelAfter time.Duration // of the other jobs
		killedAfter              time.Duration
		repeated                 int
	}{
		"they finish in the grace period": {time.Second, never, 5 * time.Second, 0},
		"they finish later":               {time.Minute, never, time.Minute, 0},
		"they are cancelled too":          {never, 10 * time.Second, 15 * time.Second, 0},
		"they never finish":               {never, never, 65 * time.Second, 2},
	} {
		first, second := slowToDie(t), slowToDie(t)
		synctest.Test(t, func(t *testing.T) {
			pool := NewPool(Config{Slots: 3, PerProcess: 3, Log: slog.New(slog.DiscardHandler)})
			m, killed := join(t, pool, first)
			start := time.Now()

			var running sync.WaitGroup
			defer running.Wait()
			for _, cancelAfter := range []time.Duration{test.cancelAfter, test.cancelAfter, time.Nanosecond} {
				ctx, cancel := context.WithTimeout(t.Context(), cancelAfter)
				defer cancel()
				job := jobWithInput("", 0)
				job.Log = new(command.Tail)
				running.Go(func() { _, _ = pool.Run(ctx, ctx, job) }) // the processes show what has happened
				synctest.Wait()
			}
			defer time.AfterFunc(test.finishAfter, func() {
				for seq := range int64(2) {
					if err := first.handleFrame(handlerwire.Frame{Type: handlerwire.Snooze, Seq: seq + 1}, nil); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
			}).Stop()

			<-m.replaced
			if took := time.Since(start).Round(time.Second); took != time.Second {
				t.Errorf("%s: the replacement began after %s", name, took)
			}
			join(t, pool, second)

			if took := (<-killed).Sub(start).Round(time.Second); took != test.killedAfter {
				t.Errorf("%s: killed after %s, want %s", name, took, test.killedAfter)
			}
			synctest.Wait()
			if got := pool.Running(); got != test.repeated {
				t.Errorf("%s: %d jobs run in the replacement, want %d", name, got, test.repeated)
			}
		})
	}
}
