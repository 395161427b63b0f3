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
	// These are the descriptors on which PID 1 receives the program's standard streams.
	programStdin  = 3
	programStdout = 4
	programStderr = 5
	// processLimitMargin is added to a program's process limit for RLIMIT_NPROC. The kernel also counts
	// the threads of PID 1. In addition, the kernel must let the program exceed its limit, or else the meter
	// could never detect that and report it as the reason for the failure.
	processLimitMargin = 32
)

// sandboxInit is the main function of PID 1 in the namespaces of an untrusted program. The worker sends
// an initRequest on stdin; PID 1 runs the program within the limits, reports on stdout and exits.
func sandboxInit() {
	var o initRequest
	if os.Getpid() != 1 || gob.NewDecoder(os.Stdin).Decode(&o) != nil {
		fmt.Fprintln(os.Stderr, "workmanager: this command is for workers only")
		os.Exit(2)
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the worker exits
		os.Exit(1)
	}()
	r, err := o.run()
	if err != nil {
		r.Error = err.Error()
	}
	_ = gob.NewEncoder(os.Stdout).Encode(r) // fails only if the worker has exited
	os.Exit(0)
}

func (o *initRequest) run() (r initReport, err error) {
	closeDescriptorsOnExec()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)

	overlayBytes, err := makeRoot(o.Dir, o.Limits.Memory)
	if err := cmp.Or(err, makeLoopback()); err != nil {
		return r, err
	}
	m, err := newMeter(o.Limits, overlayBytes)
	if err != nil {
		return r, err
	}

	if o.ListChanges {
		changes := watchChanges(SandboxDir, overlayBytes > 0)
		defer func() { r.Exit.Changed = changes() }()
	}

	outputs, err := openOutputs()
	if err != nil {
		return r, err
	}

	shrinkResidentSet()
	var pid int
	started := make(chan struct{})
	go func() {
		defer close(started)
		runtime.LockOSThread() // never unlocked: start drops this thread's privileges
		pid, r.Errno, err = o.start()
	}()
	<-started
	if err != nil || r.Errno != 0 {
		return r, err
	}

	outputs.closeWriters()
	r.Exit = watchProgram(pid, m, stop)
	if !r.Exit.Stopped && r.Exit.Limit == "" {
		o.watchChildren(&r.Exit, pid, outputs, m, stop)
	}

	var reaped syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &reaped) // fails only for invalid arguments
	r.Exit.Usage = usageOf(&reaped)
	if r.Exit.Limit != "" { // the program may still be running
		r.Exit.Usage = r.Exit.plus(newProcessTree(listProcesses()).measureDescendants(1))
	}

	return r, nil
}

// openOutputs adds read ends to the program's stdout and stderr. They are never read, but show whether a writer remains.
// A scan of the processes would miss one that keeps forking.
func openOutputs() (*streams, error) {
	s := &streams{stdout: pipe{write: programStdout}, stderr: pipe{write: programStderr}}
	for _, p := range []*pipe{&s.stdout, &s.stderr} {
		read, err := syscall.Open(fmt.Sprint("/proc/self/fd/", p.write), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("open the program's output: %w", err)
		}
		p.read = read
	}
	return s, nil
}

// watchChildren waits until no child of the exited program holds stdout or stderr. The children
// that remain die with this process.
func (o *initRequest) watchChildren(e *Exit, group int, outputs *streams, m *meter, stop <-chan os.Signal) {
	start, isStopped := time.Now(), false
	for e.Limit == "" && reapZombies() && outputs.hasWriters() {
		isExpired := o.ChildWait > 0 && time.Since(start) >= o.ChildWait
		if isStopped || isExpired {
			e.IsStdoutHeld, _ = outputs.pollWriters()
			e.Killed = names(findHolders(inspectPipes(listDescendants(1)), outputs.inodes(), group))
			return
		}

		select {
		case <-stop:
			isStopped = true
		case <-time.After(meterInterval):
		}
		e.Limit = m.checkLimits()
	}
}

// start starts the program, or returns the errno of the failed exec. Ptrace stops the program at
// its first instruction to set the per-process limits, which must not apply to PID 1.
func (o *initRequest) start() (pid int, errno syscall.Errno, err error) {
	if err := confineThread(o.CPUs); err != nil {
		return 0, 0, err
	}

	attr := &syscall.ProcAttr{Dir: SandboxDir, Env: o.Env, Files: []uintptr{programStdin, programStdout, programStderr}, Sys: &syscall.SysProcAttr{Setpgid: true, Ptrace: true}}
	if os.Geteuid() == 0 {
		attr.Sys.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		for _, fd := range attr.Files {
			var s unix.Stat_t
			if unix.Fstat(int(fd), &s) != nil {
				continue
			}
			if s.Nlink == 0 || s.Mode&unix.S_IFMT == unix.S_IFIFO {
				_ = unix.Fchown(int(fd), nobody, nobody) // lets the program open /dev/stdout
			}
		}
	}

	if pid, err = syscall.ForkExec(o.Path, o.Args, attr); err != nil {
		errno, _ = errors.AsType[syscall.Errno](err)
		return 0, errno, err
	}
	if reap(pid).Signaled() { // exec failed past the point of no return
		return 0, syscall.ENOEXEC, nil
	}

	var rlimit unix.Rlimit
	err = unix.Getrlimit(unix.RLIMIT_NPROC, &rlimit)
	n := min(rlimit.Max, uint64(o.Limits.Processes+processLimitMargin))
	if err = cmp.Or(err,
		unix.Prlimit(pid, unix.RLIMIT_NPROC, &unix.Rlimit{Cur: n, Max: n}, nil),
		unix.Prlimit(pid, unix.RLIMIT_CORE, &unix.Rlimit{}, nil),
		os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0),
		os.WriteFile("/proc/sys/user/max_user_namespaces", []byte("0"), 0), // a nested namespace would grant capabilities
		makeReadOnly("/proc", 0),
		unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0),
	); err != nil {
		return 0, 0, fmt.Errorf("set the limits of the program: %w", err)
	}

	return pid, 0, unix.PtraceDetach(pid)
}

// reap waits for the child pid, and reaps orphans meanwhile.
func reap(pid int) (status syscall.WaitStatus) {
	for {
		if got, err := syscall.Wait4(-1, &status, 0, nil); got == pid || err == syscall.ECHILD {
			return status
		}
	}
}

// watchProgram returns when the program exits or exceeds a limit.
func watchProgram(pid int, m *meter, stop <-chan os.Signal) (e Exit) {
	ended := make(chan syscall.WaitStatus, 1)
	go func() { ended <- reap(pid) }()

	for running := true; running && e.Limit == ""; {
		select {
		case <-stop:
			e.Stopped = true
			_ = syscall.Kill(-pid, syscall.SIGTERM) // the program may have just exited
		case status := <-ended:
			running, e.Code = false, max(status.ExitStatus(), 0)
			if status.Signaled() {
				e.Signal = status.Signal()
			}
		case <-time.After(meterInterval):
		}
		e.Limit = m.checkLimits()
	}

	return e
}

func makeLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		lo, _ := unix.NewIfreq("lo") // the name is short enough
		lo.SetUint16(unix.IFF_UP)
		err = cmp.Or(unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo), unix.Sethostname([]byte("localhost")))
	}
	if err != nil {
		return fmt.Errorf("set up the loopback interface: %w", err)
	}
	return nil
}
