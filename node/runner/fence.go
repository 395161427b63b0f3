package runner

import (
	"context"
	"fmt"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/pool"
)

const (
	// fencePollInterval is how often a job checks whether an earlier attempt has ended.
	fencePollInterval = 50 * time.Millisecond
	// fenceNoticeDelay is how long a job waits for an earlier attempt before the run reports it.
	fenceNoticeDelay = time.Second
)

// fence keeps two attempts of a job from writing to a shared disk at once. An attempt can outlive its
// invocation or the connection to its host, but not by more than pool.StopDelay. fence is safe for concurrent use.
type fence struct {
	isOn     bool           // false disables the fence; set from Policy.TracksFiles
	executor *exec.Executor // nil if no program runs on this machine
	observer Observer
	ledger   *ledger

	mu        sync.Mutex // guards the rest
	file      *journal.Fence
	running   int                         // attempts on hosts that share the disk
	abandoned map[*pool.Machine]time.Time // the hosts that may still run an attempt, and when each was abandoned
	renewed   time.Time
	notice    string // the last notice shown
}

// enter is called before an attempt. It waits for the programs of dead invocations to end, and makes later invocations
// wait for this attempt.
func (f *fence) enter(ctx context.Context, m *pool.Machine) error {
	if f.ledger.isOff.Load() || !f.isOn {
		return nil
	}

	err := f.await(ctx, func() string {
		if dead := f.ledger.journal.FencedBy(journal.HeartbeatInterval + pool.StopDelay); dead != nil {
			return "the programs of " + dead.Process()
		}
		return ""
	})
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file == nil {
		if f.file, err = f.ledger.journal.Writer.CreateFence(); err != nil {
			return f.ledger.check(err)
		}
		if f.executor != nil {
			f.executor.Hold(f.file.File)
		}
	}

	if !f.appliesTo(m) {
		return nil
	}
	f.running++
	if time.Since(f.renewed) < journal.HeartbeatInterval {
		return nil
	}
	return f.renewLocked()
}

// appliesTo reports whether the attempts on m are tracked: m is a host that shares the disk, and the fence file exists.
func (f *fence) appliesTo(m *pool.Machine) bool { return m.IsShared && f.file != nil }

// leave is called after an attempt. isAbandoned means that the run has stopped waiting for its outcome.
func (f *fence) leave(m *pool.Machine, isAbandoned bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.appliesTo(m) {
		return
	}
	f.running--
	if isAbandoned {
		if f.abandoned == nil {
			f.abandoned = map[*pool.Machine]time.Time{}
		}
		f.abandoned[m] = time.Now()
	}
}

// awaitHost waits until the attempts that were abandoned on a host are dead.
func (f *fence) awaitHost(ctx context.Context, m *pool.Machine) error {
	return f.await(ctx, func() string {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.mayStillRun(m) {
			return "the programs on " + m.Name
		}
		return ""
	})
}

// mayStillRun reports whether an attempt that was abandoned on a host may be alive. f.mu is held.
func (f *fence) mayStillRun(m *pool.Machine) bool {
	return time.Since(f.abandoned[m]) < pool.StopDelay && !m.Host.HasStopped()
}

// await waits until blocker returns "".
func (f *fence) await(ctx context.Context, blocker func() string) error {
	for began := time.Now(); ; {
		what := blocker()
		if what == "" {
			return nil
		}
		if time.Since(began) > fenceNoticeDelay {
			f.announce(fmt.Sprintf("waiting for %s to end, so that no job runs twice at once; this takes up to %s", what, pool.StopDelay))
		}
		if ctxtime.Sleep(ctx, fencePollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

func (f *fence) announce(text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if text != f.notice {
		f.notice = text
		f.observer.Notice(text)
	}
}

// renew records in the fence file that hosts are still running attempts, if any are. It is called every
// journal.HeartbeatInterval.
func (f *fence) renew() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.running == 0 {
		return nil
	}
	return f.renewLocked()
}

func (f *fence) renewLocked() error {
	f.renewed = time.Now()
	if err := f.file.Renew(); err != nil {
		return f.ledger.check(fmt.Errorf("record the progress of the run: %w", err))
	}
	return nil
}

// close is called after the last attempt, once all host connections are closed. It keeps the fence file if a host may
// still be running a program.
func (f *fence) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file == nil {
		return
	}
	defer f.file.File.Close()
	for m := range f.abandoned {
		if f.mayStillRun(m) {
			return
		}
	}
	f.file.Remove()
}
