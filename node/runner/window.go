package runner

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// lookaheadTime is how much work to admit beyond what is running, so that slots do not idle while waiting for a disk or a node.
	lookaheadTime = 400 * time.Millisecond
	maxLookahead  = 1000
	// maxLocalLookahead is the number of extra jobs that suffices to keep the slots of a local run busy during fsyncs.
	maxLocalLookahead = 64
	// The limit for a run whose jobs are offered to workers starts at minShared, and grows while fewer
	// than lowQueued jobs wait for a worker.
	minShared, maxShared = 1000, 20_000
	lowQueued            = maxQueued / 2
	maxQueued            = 1000 // a node reports at most this many queued jobs; see api.MaxQueuedCount
)

// windowSize selects how the window is sized, according to what its jobs wait for.
type windowSize int

const (
	forDisk    windowSize = iota // the local disk
	forNetwork                   // a node or a host
	forWorkers                   // the workers of a node
)

func (c *Config) windowSize() windowSize {
	switch {
	case c.Shared:
		return forWorkers
	case c.Node != "" || c.Hosts != nil:
		return forNetwork
	}
	return forDisk
}

// Window bounds the jobs that are admitted and not yet finished. The limit is high for short jobs, and
// barely above the number of slots for long jobs.
type Window struct {
	lookahead int // the maximum number of jobs beyond the slots
	size      windowSize
	changed   chan struct{} // signalled when another job may fit in the window
	ready     atomic.Int64  // the jobs that are running or wait for a slot

	mu        sync.Mutex // guards the rest
	slots     int
	open      int           // jobs admitted and not yet finished
	extraJobs int           // see admitExtraJob
	shared    int           // the limit for forWorkers
	queued    int           // jobs that wait for a worker, as last reported
	observed  int           // the number of finished programs
	mean      time.Duration // a moving average of their durations
}

func newWindow(slots, lookahead int, size windowSize) *Window {
	return &Window{slots: slots, lookahead: lookahead, size: size, shared: minShared, changed: make(chan struct{}, 1), mean: lookaheadTime / 4}
}

// enter waits until there is room for a job, and returns false if ctx is done first.
func (w *Window) enter(ctx context.Context) bool {
	for ctx.Err() == nil {
		if w.tryEnter() {
			w.signal() // there may be room for another caller too
			return true
		}
		select {
		case <-w.changed:
		case <-ctx.Done():
		}
	}
	return false
}

func (w *Window) tryEnter() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	hasRoom := w.open < w.limit()
	if hasRoom {
		w.open++
	}
	return hasRoom
}

// Adapt fits the limit to the workers, given how many jobs are queued at the node and how many of the
// run's jobs are at the node.
func (w *Window) Adapt(queued, submitted int) {
	w.mu.Lock()
	w.queued = queued
	switch {
	case queued < lowQueued && submitted >= w.shared*3/4:
		w.shared = min(w.shared+lowQueued, maxShared)
	case queued >= maxQueued:
		w.shared = max(w.shared-lowQueued/10, minShared)
	}
	w.mu.Unlock()
	w.signal()
}

// WorkersHaveWork reports whether the workers stay busy while submissions wait for a larger batch.
func (w *Window) WorkersHaveWork(int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.queued >= lowQueued
}

// limit returns the present size of the window. w.mu is held.
func (w *Window) limit() int {
	if w.size == forWorkers {
		return w.shared
	}
	wanted := int(int64(w.slots) * int64(lookaheadTime) / int64(max(w.mean, time.Microsecond)))
	sampleLimit := 4 * (w.slots + w.observed) // one fast program is too small a sample to justify a large window
	if w.size == forDisk {
		wanted = min(wanted, maxLocalLookahead)
	}
	beyond := max(min(wanted, sampleLimit), 1) + w.extraJobs
	return w.slots + max(min(beyond, w.lookahead), 1)
}

func (w *Window) SetSlots(n int) {
	w.mu.Lock()
	w.slots = n
	w.mu.Unlock()
	w.signal()
}

// SlotsHaveWork reports whether the slots stay busy while pending requests wait for a larger batch.
func (w *Window) SlotsHaveWork(pending int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ready.Load() > int64(4*w.slots+pending/2)
}

// admitExtraJob admits one extra job in place of a job that is only waiting, until the returned function is called.
func (w *Window) admitExtraJob() (reclaim func()) {
	change := func(n int) {
		w.mu.Lock()
		w.extraJobs += n
		w.mu.Unlock()
		w.signal()
	}
	change(1)
	return func() { change(-1) }
}

// Ready returns the number of jobs that are running or wait for a slot.
func (w *Window) Ready() int { return int(w.ready.Load()) }

// Size returns the number of admitted jobs.
func (w *Window) Size() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.open
}

func (w *Window) leave() { w.update(func() { w.open-- }) }

// observe adds a finished program's duration to the moving average.
func (w *Window) observe(d time.Duration) {
	w.update(func() {
		w.observed++
		w.mean += (d - w.mean) / time.Duration(min(w.observed, 8))
	})
}

// update applies a change, and wakes a caller of enter once there is room for several jobs. Admitting short
// jobs one at a time would cost a context switch each.
func (w *Window) update(change func()) {
	w.mu.Lock()
	change()
	limit := w.limit()
	hasRoom := limit-w.open > min((limit-w.slots)/2, maxLocalLookahead/2)
	w.mu.Unlock()
	if hasRoom {
		w.signal()
	}
}

func (w *Window) signal() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// fitOpenFiles returns how many slots, and how many jobs beyond the slots, the limit on open files
// allows.
func fitOpenFiles(wanted int) (slots, lookahead, limit int) {
	var rlimit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &rlimit); err != nil {
		return wanted, maxLookahead, 0
	}
	limit = int(min(rlimit.Cur, 1<<20))
	slots, lookahead = divideOpenFiles(wanted, limit)
	return slots, lookahead, limit
}

// minOpenFiles is the limit on open files that a single slot needs.
const minOpenFiles = 32

// checkOpenFiles returns an error if the limit on open files would fail every job.
func checkOpenFiles() error {
	if _, _, limit := fitOpenFiles(1); limit > 0 && limit < minOpenFiles {
		return fmt.Errorf("the limit on open files is %d, and a run needs at least %d; raise it with 'ulimit -n'", limit, minOpenFiles)
	}
	return nil
}

func divideOpenFiles(wanted, limit int) (slots, lookahead int) {
	// File descriptors needed: a slot uses one for stdin, four for two pipes, and more for spill files and a connection. A job
	// with a large output uses two for the output file, one for its directory, and two for the ends of a connection.
	const reserved, perSlot, perJob = 40, 10, 6
	slots = min(wanted, max((limit-reserved)/perSlot, 1))
	return slots, min((limit-reserved-slots*perSlot)/perJob, maxLookahead)
}

// startOrder makes jobs take their first slot in the order of the inputs.
type startOrder struct {
	mu      sync.Mutex // guards the rest
	last    int        // pass has been called for all jobs up to this number
	passed  map[int]bool
	waiting map[int]chan struct{}
}

// wait returns once pass has been called for all jobs before n, or for n itself.
func (t *startOrder) wait(ctx context.Context, n int) error {
	t.mu.Lock()
	if n <= t.last+1 || t.passed[n] {
		t.mu.Unlock()
		return nil
	}
	if t.waiting == nil {
		t.waiting = map[int]chan struct{}{}
	}
	turn := make(chan struct{})
	t.waiting[n] = turn
	t.mu.Unlock()
	select {
	case <-turn:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// pass marks job n as started, or as not starting soon. Repeated calls do nothing.
func (t *startOrder) pass(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n <= t.last {
		return
	}
	if n == t.last+1 && len(t.passed) == 0 && len(t.waiting) == 0 { // fast path: a resume passes the reused jobs in order
		t.last = n
		return
	}
	if t.passed == nil {
		t.passed = map[int]bool{}
	}
	t.passed[n] = true
	delete(t.waiting, n)
	for t.passed[t.last+1] {
		t.last++
		delete(t.passed, t.last)
	}
	if turn := t.waiting[t.last+1]; turn != nil {
		close(turn)
		delete(t.waiting, t.last+1)
	}
}
