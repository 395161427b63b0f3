package command

import (
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	programStdin, programStdout, programStderr = 3, 4, 5
	// spareProcesses is how far the kernel's limit lies above a program's: it also counts the
	// threads of process 1, and a program must get beyond its own for the reason to be known.
	spareProcesses = 32
)

// sandboxInit is process 1 of a sandbox. It does not return.
func sandboxInit() {
	var o initOrder
	if os.Getpid() != 1 || gob.NewDecoder(os.Stdin).Decode(&o) != nil {
		fmt.Fprintln(os.Stderr, "workmanager: this command is for workers only")
		os.Exit(2)
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // until the worker is gone
		os.Exit(1)
	}()
	r, err := o.run()
	if err != nil {
		r.Error = err.Error()
	}
	_ = gob.NewEncoder(os.Stdout).Encode(r) // or the worker is gone
	os.Exit(0)
}

func (o *initOrder) run() (r initReport, err error) {
	keepDescriptors()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	if err := cmp.Or(makeRoot(o.Dir, o.Limits.Memory), makeLoopback()); err != nil {
		return r, err
	}
	m, err := newMeter(o.Limits)
	if err != nil {
		return r, err
	}
	if o.ListChanges {
		changes := watchChanges(SandboxDir)
		defer func() { r.Exit.Changed = changes() }()
	}
	var pid int
	started := make(chan struct{})
	go func() {
		defer close(started)
		runtime.LockOSThread() // for good: it gives up what the program must not inherit
		pid, r.Errno, err = o.start()
	}()
	if <-started; err != nil || r.Errno != 0 {
		return r, err
	}
	if r.Exit = watch(pid, m, stop); !r.Exit.Stopped && r.Exit.Limit == "" {
		o.watchChildren(&r.Exit, pid, m, stop)
	}
	return r, nil
}

// watchChildren waits until no child of the exited program holds stdout or stderr. The children
// that remain die with this process.
func (o *initOrder) watchChildren(e *Exit, group int, m *meter, stop <-chan os.Signal) {
	pipes := inodesOf(programStdout, programStderr)
	start, isStopped := time.Now(), false
	for e.Limit == "" && reapZombies() {
		holders := findHolders(inspectPipes(listDescendants(1)), pipes, group)
		if len(holders) == 0 { // a holder may have forked and exited during the scan
			holders = findHolders(inspectPipes(listDescendants(1)), pipes, group)
		}
		if len(holders) == 0 || isStopped || o.ChildWait > 0 && time.Since(start) >= o.ChildWait {
			e.Killed = names(holders)
			return
		}
		select {
		case <-stop:
			isStopped = true
		case <-time.After(meterInterval):
		}
		e.Limit, e.Memory = m.exceeded(), m.peak
	}
}

// start starts the program, or says why that refused. It is held at its first instruction to
// be given the limits that are those of a whole process, and must not be this one's.
func (o *initOrder) start() (pid int, refused syscall.Errno, err error) {
	if err := confineThread(o.CPUs); err != nil {
		return 0, 0, err
	}
	attr := &syscall.ProcAttr{Dir: SandboxDir, Env: o.Env, Files: []uintptr{programStdin, programStdout, programStderr}, Sys: &syscall.SysProcAttr{Setpgid: true, Ptrace: true}}
	if os.Geteuid() == 0 {
		attr.Sys.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		for _, fd := range attr.Files {
			var s unix.Stat_t
			if unix.Fstat(int(fd), &s) == nil && (s.Nlink == 0 || s.Mode&unix.S_IFMT == unix.S_IFIFO) {
				_ = unix.Fchown(int(fd), nobody, nobody) // or it cannot open /dev/stdout
			}
		}
	}
	if pid, err = syscall.ForkExec(o.Path, o.Args, attr); err != nil {
		refused, _ = errors.AsType[syscall.Errno](err)
		return 0, refused, err
	}
	if reap(pid).Signaled() { // the kernel gave up on the file halfway
		return 0, syscall.ENOEXEC, nil
	}
	var most unix.Rlimit
	err = unix.Getrlimit(unix.RLIMIT_NPROC, &most)
	n := min(most.Max, uint64(o.Limits.Processes+spareProcesses))
	if err = cmp.Or(err,
		unix.Prlimit(pid, unix.RLIMIT_NPROC, &unix.Rlimit{Cur: n, Max: n}, nil),
		unix.Prlimit(pid, unix.RLIMIT_CORE, &unix.Rlimit{}, nil),
		os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0),
		os.WriteFile("/proc/sys/user/max_user_namespaces", []byte("0"), 0), // it would have capabilities in one
		readOnly("/proc", 0),
		unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0),
	); err != nil {
		return 0, 0, fmt.Errorf("set the limits of the program: %w", err)
	}
	return pid, 0, unix.PtraceDetach(pid)
}

// reap waits for a child, and meanwhile for all that their parents have left.
func reap(pid int) (status syscall.WaitStatus) {
	for {
		if got, err := syscall.Wait4(-1, &status, 0, nil); got == pid || err == syscall.ECHILD {
			return status
		}
	}
}

// watch returns when the program has ended, or is beyond a limit.
func watch(pid int, m *meter, stop <-chan os.Signal) (e Exit) {
	ended := make(chan syscall.WaitStatus, 1)
	go func() { ended <- reap(pid) }()
	for running := true; running && e.Limit == ""; {
		select {
		case <-stop:
			e.Stopped = true
			_ = syscall.Kill(-pid, syscall.SIGTERM) // it may have ended just now
		case status := <-ended:
			running, e.Code = false, max(status.ExitStatus(), 0)
			if status.Signaled() {
				e.Signal = status.Signal()
			}
		case <-time.After(meterInterval):
		}
		e.Limit = m.exceeded()
	}
	e.Memory = m.peak
	return e
}

// makeLoopback lets the processes of a program talk to each other.
func makeLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		lo, _ := unix.NewIfreq("lo") // the name is short enough
		lo.SetUint16(unix.IFF_UP)
		err = cmp.Or(unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo), unix.Sethostname([]byte("localhost")))
	}
	if err != nil {
		return fmt.Errorf("set up its loopback interface: %w", err)
	}
	return nil
}
