package shared

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

const (
	// A change is reported within heartbeatTick. Without changes, a heartbeat is sent every heartbeatInterval.
	heartbeatTick     = 200 * time.Millisecond
	heartbeatInterval = 500 * time.Millisecond
	// heartbeatTimeout bounds the wait for a node that is down. After it, leased jobs start without the node's response.
	heartbeatTimeout = 2 * time.Second
	// A program starts only after a heartbeat that is at most stalenessRoundTrips round trips old. While
	// programs start more often than every burstInterval, the heartbeat may be burstStaleness old, plus
	// stalenessPerJob for each running job.
	stalenessRoundTrips = 20
	burstInterval       = 20 * time.Millisecond
	burstStaleness      = 100 * time.Millisecond
	stalenessPerJob     = 200 * time.Microsecond
	// maxListedJobs is the number of running jobs that a node accepts in a heartbeat.
	maxListedJobs = 16_000
	// startDelay is how long after the start of a program a heartbeat is sent.
	startDelay = 25 * time.Millisecond
)

// Monitor sends a run's progress to the node in heartbeats, and passes on the responses. A run leases jobs
// ahead of time, so a leased job may have been cancelled or paused since. Hence BeforeStart requires a recent
// heartbeat before a program starts.
type Monitor struct {
	queue      Queue
	invocation *controller
	base       api.RunHeartbeat // the fields that are the same in every heartbeat

	sending chan struct{} // a semaphore, held while a heartbeat is sent
	started chan struct{} // signalled when a program starts

	mu        sync.Mutex // guards the rest
	version   int64      // controller.Version at the last heartbeat
	running   int        // number of running jobs in the last heartbeat
	lastSent  time.Time  // when the last heartbeat began
	lastStart time.Time  // when BeforeStart was last called
	roundTrip time.Duration
	isFailing bool // the last heartbeat failed
}

// NewMonitor returns a Monitor for the run's invocation.
func (r *Run) NewMonitor(inv *controller) *Monitor {
	return &Monitor{
		queue: r.queue, invocation: inv, sending: make(chan struct{}, 1), started: make(chan struct{}, 1),
		base: api.RunHeartbeat{Run: r.cfg.Tag, Invocation: rand.Text()[:12], Kind: r.cfg.Kind, Label: display.ClipName(r.cfg.Label), Worker: r.cfg.Worker},
	}
}

// Run sends heartbeats until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	isDue := func(age time.Duration) bool {
		if m.invocation.Version() != m.version {
			return age >= min(m.minBurstInterval(), heartbeatInterval)
		}
		return age >= heartbeatInterval
	}
	for ctx.Err() == nil {
		m.sendIf(ctx, m.base, isDue)
		select {
		case <-m.started: // the node shows the job as queued until the next heartbeat
			_ = ctxtime.Sleep(ctx, startDelay) // the loop checks ctx
		case <-time.After(heartbeatTick):
		case <-ctx.Done():
		}
	}
}

// minBurstInterval returns the shortest interval between heartbeats while programs start, or the progress changes, in
// quick succession. m.mu is held.
func (m *Monitor) minBurstInterval() time.Duration {
	return burstStaleness + time.Duration(m.running)*stalenessPerJob
}

// BeforeStart sends a heartbeat unless the last one is recent enough for a program to start.
func (m *Monitor) BeforeStart(ctx context.Context) {
	calledAt := time.Now()
	m.mu.Lock()
	allowed := stalenessRoundTrips * m.roundTrip
	if calledAt.Sub(m.lastStart) < burstInterval {
		allowed = max(allowed, m.minBurstInterval())
	}
	m.lastStart = calledAt
	isStale := func(time.Duration) bool { return !m.isFailing && calledAt.Sub(m.lastSent) > allowed }
	mustSend := isStale(0)
	m.mu.Unlock()
	if mustSend {
		m.sendIf(ctx, m.base, isStale)
	}
	select {
	case m.started <- struct{}{}:
	default:
	}
}

// End sends the last heartbeat, also after an interruption.
func (m *Monitor) End(ctx context.Context) {
	beat := m.base
	beat.Ended = true
	m.sendIf(context.WithoutCancel(ctx), beat, func(time.Duration) bool { return !m.isFailing })
}

// sendIf sends a heartbeat if isDue returns true. isDue gets the age of the last heartbeat, and is called with m.mu held.
func (m *Monitor) sendIf(ctx context.Context, beat api.RunHeartbeat, isDue func(age time.Duration) bool) {
	select {
	case m.sending <- struct{}{}:
		defer func() { <-m.sending }()
	case <-ctx.Done():
		return
	}
	now := time.Now()
	m.mu.Lock()
	mustSend := isDue(now.Sub(m.lastSent))
	m.mu.Unlock()
	if !mustSend {
		return
	}
	version := m.invocation.Version()
	m.invocation.Describe(&beat)
	beat.Running = beat.Running[:min(len(beat.Running), maxListedJobs)]

	limited, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	control, cancelled, err := m.queue.Heartbeat(limited, beat)
	if err == nil || control.Cancelled { // a failed heartbeat does not lift a pause
		m.invocation.Obey(control, cancelled)
	}
	took := time.Since(now)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.version = version
	m.running = len(beat.Running)
	m.lastSent = now
	m.isFailing = err != nil && ctx.Err() == nil
	isFastest := m.roundTrip == 0 || took < m.roundTrip
	if err == nil && isFastest {
		m.roundTrip = took
	}
}

// UploadLog sends a part of a watched job's live log.
func (m *Monitor) UploadLog(ctx context.Context, up api.LogUpload) (api.LogReceipt, error) {
	up.Worker = m.base.Worker
	return m.queue.UploadLog(ctx, up)
}
