package run

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/node/agent"
	"workmanager/web/api"
)

const (
	// A heartbeat follows a change within heartbeatTick, and another within heartbeatInterval.
	heartbeatTick     = 200 * time.Millisecond
	heartbeatInterval = 500 * time.Millisecond
	// heartbeatTimeout bounds the wait for a node that is down. Leased jobs start without it.
	heartbeatTimeout = 2 * time.Second
	// A program starts only after a new heartbeat or, with a remote node, a heartbeat at most
	// stalenessRoundTrips round trips old. While programs start more often than every burstInterval,
	// the heartbeat may be burstStaleness old, plus stalenessPerJob for each running job.
	stalenessRoundTrips = 20
	burstInterval       = 20 * time.Millisecond
	burstStaleness      = 100 * time.Millisecond
	stalenessPerJob     = 200 * time.Microsecond
	// maxListedJobs is the number of running jobs that a node accepts in a heartbeat.
	maxListedJobs = 16_000
	// startDelay is how long after the start of a program a heartbeat is sent.
	startDelay = 25 * time.Millisecond
	// explainAfter is how long a run may make no progress before printing the reason, and
	// explainTimeout how long the node may take to give the reason.
	explainAfter   = time.Second
	explainTimeout = time.Second
)

// monitor sends the run's progress to the node in heartbeats, and obeys the responses. The run leases jobs
// ahead of time, so a leased job may have been cancelled or paused since.
type monitor struct {
	queue    Queue
	stop     context.CancelCauseFunc
	isRemote bool // the node is not the private node, which "run" starts on this machine
	// hasPrivateNode means that the node may end with this process, or with another run.
	hasPrivateNode bool
	logs           *logUploader

	sending chan struct{} // holds a token during a heartbeat
	started chan struct{} // holds a token after a program has started

	mu        sync.Mutex // guards the rest
	beat      api.RunHeartbeat
	running   map[jobs.ID]runningJob
	cancelled map[jobs.ID]bool
	isPaused  bool
	isHalted  bool
	hasNews   bool          // the state differs from the last heartbeat
	lastSent  time.Time     // when the last heartbeat began
	lastStart time.Time     // when a job last asked to start
	roundTrip time.Duration // the shortest so far
	isFailing bool          // the last heartbeat failed
}

type runningJob struct {
	start  time.Time
	slot   *slot
	cancel context.CancelCauseFunc
}

func newMonitor(e *engine) *monitor {
	m := &monitor{
		queue: e.queue, stop: e.stop, isRemote: e.Node != "", sending: make(chan struct{}, 1), started: make(chan struct{}, 1), running: map[jobs.ID]runningJob{}, cancelled: map[jobs.ID]bool{},
		hasPrivateNode: e.Inbox != "", logs: newLogUploader(e.queue, e.Worker),
		beat: api.RunHeartbeat{
			Run: e.tag, Invocation: rand.Text()[:12], Kind: e.Kind, Label: ClipName(e.Label), Worker: e.Worker, Slots: e.slotCount(), Total: int64(max(e.total, 0)), Growing: e.total < 0,
			Host: agent.Hostname(),
		},
	}
	if m.beat.Slots > 0 {
		m.beat.Hosts = e.pool.hostSlots()
	}
	return m
}

func (m *monitor) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	m.hasNews = true
}

// setTotal records the final number of inputs.
func (m *monitor) setTotal(total int) {
	m.update(func() { m.beat.Total, m.beat.Growing = int64(total), false })
}

// setSlots records the number of slots and their machines, and returns the number of inputs, or -1 if more may follow.
func (m *monitor) setSlots(n int, hosts []api.HostSlots) (total int) {
	m.update(func() {
		m.beat.Hosts = hosts
		if m.beat.Slots, total = n, int(m.beat.Total); m.beat.Growing {
			total = -1
		}
	})
	return total
}

func (m *monitor) raiseTotal(n int) {
	m.update(func() { m.beat.Total = max(m.beat.Total, int64(n)) })
}

// setLaunch describes the command of the run by a sample job, for the dashboard's "Reproduce locally".
func (m *monitor) setLaunch(p *plan, j *job) {
	m.update(func() {
		if len(p.Command) > 0 {
			m.beat.Program = p.Command[0]
		}
		switch m.beat.Dir = p.workDir; {
		case p.isInputInArgs:
		case j.IsFile:
			m.beat.Stdin = api.StdinFile
		default:
			m.beat.Stdin = api.StdinLine
		}
	})
}

func (m *monitor) setCounts(done, failed int) {
	m.update(func() { m.beat.Done, m.beat.Failed = int64(done), int64(failed) })
}

func (m *monitor) run(ctx context.Context) {
	var uploader sync.WaitGroup
	defer uploader.Wait()
	uploader.Go(func() { m.logs.run(ctx) })
	for ctx.Err() == nil {
		m.sendIf(ctx, func(age time.Duration) bool { return age >= heartbeatInterval || m.hasNews && age >= m.burstAge() })
		select {
		case <-m.started: // the node shows the job as queued until the next heartbeat
			_ = ctxtime.Sleep(ctx, startDelay) // the loop checks ctx
		case <-time.After(heartbeatTick):
		case <-ctx.Done():
		}
	}
}

// burstAge returns the shortest interval between heartbeats in a burst. m.mu is held.
func (m *monitor) burstAge() time.Duration {
	return burstStaleness + time.Duration(len(m.running))*stalenessPerJob
}

// end sends the last heartbeat, also after an interruption. Live logs end with the private node, so end
// lets their watchers fetch the last bytes.
func (m *monitor) end(ctx context.Context) {
	m.update(func() { m.beat.Ended = true })
	for began := time.Now(); ; time.Sleep(startDelay) {
		m.sendIf(context.WithoutCancel(ctx), func(time.Duration) bool { return !m.isFailing })
		if !m.hasPrivateNode || !m.logs.hasUnread() || time.Since(began) > logTimeout {
			return
		}
	}
}

// sendIf sends a heartbeat if isDue, which is called with m.mu held and the age of the last heartbeat.
func (m *monitor) sendIf(ctx context.Context, isDue func(age time.Duration) bool) {
	select {
	case m.sending <- struct{}{}:
		defer func() { <-m.sending }()
	case <-ctx.Done():
		return
	}
	m.mu.Lock()
	now := time.Now()
	if !isDue(now.Sub(m.lastSent)) {
		m.mu.Unlock()
		return
	}
	beat := m.beat
	for id, r := range m.running {
		if len(beat.Running) == maxListedJobs {
			break
		}
		beat.Running = append(beat.Running, api.RunningJob{ID: id.String(), Seconds: now.Sub(r.start).Seconds(), Host: r.slot.hostname(), Slot: r.slot.index + 1})
	}
	m.hasNews = false
	m.mu.Unlock()

	limited, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	control, cancelled, err := m.queue.Heartbeat(limited, beat)
	if control.Cancelled {
		m.stop(ErrCancelled)
	}
	if err == nil {
		m.logs.setWatched(control.Logs)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastSent, m.isFailing, m.isPaused = now, err != nil && ctx.Err() == nil, control.Paused
	if took := time.Since(now); err == nil && (m.roundTrip == 0 || took < m.roundTrip) {
		m.roundTrip = took
	}
	for _, id := range cancelled {
		m.cancelled[id] = true
		if r, ok := m.running[id]; ok {
			r.cancel(ErrJobCancelled)
		}
	}
}

// start waits until a job may start in s, and registers the job as running until done is called. The
// returned context ends if the job is cancelled.
func (m *monitor) start(ctx context.Context, id jobs.ID, s *slot) (_ context.Context, done func(), _ error) {
	asked := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	var allowed time.Duration
	if m.isRemote {
		allowed = stalenessRoundTrips * m.roundTrip
	}
	if asked.Sub(m.lastStart) < burstInterval {
		allowed = max(allowed, m.burstAge())
	}
	m.lastStart = asked
	isStale := func(time.Duration) bool { return !m.isFailing && asked.Sub(m.lastSent) > allowed }
	if isStale(0) {
		m.mu.Unlock()
		m.sendIf(ctx, isStale)
		m.mu.Lock()
	}
	for m.isPaused && !m.cancelled[id] && ctx.Err() == nil {
		m.mu.Unlock()
		_ = ctxtime.Sleep(ctx, heartbeatTick) // the loop checks ctx
		m.mu.Lock()
	}
	switch {
	case ctx.Err() != nil:
		return ctx, nil, context.Cause(ctx)
	case m.cancelled[id]:
		return ctx, nil, ErrJobCancelled
	case m.isHalted:
		return ctx, nil, errHalted
	}
	ctx, cancel := context.WithCancelCause(ctx)
	m.running[id], m.hasNews = runningJob{time.Now(), s, cancel}, true
	select {
	case m.started <- struct{}{}:
	default:
	}
	return ctx, func() {
		m.update(func() { delete(m.running, id) })
		cancel(nil)
	}, nil
}

// halt lets no more jobs start. With now it also stops the running ones, except the job spared.
func (m *monitor) halt(now bool, spared jobs.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isHalted = true
	for id, r := range m.running {
		if now && id != spared {
			r.cancel(errHalted)
		}
	}
}

// state reports whether a program is running on this machine, and whether the queue is paused.
func (m *monitor) state() (isBusy, isPaused bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.running) > 0, m.isPaused
}

// explainWaits reports to the observer why the run makes no progress, until ctx is done.
func (e *engine) explainWaits(ctx context.Context) {
	var reported string
	var last *job
	var since, asked time.Time
	for ctxtime.Sleep(ctx, heartbeatTick) == nil {
		reason := ""
		j := e.front.Load() // the job whose output is to be delivered next
		if isBusy, _ := e.monitor.state(); j == nil || j != last || isBusy {
			last, since = j, time.Now()
		} else if time.Since(since) < explainAfter || time.Since(asked) < explainAfter {
			continue
		} else {
			reason, asked = e.waitReason(ctx, j), time.Now()
		}
		if reason != reported && ctx.Err() == nil {
			reported = reason
			e.Observer.Waiting(reason)
		}
	}
}

// waitReason returns why a job waits, or "" if the reason is unknown.
func (e *engine) waitReason(ctx context.Context, j *job) string {
	if reason := j.waitReason.Load(); reason != nil {
		return *reason
	}
	if _, isPaused := e.monitor.state(); isPaused && e.Node == "" {
		return "The queue is paused; 'workmanager queue resume --node @own' continues the run."
	} else if isPaused {
		return "The queue is paused; 'workmanager queue resume' continues the run."
	}
	if e.hosts != nil {
		if reason := e.Hosts.State().Reason; reason != "" {
			return "Waiting for a slot (" + reason + ")."
		}
	}
	id := j.submitted.Load()
	if id == nil || e.Inbox != "" { // Inbox is set for the private node, where only this process runs the jobs
		return ""
	}
	limited, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	reason, _ := e.queue.Explain(limited, *id) // the reason is "" after an error
	if limited.Err() != nil {
		return "No node answers. The run continues when one does."
	}
	return reason
}
