package run

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
)

// controlInterval is how often a run looks for a user's requests.
const controlInterval = 200 * time.Millisecond

// controller connects a run with the node through which users watch, pause and cancel it.
type controller interface {
	// beforeStart brings the gate up to date, so that a job that was just cancelled does not start.
	beforeStart(ctx context.Context)
	// watch returns a function that keeps the node and the gate up to date until ctx is done.
	watch(ctx context.Context) func()
	// publishLog passes on the new bytes of a watched attempt.
	publishLog(ctx context.Context, id jobs.ID, l *liveLog, isLast bool)
	// end reports the final totals, also after an interruption.
	end(ctx context.Context)
}

// errHalted is the error of the jobs not started or not finished because of a Halt.
var errHalted = errors.New("the run was halted")

// gate decides when a program may start: it applies --delay, --halt, the Conditions, a pause and cancellations. It knows the
// running programs, and is safe for concurrent use.
type gate struct {
	controller controller
	delay      time.Duration
	halt       Halt
	conditions Conditions
	entry      chan struct{}          // a semaphore, held from the check of the conditions until the start
	obstacle   atomic.Pointer[string] // why the conditions have delayed a job for explainAfter
	threshold  int                    // see Halt.Threshold
	halted     context.Context        // done once the condition of halt is met
	setHalted  context.CancelFunc

	mu        sync.Mutex // guards the rest
	running   map[jobs.ID]runningJob
	version   int64 // counts the changes of running
	cancelled map[jobs.ID]bool
	paused    bool
	matched   int // the jobs that count towards halt
	nextStart time.Time
}

type runningJob struct {
	start time.Time
	slot  *slot
	stop  context.CancelCauseFunc
}

func newGate(cfg *Config) *gate {
	g := &gate{delay: cfg.Delay, halt: cfg.Halt, conditions: cfg.Conditions, entry: make(chan struct{}, 1), running: map[jobs.ID]runningJob{}, cancelled: map[jobs.ID]bool{}}
	g.halted, g.setHalted = context.WithCancel(cmp.Or(cfg.Drain, context.Background()))
	return g
}

// start waits until a job may start in a slot, and registers it as running until done is called. The
// returned context ends if the job is cancelled or halted.
func (g *gate) start(ctx context.Context, id jobs.ID, s *slot) (_ context.Context, done func(), _ error) {
	if g.conditions != (Conditions{}) {
		g.entry <- struct{}{} // the holder gives way when the run ends
		defer func() { <-g.entry }()
		g.awaitConditions(ctx, id)
	}
	g.awaitDelay(ctx)
	g.controller.beforeStart(ctx)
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
	g.running[id] = runningJob{time.Now(), s, stop}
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
func (g *gate) awaitConditions(ctx context.Context, id jobs.ID) {
	defer g.obstacle.Store(nil)
	for began := time.Now(); ctx.Err() == nil && !g.isHalted() && !g.isCancelled(id); g.sleep(ctx, loadDelay) {
		u, err := g.conditions.measure()
		if err != nil { // newSetup has seen it work
			continue
		}
		var ages []time.Duration
		g.eachRunning(func(_ jobs.ID, r runningJob) { ages = append(ages, time.Since(r.start)) })
		text := g.conditions.obstacle(u, ages)
		if text == "" {
			return
		}
		if time.Since(began) >= explainAfter {
			g.obstacle.Store(&text)
		}
	}
}

// awaitDelay returns when Config.Delay has passed since the previous start.
func (g *gate) awaitDelay(ctx context.Context) {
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
func (g *gate) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-g.halted.Done():
	case <-ctx.Done():
	}
}

// count counts the outcome of a job towards --halt, and halts the run at the threshold.
func (g *gate) count(id jobs.ID, hasSucceeded bool) {
	if g.threshold == 0 || !g.halt.counts(hasSucceeded) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.matched++
	if g.matched != g.threshold {
		return
	}
	g.setHalted()
	for other, r := range g.running {
		if g.halt.Now && other != id {
			r.stop(errHalted)
		}
	}
}

// cancel keeps jobs from starting, and stops those that are running.
func (g *gate) cancel(ids []jobs.ID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range ids {
		g.cancelled[id] = true
		if r, ok := g.running[id]; ok {
			r.stop(ErrJobCancelled)
		}
	}
}

func (g *gate) setPaused(isPaused bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.paused = isPaused
}

func (g *gate) isHalted() bool { return g.halted.Err() != nil }

func (g *gate) isPaused() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.paused
}

func (g *gate) isCancelled(id jobs.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.cancelled[id]
}

// isBusy reports whether a program is running.
func (g *gate) isBusy() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.running) > 0
}

// changes returns a number that grows whenever a program starts or ends.
func (g *gate) changes() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.version
}

// eachRunning calls f for each running program. f must not use g.
func (g *gate) eachRunning(f func(jobs.ID, runningJob)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, r := range g.running {
		f(id, r)
	}
}
