package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/pool"
)

// Config lists the hosts of a run.
type Config struct {
	// Hosts has the machines that run jobs or, with Slurm, the login node. Without one, Slurm's
	// commands run on this machine.
	Hosts []Spec
	Slurm *Slurm
	// Slots returns the number of slots of a host. count is Spec.Count, and memory is in bytes, 0 if unknown.
	Slots func(count, cpus int, memory int64) (int, error)
	// GPUs is the number of devices that each slot needs for itself.
	GPUs int
	// Version is the version of this build.
	Version string
	// OnLogin, unless nil, is called when a login that may prompt begins or ends.
	OnLogin func(isActive bool)
}

// Plan is what each host needs before its first job.
type Plan struct {
	Setup
	Files   []File // not sent to a host that shares WorkDir
	Sharing pool.Sharing
	WorkDir string // the run's directory
}

// Pool hands out the slots of hosts. Its methods are called concurrently.
type Pool interface {
	// Add offers a new host. Remove follows when its link has ended.
	Add(*Host)
	Remove(*Host)
	// Waiting returns the number of jobs that wait for a slot.
	Waiting() int
	// Notice reports an event to the user.
	Notice(text string)
}

const (
	// maxLogins bounds concurrent logins. By default, sshd drops some connections beyond ten.
	maxLogins = 8
	// The delay before a reconnection doubles from minBackoff. A link that lasted stableTime resets it.
	minBackoff, maxBackoff = 250 * time.Millisecond, 30 * time.Second
	stableTime             = 10 * time.Second
	// outageTimeout is how long a run waits when all hosts that had worked are unreachable. A laptop
	// needs some of that time to find its network after a sleep.
	outageTimeout = 45 * time.Second
	// maxOutageBackoff replaces maxBackoff while no host is connected.
	maxOutageBackoff = 4 * time.Second
)

// Group opens and maintains the links of a run.
type Group struct {
	cfg      Config
	logins   chan struct{} // a semaphore
	terminal chan struct{} // a semaphore for the one login that may prompt
	// isSlurmLocal means that Slurm's commands run on this machine, not on a remote login node.
	isSlurmLocal bool

	// Run sets these.
	plan Plan
	pool Pool

	copyNotice, idleGPUNotice, gpuListNotice sync.Once

	stopping sync.WaitGroup // waits for the commands of closed links

	mu      sync.Mutex // guards the rest
	sources []*source
	hosts   []*Host   // all open links
	prompts int       // the logins in progress that may prompt
	lastUp  time.Time // when a source was last seen connected
}

// source is the state of one entry of Config.Hosts: a host, or the login node that provides Slurm allocations.
type source struct {
	name        string
	state       sourceState
	reason      string // what the source is waiting for or why it has failed, for the user; may be ""
	needsPrompt bool   // a login without prompts was denied; only the source's goroutine uses it
}

type sourceState int

const (
	connecting    sourceState = iota // the first attempt is in progress
	unreachable                      // no attempt has succeeded yet
	connected                        // the link is up
	awaitingGrant                    // connected, and Slurm is likely to grant an allocation soon
	reconnecting                     // the first attempt after a loss is due or in progress
	lost                             // the first attempt to reconnect has failed
	ended                            // the source will provide no further host
)

func (s sourceState) isConnected() bool { return s == connected || s == awaitingGrant }

// afterSession returns the state that follows the end of a link or a failed attempt.
func (s sourceState) afterSession(wasConnected, isFinal bool) sourceState {
	switch {
	case isFinal:
		return ended
	case wasConnected:
		return reconnecting
	case s == connecting || s == unreachable:
		return unreachable
	}
	return lost
}

// NewGroup returns a group that is not connected yet.
func NewGroup(cfg Config) *Group {
	isSlurmLocal := cfg.Slurm != nil && len(cfg.Hosts) == 0
	if isSlurmLocal {
		cfg.Hosts = []Spec{{Name: "slurm", Command: []string{"/bin/sh"}}}
	}

	cfg.Hosts = slices.Clone(cfg.Hosts)
	g := &Group{cfg: cfg, isSlurmLocal: isSlurmLocal, logins: make(chan struct{}, maxLogins), terminal: make(chan struct{}, 1)}

	seen := map[string]int{}
	for i := range cfg.Hosts {
		spec := &cfg.Hosts[i]
		seen[spec.Name]++
		if seen[spec.Name] > 1 {
			spec.Name += fmt.Sprintf(" (%d)", seen[spec.Name])
		}
		g.sources = append(g.sources, &source{name: spec.Name, state: connecting, reason: "connecting"})
	}
	return g
}

// Run adds hosts to p until ctx is done. It returns when all commands have exited.
func (g *Group) Run(ctx context.Context, plan Plan, p Pool) {
	g.plan, g.pool = plan, p

	var connectLoops sync.WaitGroup
	for i, spec := range g.cfg.Hosts {
		s := g.sources[i]
		connectLoops.Go(func() {
			var previous time.Time // when the previous link was opened
			g.keepConnected(ctx, s, func(onUp func()) error {
				h, err := g.login(ctx, s, spec)
				if err != nil {
					return err
				}
				defer g.track(h)()

				if g.cfg.Slurm != nil {
					return g.provideSlurmHosts(ctx, s, h, onUp)
				}

				h.Name = spec.Name
				h.isSSH = spec.configCommand != nil
				h.hasCrashed = !previous.IsZero() && h.hasCrashedSince(previous)
				previous = time.Now()
				return g.addHost(h, spec.Count, onUp)
			})
		})
	}

	connectLoops.Wait()
	g.stopping.Wait()
}

func (g *Group) update(change func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	change()
}

// keepConnected calls session until ctx is done or an error is permanent. A session calls onUp when it is
// connected, and returns why it ended. Each outage is reported once.
func (g *Group) keepConnected(ctx context.Context, s *source, session func(onUp func()) error) {
	isReported := false
	for backoff := time.Duration(0); ; {
		var upSince time.Time
		err := session(func() {
			upSince = time.Now()
			if isReported {
				g.pool.Notice(s.name + ": connected")
			}
			isReported = false
			g.update(func() { s.state, s.reason = connected, "" })
		})
		if ctx.Err() != nil {
			return
		}

		wasUp := !upSince.IsZero()
		isClosedByRun := errors.Is(err, ErrSetAside) || errors.Is(err, ErrReleased) // the run itself closed the link
		isFinal := isClosedByRun || isPermanent(err)
		switch {
		case isClosedByRun:
		case wasUp && !isFinal:
			g.pool.Notice(fmt.Sprintf("%s: connection lost: %v; its jobs run again", s.name, err))
		case !isReported || isFinal:
			g.pool.Notice(fmt.Sprintf("%s: %v", s.name, err))
		}
		isReported = true

		backoff = min(max(2*backoff, minBackoff), maxBackoff)
		if wasUp && time.Since(upSince) > stableTime {
			backoff = minBackoff
		}

		g.update(func() {
			s.state = s.state.afterSession(wasUp, isFinal)
			s.reason = err.Error()
			if wasUp {
				g.lastUp = time.Now()
			}
			if s.state != unreachable && g.isRecentOutage() {
				backoff = min(backoff, maxOutageBackoff)
			}
		})

		if isFinal || ctxtime.Sleep(ctx, backoff) != nil {
			return
		}
	}
}

// isRecentOutage reports whether the last connected source was lost within outageTimeout. g.mu is held.
func (g *Group) isRecentOutage() bool {
	isAnyConnected := slices.ContainsFunc(g.sources, func(s *source) bool { return s.state.isConnected() })
	return !isAnyConnected && time.Since(g.lastUp) < outageTimeout
}

// login connects to a host from this machine. Several ssh commands that prompt at once would read
// each other's answers. So a login first tries without prompts, and if that is denied, waits for its
// turn at the terminal. BatchMode, which disables prompts, does not apply to a jump host.
func (g *Group) login(ctx context.Context, s *source, spec Spec) (*Host, error) {
	isFirst := s.state == connecting // no lock is needed, because only this goroutine changes s.state
	if spec.batchCommand == nil {    // the command has no variant without prompts
		return g.startLogin(ctx, s, spec.Command, g.logins, isFirst)
	}
	mayPrompt := isFirst && spec.mayUseJumpHost(ctx)
	isOnlyPrompt := mayPrompt && len(g.sources) == 1 // no other login can compete for the terminal
	if !s.needsPrompt && !isOnlyPrompt {
		h, err := g.startLogin(ctx, s, spec.batchCommand, g.logins, mayPrompt)
		_, s.needsPrompt = errors.AsType[deniedError](err)
		if !s.needsPrompt {
			return h, err
		}
	}
	return g.startLogin(ctx, s, spec.Command, g.terminal, true)
}

// startLogin runs a login command, and holds a token of the semaphore until a shell responds.
func (g *Group) startLogin(ctx context.Context, s *source, args []string, semaphore chan struct{}, mayPrompt bool) (*Host, error) {
	countPrompts := func(n int) {
		if mayPrompt && g.cfg.OnLogin != nil {
			g.update(func() {
				g.prompts += n
				g.cfg.OnLogin(g.prompts > 0)
			})
		}
	}
	countPrompts(1)
	endPrompt := sync.OnceFunc(func() { countPrompts(-1) })
	defer endPrompt()

	select {
	case semaphore <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	release := sync.OnceFunc(func() { <-semaphore })
	defer release()

	shell, err := startProcess(args, nil)
	if err != nil {
		return nil, err
	}
	return connect(ctx, shell, g.cfg.Version, func(isSending bool) {
		release()
		endPrompt()
		if isSending {
			g.update(func() { s.reason = "sending workmanager, once" })
		}
	})
}

// track registers an open link until the returned function closes it.
func (g *Group) track(h *Host) (closeLink func()) {
	g.update(func() { g.hosts = append(g.hosts, h) })
	return func() {
		g.update(func() { g.hosts = slices.DeleteFunc(g.hosts, func(other *Host) bool { return other == h }) })
		g.stopping.Go(func() { _ = h.closeAndWait(errClosed) }) // closeAndWait only returns its argument
	}
}

// addHost prepares a host and keeps it in the pool until its link ends. It returns why the link ended.
func (g *Group) addHost(h *Host, count int, onUp func()) (err error) {
	if h.Slots, err = g.cfg.Slots(count, h.info.CPUs, h.info.Memory); err != nil {
		return &permanentError{err}
	}
	if err = g.assignGPUs(h, count); err == nil {
		err = g.prepare(h)
	}
	if h.IsClosed() {
		return h.reason()
	} else if err != nil {
		return err
	}

	g.pool.Add(h)
	onUp()
	<-h.conn.ctx.Done()
	g.pool.Remove(h)
	return h.reason()
}

func (g *Group) prepare(h *Host) (err error) {
	p := g.plan
	// Under Slurm, a job may run srun itself. Without SLURM_OVERLAP, that srun waits for the CPUs of the far end's step.
	if h.job != nil {
		p.Env = append([]string{"SLURM_OVERLAP=1"}, p.Env...)
	}

	if p.Sharing != pool.NotShared {
		if h.IsShared, err = h.sharesDir(h.conn.ctx, p.WorkDir, p.Sharing == pool.Shared); err != nil {
			return err
		}
	}
	switch {
	case h.IsShared:
		p.Files = nil
	case p.Sharing == pool.Shared:
		return &permanentError{fmt.Errorf("the host does not share the directory %s; leave out --shared-fs to copy the files", p.WorkDir)}
	case p.Sharing == pool.MaybeShared:
		g.copyNotice.Do(func() {
			g.pool.Notice(fmt.Sprintf("%s does not share the directory %s, so files are copied; name result files with --return", h.Name, p.WorkDir))
		})
	}

	return h.setUp(h.conn.ctx, p.Setup, p.Files)
}

// State describes the hosts that the pool does not have yet.
type State struct {
	// IsExpected means that a host is likely to be added within seconds.
	IsExpected bool
	// Reason describes what the group is waiting for, or is "".
	Reason string
	// Err is set if no host is connected and none can be expected.
	Err error
}

func (g *Group) State() (state State) {
	const maxListed = 3

	g.mu.Lock()
	defer g.mu.Unlock()
	var reasons []string
	canExpectHost := false
	for _, s := range g.sources {
		switch s.state {
		case connecting, awaitingGrant:
			state.IsExpected = true
			canExpectHost = true
		case connected, reconnecting:
			canExpectHost = true
		case lost:
			canExpectHost = canExpectHost || time.Since(g.lastUp) < outageTimeout
		}
		if s.reason != "" {
			reasons = append(reasons, s.name+": "+s.reason)
		}
	}

	state.Reason = strings.Join(reasons[:min(len(reasons), maxListed)], "; ")
	if len(reasons) > maxListed {
		state.Reason += fmt.Sprintf("; and %d more", len(reasons)-maxListed)
	}
	if !canExpectHost {
		state.Err = fmt.Errorf("no host can run the jobs (%s)", cmp.Or(state.Reason, "all are gone"))
	}
	return state
}

// SetSuspended stops or continues the programs on all hosts. A suspended host waits for this
// process without a time limit.
func (g *Group) SetSuspended(isSuspended bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	var calls sync.WaitGroup
	g.update(func() {
		for _, h := range g.hosts {
			calls.Go(func() { _ = h.call(ctx, routeSuspend, bytes.NewReader(encodeMessage(isSuspended))) }) // after an error, the link times out
		}
	})
	calls.Wait()
}
