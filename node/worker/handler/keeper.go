package handler

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/web/api/handlerwire"
)

const (
	// maxFailures is how many processes in a row may end without a job before a keeper (see runKeeper) counts as unhealthy.
	maxFailures = 5
	// maxBackoffFactor bounds the pause before a start, in units of Timing.Pause.
	maxBackoffFactor = 30
	// helloWarningDelay is how long to wait for a process's hello frame before logging a warning.
	helloWarningDelay = 10 * time.Second
	// stableTime is how long a process must survive after its hello for the start to count as successful, even without
	// a job.
	stableTime = 10 * time.Second

	helloHint = "the script must call work() of a current client file, since an older one leases jobs by itself, " +
		"and a wrapper such as 'npm start' must not close the descriptor in " + handlerwire.Variable
)

// StartError reports that a process failed to start, or ended before its first job.
type StartError struct {
	Err    error
	Output []byte // the end of its stdout and stderr
}

func (e *StartError) Error() string { return e.Err.Error() }
func (e *StartError) Unwrap() error { return e.Err }

// addKeepers starts goroutines that each keep one process running. p.mu is held.
func (p *Pool) addKeepers(n int) {
	p.healthy += n
	for range n {
		p.keepers.Go(p.runKeeper)
	}
}

// runKeeper runs one process after another until the pool is retired. The pool fails when no keeper is healthy.
func (p *Pool) runKeeper() {
	timing := p.cfg.Timing
	failures, isHealthy := 0, true
	deadline := time.Now().Add(timing.StartLimit)

	for !isClosed(p.retired) {
		err := p.runProcess(deadline, func() {
			if !isHealthy {
				isHealthy = true
				p.recordHealth(nil)
			}
		})
		if err == nil {
			failures = 0
			deadline = time.Now().Add(timing.StartLimit)
			continue
		}

		failures++
		pause := timing.Pause * time.Duration(min(1<<min(failures-1, maxFailures)-1, maxBackoffFactor))
		next := time.Now().Add(pause)
		isFinal := !p.cfg.RetriesFirstStart && !isClosed(p.ready) // the pool's first start has failed, and is not retried
		if isFinal || failures >= maxFailures || next.After(deadline) {
			deadline = next.Add(timing.StartLimit)
			if isHealthy {
				isHealthy = false
				p.recordHealth(err)
			}
		}

		if !isClosed(p.retired) {
			p.cfg.Log.Warn("a handler process has failed; starting another", "err", err, "output", CauseLine(err.Output), "pause", pause)
		}
		select {
		case <-time.After(pause):
		case <-p.retired:
		}
	}
}

// recordHealth records that a keeper has become unhealthy because of err, or healthy again if err is nil. If no healthy
// keeper is left, it retires the pool with err.
func (p *Pool) recordHealth(err *StartError) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.healthy++
		return
	}
	p.healthy--
	if p.healthy == 0 && !isClosed(p.retired) {
		p.err = err
		p.retire()
	}
}

// runProcess runs one process, which must send its hello by the deadline, and calls onHello if it does. It returns nil
// if the process read a job, survived for stableTime, or was stopped on purpose. A process that is replaced early may
// still be running then.
func (p *Pool) runProcess(deadline time.Time, onHello func()) *StartError {
	p.mu.Lock()
	generation := p.generation
	p.mu.Unlock()
	c, err := p.cfg.Command()
	if err != nil {
		return &StartError{Err: err}
	}
	proc, err := startProcess(c, p.cfg.Timing.Grace, p.cfg.Log)
	if err != nil {
		return &StartError{Err: fmt.Errorf("start a handler process: %w", err)}
	}
	hello, err := p.awaitHello(proc, deadline)
	var m *member
	if err == nil {
		m, err = p.addMember(proc, hello, generation)
	}
	if err != nil {
		proc.kill(err)
		<-proc.ended
		return &StartError{err, proc.output.recent.Last(recentBytes)}
	}
	onHello()
	admitted := time.Now()
	stable := time.AfterFunc(stableTime, p.setStable)
	select {
	case <-proc.ended:
	case <-m.replaced:
		p.keepers.Go(func() {
			<-proc.ended
			p.mu.Lock()
			defer p.mu.Unlock()
			p.removeMember(m)
		})
		return nil
	}

	stable.Stop()
	if proc.hasReadJob {
		p.setStable()
	}

	p.mu.Lock()
	wasStopped := isClosed(p.retired) || generation != p.generation
	isExpected := m.isDraining // the pool had asked the process to end
	p.removeMember(m)
	p.mu.Unlock()
	if !wasStopped && !proc.hasReadJob && time.Since(admitted) < stableTime {
		return &StartError{fmt.Errorf("the handler process has ended before its first job: %w", proc.err), proc.output.recent.Last(recentBytes)}
	}
	if !isExpected {
		p.cfg.Log.Warn("a handler process has ended", "err", proc.err)
	}
	return nil
}

// removeMember forgets a process that has ended. p.mu is held.
func (p *Pool) removeMember(m *member) {
	p.members = slices.DeleteFunc(p.members, func(other *member) bool { return other == m })
	p.dispatch()
}

func (p *Pool) awaitHello(proc *process, deadline time.Time) (hello handlerwire.Frame, _ error) {
	warning, expired := time.After(helloWarningDelay), time.After(time.Until(deadline))
	for {
		select {
		case hello = <-proc.hello:
			return hello, nil
		case <-warning:
			p.cfg.Log.Warn("a handler process is still starting", "limit", p.cfg.Timing.StartLimit, "hint", "unless its start is slow, "+helloHint)
		case <-expired:
			return hello, fmt.Errorf("the handler process has not said hello within %s: %s", p.cfg.Timing.StartLimit, helloHint)
		case <-p.retired:
			return hello, errors.New("the worker is stopping")
		case <-proc.ended:
			switch {
			case len(proc.hello) > 0:
				return <-proc.hello, nil
			case proc.err == errExited:
				return hello, fmt.Errorf("the handler process has exited without a hello: %s", helloHint)
			}
			return hello, fmt.Errorf("the handler process has ended before its hello: %w", proc.err)
		}
	}
}

// addMember makes a process a member if its hello is valid. generation is the pool's generation before the process
// started.
func (p *Pool) addMember(proc *process, hello handlerwire.Frame, generation int) (*member, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := checkHello(hello, p.kinds); err != nil {
		return nil, fmt.Errorf("invalid hello from the handler process: %w", err)
	}

	m := &member{process: proc, capacity: max(1, min(hello.Concurrency, p.cfg.PerProcess, p.cfg.Slots)), replaced: make(chan struct{})}
	p.members = append(p.members, m)
	if generation != p.generation || isClosed(p.retired) {
		m.drain()
	}

	if !isClosed(p.ready) {
		if p.kinds == nil {
			p.kinds = slices.Compact(slices.Sorted(slices.Values(hello.Kinds)))
		}
		if m.capacity < min(p.cfg.PerProcess, p.cfg.Slots) {
			p.cfg.Log.Warn("the script's concurrency is below --per-process; starting more processes", "concurrency", m.capacity, "per_process", p.cfg.PerProcess)
		}
		p.addKeepers((p.cfg.Slots - 1) / m.capacity)
		close(p.ready)
	}

	p.dispatch()
	return m, nil
}

func checkHello(hello handlerwire.Frame, required []string) error {
	if hello.Protocol != handlerwire.Protocol {
		return fmt.Errorf("it has protocol %d, and this worker speaks %d", hello.Protocol, handlerwire.Protocol)
	}
	if len(hello.Kinds) == 0 {
		return errors.New("it names no kinds")
	}

	for _, kind := range hello.Kinds {
		if err := jobs.CheckKind("hello", kind); err != nil {
			return err
		}
	}

	for _, kind := range required {
		if !slices.Contains(hello.Kinds, kind) {
			return fmt.Errorf("it has no handler for the kind %s", kind)
		}
	}
	return nil
}
