package runner

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/pool"
)

// controlInterval is how often a run polls for pause, cancel and watch requests.
const controlInterval = 200 * time.Millisecond

// Controller connects a run with the node through which users watch, pause and cancel it.
type Controller interface {
	// BeforeStart applies pending pauses and cancellations to the Gate, so that a job that was just cancelled does not start.
	BeforeStart(ctx context.Context)
	// Watch returns a function that keeps the node and the gate up to date until ctx is done.
	Watch(ctx context.Context) func()
	// PublishLog sends new output of an attempt whose log a user is following.
	PublishLog(ctx context.Context, id jobs.ID, l *LiveLog, isLast bool)
	// End reports the final totals, also after an interruption.
	End(ctx context.Context)
}

// errHalted is the error of the jobs not started or not finished because of a Halt.
var errHalted = errors.New("the run was halted")

// Gate decides when a program may start: it applies --delay, --halt, the Conditions, a pause and cancellations. It tracks the
// running programs, and is safe for concurrent use.
type Gate struct {
	controller    Controller
	delay         time.Duration
	halt          Halt
	conditions    Conditions
	conditionsSem chan struct{}          // a semaphore, held from the check of the conditions until the start
	blockReason   atomic.Pointer[string] // why Conditions delay a job; set once it has waited for waitNoticeDelay
	threshold     int                    // see Halt.Threshold
	halted        context.Context        // done once the condition of halt is met
	setHalted     context.CancelFunc

	mu        sync.Mutex // guards the rest
	running   map[jobs.ID]RunningJob
	version   int64 // incremented whenever running changes
	cancelled map[jobs.ID]bool
	paused    bool
	haltCount int // the number of jobs so far whose outcome counts towards --halt
	nextStart time.Time
}

// RunningJob is a program that has passed the gate.
type RunningJob struct {
	Start time.Time
	Slot  *pool.Slot
	stop  context.CancelCauseFunc
}

func newGate(cfg *Config) *Gate {
	g := &Gate{delay: cfg.Delay, halt: cfg.Halt, conditions: cfg.Conditions, conditionsSem: make(chan struct{}, 1), running: map[jobs.ID]RunningJob{}, cancelled: map[jobs.ID]bool{}}
	g.halted, g.setHalted = context.WithCancel(cmp.Or(cfg.Drain, context.Background()))
	return g
}

// start waits until a job may start in a slot, and registers it as running until done is called. The
// returned context ends if the job is cancelled or halted.
func (g *Gate) start(ctx context.Context, id jobs.ID, s *pool.Slot) (_ context.Context, done func(), _ error) {
	if g.conditions != (Conditions{}) {
		g.conditionsSem <- struct{}{} // the current holder releases it at the latest when the run ends
		defer func() { <-g.conditionsSem }()
		g.awaitConditions(ctx, id)
	}

	g.awaitDelay(ctx)
	g.controller.BeforeStart(ctx)

	g.mu.Lock()
	defer g.mu.Unlock()
	for g.paused && !g.cancelled[id] && ctx.Err() == nil {
		g.mu.Unlock()
		_ = ctxtime.Sleep(ctx, controlInterval) // the loop checks ctx
		g.mu.Lock()
	}

	switch {
	case ctx.Err() != nil:
		return ctx, nil, context.Cause(ctx)
	case g.cancelled[id]:
		return ctx, nil, ErrJobCancelled
	case g.isHalted():
		return ctx, nil, errHalted
	}

	ctx, stop := context.WithCancelCause(ctx)
	g.running[id] = RunningJob{time.Now(), s, stop}
	g.version++
	return ctx, func() {
		stop(nil)
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.running, id)
		g.version++
	}, nil
}

// awaitConditions returns when the conditions hold, or the job will not start.
func (g *Gate) awaitConditions(ctx context.Context, id jobs.ID) {
	defer g.blockReason.Store(nil)
	for began := time.Now(); ctx.Err() == nil && !g.isHalted() && !g.isCancelled(id); g.sleep(ctx, loadDelay) {
		u, err := g.conditions.measure()
		if err != nil { // the error is transient, since the same measurement succeeded in newSetup
			continue
		}

		var ages []time.Duration
		g.EachRunning(func(_ jobs.ID, r RunningJob) { ages = append(ages, time.Since(r.Start)) })
		text := g.conditions.blockReason(u, ages)
		if text == "" {
			return
		}

		if time.Since(began) >= waitNoticeDelay {
			g.blockReason.Store(&text)
		}
	}
}

// awaitDelay returns when Config.Delay has passed since the previous start.
func (g *Gate) awaitDelay(ctx context.Context) {
	if g.delay <= 0 {
		return
	}
	g.mu.Lock()
	remaining := max(time.Until(g.nextStart), 0)
	g.nextStart = time.Now().Add(remaining + g.delay)
	g.mu.Unlock()
	g.sleep(ctx, remaining)
}

// sleep waits for d, unless ctx is done or the run is halted first.
func (g *Gate) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-g.halted.Done():
	case <-ctx.Done():
	}
}

// count counts the outcome of a job towards --halt, and halts the run at the threshold.
func (g *Gate) count(id jobs.ID, hasSucceeded bool) {
	if g.threshold == 0 || !g.halt.counts(hasSucceeded) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.haltCount++
	if g.haltCount != g.threshold {
		return
	}
	g.setHalted()
	for other, r := range g.running {
		if g.halt.Now && other != id {
			r.stop(errHalted)
		}
	}
}

// Cancel keeps jobs from starting, and stops those that are running.
func (g *Gate) Cancel(ids []jobs.ID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range ids {
		g.cancelled[id] = true
		if r, ok := g.running[id]; ok {
			r.stop(ErrJobCancelled)
		}
	}
}

func (g *Gate) SetPaused(isPaused bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.paused = isPaused
}

func (g *Gate) isHalted() bool { return g.halted.Err() != nil }

func (g *Gate) isPaused() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.paused
}

func (g *Gate) isCancelled(id jobs.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.cancelled[id]
}

// isBusy reports whether a program is running.
func (g *Gate) isBusy() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.running) > 0
}

// Changes returns a number that grows whenever a program starts or ends.
func (g *Gate) Changes() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.version
}

// EachRunning calls f for each running program. f must not use g.
func (g *Gate) EachRunning(f func(jobs.ID, RunningJob)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, r := range g.running {
		f(id, r)
	}
}
