package command

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// runnerFD is the socket to the Runner in the parent process, which sends commands and reads reports.
	runnerFD = 3
	// inspectInterval is how often the supervisor checks processes other than direct children.
	inspectInterval = time.Second
	// startReportDelay postpones the report of a start, so that a short program costs one message.
	startReportDelay = 10 * time.Millisecond
	// killTimeout bounds the wait for killed processes, which may be stuck in the kernel or belong to
	// another user.
	killTimeout = 3 * time.Second
	// groupTimeout bounds the wait for a killed group, which may contain another parent's zombie.
	groupTimeout = 250 * time.Millisecond
	// minPollDelay and maxPollDelay bound the backoff of a wait for processes that wait4 does not report.
	minPollDelay = 200 * time.Microsecond
	maxPollDelay = 50 * time.Millisecond
)

// Supervise runs the supervisor, the child process of a worker that starts all programs, if this process's only
// command-line argument is [Argument]. With initArgument, it runs a sandbox's PID 1. Otherwise it returns at once.
func Supervise() {
	if len(os.Args) == 2 && os.Args[1] == initArgument {
		sandboxInit()
	}
	if len(os.Args) != 2 || os.Args[1] != Argument {
		return
	}

	if _, err := syscall.Getsockname(runnerFD); err != nil {
		fmt.Fprintln(os.Stderr, "workmanager: this command is for workers only:", err)
		os.Exit(2)
	}

	closeDescriptorsOnExec()
	subreaperErr := errors.ErrUnsupported
	if os.Getenv(noSubreaperEnv) == "" {
		subreaperErr = becomeSubreaper()
	}

	// Only the Runner ends the supervisor. These signals are caught and dropped instead of ignored, because
	// programs would inherit SIG_IGN.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)

	s := &supervisor{reports: gob.NewEncoder(os.NewFile(runnerFD, "runner")), hasChild: make(chan struct{}, 1), programs: map[uint64]*program{}, groups: map[int]*program{}}
	s.spared = map[int]bool{}
	s.terminated = make(chan os.Signal, 1)
	signal.Notify(s.terminated, syscall.SIGTERM)
	s.inherited = inheritedDescriptors()
	if subreaperErr != nil {
		s.send(report{SubreaperError: subreaperErr.Error()})
	}

	shrinkResidentSet()
	go s.reap()
	go s.inspect()
	s.serve()
}

// closeDescriptorsOnExec hides all descriptors of this process, even if inherited, from programs.
func closeDescriptorsOnExec() {
	for _, fd := range openDescriptors() {
		syscall.CloseOnExec(fd)
	}
}

// supervisor is the state of the process that starts, stops and reaps a Runner's programs. No thread
// or descriptor per program is needed: one goroutine blocks in recvmsg and another in wait4.
type supervisor struct {
	hasChild   chan struct{}  // wakes supervisor.reap after a fork
	terminated chan os.Signal // receives this process's SIGTERM
	inherited  []uintptr      // see Runner.ExtraFiles

	forkMu sync.Mutex // held from a fork until the program is registered; taken before mu
	env    []string   // environment of the last start command; only the goroutine of supervisor.serve uses it
	held   []int      // the descriptor that Runner.Hold keeps open; only the goroutine of supervisor.serve uses it

	// mu guards the rest, and is held while a report is written, to keep a program's reports in order.
	mu           sync.Mutex
	reports      *gob.Encoder
	unreported   []*program          // programs whose start is not reported yet
	isReportDue  bool                // a timer will call reportStarts
	programs     map[uint64]*program // by ID; a program stays until its group is gone
	groups       map[int]*program    // the same programs, by PID
	spared       map[int]bool        // the groups of finished programs that get no more signals; see Command.SparesGroup
	isSuspended  bool
	keepsOrphans bool // at exit, spare the children of programs that have ended

	isWatched      bool // the watchdog is running; see watchdog.go
	missedRenewals int
}

// program is a process group, whose leader may have exited.
type program struct {
	id            uint64
	pid           int
	start         time.Time
	hasExited     bool
	isStopped     bool // opStop has sent SIGTERM; not a job-control stop
	needsTerminal bool // the program was killed for using the terminal
	keepsChildren bool // see Command.KeepChildren
	isExclusive   bool // see Runner.Exclusive
}

// serve executes commands until the Runner is gone.
func (s *supervisor) serve() {
	socket := &controlReader{oob: make([]byte, syscall.CmsgSpace(3*4)*maxStarting)}
	for decoder := gob.NewDecoder(socket); ; {
		var o controlMessage
		err := decoder.Decode(&o)
		if err == nil && o.Op == opStart {
			s.start(o, socket.take(3))
			continue
		}

		s.mu.Lock()
		switch {
		case err != nil:
			s.exit()
		case o.Op == opStop:
			s.stop(o)
		case o.Op == opFinish:
			s.finish(o)
		case o.Op == opRenew:
			s.renew()
		case o.Op == opHold:
			s.hold(socket.take(1))
		case o.Op == opTerminate:
			go s.terminate(o.Grace)
		default:
			s.setSuspended(o.Op == opSuspend)
			s.send(report{ID: o.ID})
		}
		s.mu.Unlock()
	}
}

// controlReader reads the socket and queues the descriptors that arrive.
type controlReader struct {
	oob []byte
	fds []int
}

// take removes up to n descriptors from the queue.
func (r *controlReader) take(n int) []int {
	n = min(n, len(r.fds))
	taken := slices.Clone(r.fds[:n])
	r.fds = slices.Delete(r.fds, 0, n)
	return taken
}

func (r *controlReader) Read(p []byte) (int, error) {
	n, oobn, _, _, err := syscall.Recvmsg(runnerFD, p, r.oob, receiveFlags)
	switch {
	case err == syscall.EINTR:
		return r.Read(p)
	case err != nil:
		return 0, err
	case n == 0:
		return 0, io.EOF
	}

	messages, err := syscall.ParseSocketControlMessage(r.oob[:oobn])
	for _, m := range messages {
		fds, err := syscall.ParseUnixRights(&m)
		if err != nil {
			return 0, err
		}
		// Without MSG_CMSG_CLOEXEC, set close-on-exec here. Only this goroutine forks, so no program can inherit
		// the descriptors in the meantime.
		if receiveFlags == 0 {
			for _, fd := range fds {
				syscall.CloseOnExec(fd)
			}
		}
		r.fds = append(r.fds, fds...)
	}

	return n, err
}

func (s *supervisor) send(r report) {
	if s.reports.Encode(r) != nil {
		s.exit()
	}
}

func (s *supervisor) exit() {
	if s.keepsOrphans {
		s.killRunning()
	} else {
		s.killAll()
	}
	if s.isWatched {
		fmt.Fprint(os.Stderr, StoppedLine)
	}
	os.Exit(0)
}

// killRunning kills the programs that have not ended, with their descendants.
func (s *supervisor) killRunning() {
	if len(s.groups) == 0 {
		return
	}
	tree := newProcessTree(listProcesses())
	for group := range s.groups {
		sendSignal(-group, syscall.SIGKILL)
		for _, p := range tree.descendants(group) {
			sendSignal(p.pid, syscall.SIGKILL)
		}
	}
}

// start executes opStart. It does not hold s.mu during the fork, so that other programs are reaped meanwhile.
func (s *supervisor) start(o controlMessage, fds []int) {
	s.forkMu.Lock()
	defer s.forkMu.Unlock()
	if o.HasEnv {
		s.env = (&exec.Cmd{Env: append([]string{}, o.Env...)}).Environ() // removes duplicates
	}

	p := &program{id: o.ID, start: time.Now(), keepsChildren: o.KeepChildren, isExclusive: o.KillAll}
	// If fewer than three descriptors arrived, the kernel dropped the others because this process has too many open files.
	var err error = syscall.EMFILE
	if len(fds) == 3 {
		p.pid, err = syscall.ForkExec(o.Path, o.Args, &syscall.ProcAttr{
			Dir: o.Dir, Env: append(s.env, o.ExtraEnv...), Files: append([]uintptr{uintptr(fds[0]), uintptr(fds[1]), uintptr(fds[2])}, s.inherited...),
			Sys: &syscall.SysProcAttr{Setpgid: true},
		})
	}
	for _, fd := range fds {
		_ = syscall.Close(fd) // the program has copies
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.keepsOrphans = s.keepsOrphans || o.KeepChildren
	if err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		s.send(report{ID: o.ID, Error: err.Error(), Errno: errno})
		return
	}

	if old := s.groups[p.pid]; old != nil { // the PID was reused, so the old group is gone
		s.removeProgram(old)
	}
	delete(s.spared, p.pid)
	s.programs[p.id], s.groups[p.pid] = p, p
	if s.isSuspended {
		sendSignal(-p.pid, syscall.SIGSTOP)
	}

	select {
	case s.hasChild <- struct{}{}:
	default:
	}

	s.unreported = append(s.unreported, p)
	if len(s.unreported) >= maxStarting/2 {
		s.reportStarts()
	} else if !s.isReportDue {
		s.isReportDue = true
		time.AfterFunc(startReportDelay, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.isReportDue = false
			s.reportStarts()
		})
	}
}

func (s *supervisor) reportStarts() {
	for _, p := range s.unreported {
		s.send(report{ID: p.id, PID: p.pid, IsRunning: true})
	}
	s.unreported = s.unreported[:0]
}

func (s *supervisor) removeProgram(p *program) {
	delete(s.programs, p.id)
	delete(s.groups, p.pid)
}

func (s *supervisor) stop(o controlMessage) {
	p := s.programs[o.ID]
	// ESRCH means that s.reap has already reaped the program, and is waiting for s.mu to set hasExited.
	if p == nil || p.hasExited || syscall.Kill(p.pid, 0) == syscall.ESRCH {
		return
	}

	p.isStopped = true
	if o.Grace != NoGrace {
		sendSignal(-p.pid, syscall.SIGTERM)
		sendSignal(-p.pid, syscall.SIGCONT)
	}

	time.AfterFunc(o.Grace, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !p.hasExited {
			sendSignal(p.pid, syscall.SIGKILL) // only the leader; opFinish kills the rest of the group later
		}
	})
}

// finish kills the rest of an exited program's group, or with KillAll every descendant of the supervisor.
func (s *supervisor) finish(o controlMessage) {
	if o.KillAll {
		s.killAll()
	}

	p := s.programs[o.ID]
	if p == nil {
		s.send(report{ID: o.ID})
		return
	}

	s.removeProgram(p)
	if o.SpareGroup {
		s.spared[p.pid] = true
		s.send(report{ID: o.ID, NeedsTerminal: p.needsTerminal})
		return
	}

	if !o.KillAll {
		sendSignal(-p.pid, syscall.SIGKILL)
	}

	go func() {
		waitUntil(groupTimeout, func() bool { return !groupExists(p.pid) })
		s.mu.Lock()
		defer s.mu.Unlock()
		s.send(report{ID: o.ID, NeedsTerminal: p.needsTerminal})
	}()
}

// waitUntil polls isDone for at most timeout.
func waitUntil(timeout time.Duration, isDone func() bool) {
	deadline := time.Now().Add(timeout)
	for delay := minPollDelay; !isDone() && time.Now().Before(deadline); delay = min(2*delay, maxPollDelay) {
		time.Sleep(delay)
	}
}

// listControlled returns the descendants that are not in a spared group.
func (s *supervisor) listControlled() []process {
	return slices.DeleteFunc(listDescendants(os.Getpid()), func(p process) bool { return s.spared[p.group] })
}

// killAll kills and reaps all descendants but the spared groups, without reports.
func (s *supervisor) killAll() {
	var victims []process
	if reapZombies() {
		victims = s.listControlled() // list them before their parents die, since only a subreaper adopts orphans
	}
	for group := range s.groups {
		sendSignal(-group, syscall.SIGKILL)
	}

	waitUntil(killTimeout, func() bool {
		for _, p := range victims {
			sendSignal(p.pid, syscall.SIGKILL)
		}
		if !reapZombies() {
			return true
		}
		victims = s.listControlled()
		return len(victims) == 0 && len(s.spared) > 0
	})
	reapZombies() // victims that have died since the last call
}

// reapZombies reaps the children that have exited, and reports whether others remain.
func reapZombies() bool {
	for {
		if pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 && err != syscall.EINTR {
			return err == nil
		}
	}
}

func (s *supervisor) setSuspended(isSuspended bool) {
	s.isSuspended = isSuspended
	sig := syscall.SIGCONT
	if isSuspended {
		sig = syscall.SIGSTOP
	}
	for group := range s.groups {
		sendSignal(-group, sig)
	}

	// Signal the descendants that have left their process groups. They can fork until they are stopped, so when
	// suspending, repeat until a scan finds no new one.
	seen := map[int]bool{}
	waitUntil(killTimeout, func() bool {
		before := len(seen)
		for _, p := range s.listControlled() {
			if s.groups[p.group] == nil && !seen[p.pid] {
				seen[p.pid] = true
				sendSignal(p.pid, sig)
			}
		}
		return !isSuspended || len(seen) == before
	})
}

// reap waits for programs and for orphans.
func (s *supervisor) reap() {
	for {
		var status syscall.WaitStatus
		var usage syscall.Rusage
		pid, err := syscall.Wait4(-1, &status, syscall.WUNTRACED, &usage)
		if err == syscall.ECHILD {
			<-s.hasChild
		}
		if err != nil {
			continue
		}

		s.mu.Lock()
		// An unknown PID is an orphan, or a program that s.start has not registered yet. Taking forkMu waits for that.
		if s.groups[pid] == nil {
			s.mu.Unlock()
			s.forkMu.Lock()
			s.mu.Lock()
			s.forkMu.Unlock()
		}

		switch p := s.groups[pid]; {
		case status.Stopped():
			// The terminal stops the whole group when any member tries to use the terminal.
			if group, _ := syscall.Getpgid(pid); s.groups[group] != nil && isTerminalStop(status.StopSignal()) {
				s.groups[group].killForTerminalUse()
			}
		case p == nil || p.hasExited:
		case status.Exited() || status.Signaled():
			s.reportExit(p, status, &usage)
		}
		s.mu.Unlock()
	}
}

func (s *supervisor) reportExit(p *program, status syscall.WaitStatus, usage *syscall.Rusage) {
	p.hasExited = true
	s.unreported = slices.DeleteFunc(s.unreported, func(other *program) bool { return other == p })
	r := report{
		ID: p.id, PID: p.pid, Code: max(status.ExitStatus(), 0), Signal: max(status.Signal(), 0), Stopped: p.isStopped, NeedsTerminal: p.needsTerminal,
		Start: p.start.UnixNano(), Took: time.Since(p.start), Usage: usageOf(usage),
	}
	mustEndGroup := !p.keepsChildren || p.isStopped || p.needsTerminal
	r.HasGroup = mustEndGroup && groupExists(p.pid)
	if p.isExclusive && !r.HasGroup {
		r.HasGroup = reapZombies()
	}
	if !r.HasGroup {
		s.removeProgram(p)
	}
	s.send(r)
}

// killForTerminalUse kills a program that would wait for the terminal forever.
func (p *program) killForTerminalUse() {
	p.needsTerminal = true
	sendSignal(-p.pid, syscall.SIGKILL)
}

// inspect polls for two events that wait4 does not report. It forgets process groups that have become empty,
// before their IDs are reused. It also kills a program that is still running while one of its descendants is stopped
// for using the terminal, as happens under timeout(1).
func (s *supervisor) inspect() {
	tty, err := syscall.Open("/dev/tty", syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	hasTerminal := err == nil
	if hasTerminal {
		_ = syscall.Close(tty) // nothing was read
	}

	var nextScan time.Time
	for now := range time.Tick(inspectInterval) {
		s.mu.Lock()
		for _, p := range s.programs {
			if p.hasExited && !p.needsTerminal && !groupExists(p.pid) {
				s.removeProgram(p)
			}
		}
		maps.DeleteFunc(s.spared, func(group int, _ bool) bool { return !groupExists(group) })
		shouldScan := hasTerminal && len(s.programs) > 0 && !s.isSuspended && now.After(nextScan)
		s.mu.Unlock()
		if !shouldScan {
			continue
		}

		tree := newProcessTree(listProcesses())
		nextScan = now.Add(min(100*time.Since(now), 10*time.Second)) // scanning uses about 1 % of a CPU

		s.mu.Lock()
		for _, p := range s.programs {
			if !p.hasExited && slices.ContainsFunc(tree.descendants(p.pid), func(d process) bool { return isTerminalStop(d.stopSignal) }) {
				p.killForTerminalUse()
			}
		}
		s.mu.Unlock()
	}
}
