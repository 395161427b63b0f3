package command

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// nobody is the UID and GID of a program inside its sandbox.
const nobody = 65534

// initRequest tells a sandbox's PID 1 which program to run, and within which limits.
type initRequest struct {
	Path, Dir string
	Args, Env []string
	Limits    Sandbox
	CPUs      []int

	ChildWait   time.Duration // 0 is no limit
	ListChanges bool
}

// initReport is PID 1's reply to an initRequest.
type initReport struct {
	Exit  Exit
	Errno syscall.Errno // set if the program did not start
	Error string        // set if sandbox setup failed
}

// runSandboxed is the worker's side of a sandbox. PID 1 exits when stdin is closed, and the kernel
// then kills all other processes in the sandbox.
func runSandboxed(ctx context.Context, c Command, s *streams, childWait time.Duration) (Exit, error) {
	began := time.Now()
	cpus, release, err := claimCPUs(c.Sandbox.Cores)
	defer release()
	if err != nil {
		return Exit{}, fmt.Errorf("%w: choose CPUs: %w", ErrSandbox, err)
	}

	stdout, stderr := s.stdout.takeWrite(), s.stderr.takeWrite()
	var reply bytes.Buffer
	p := exec.CommandContext(ctx, "/proc/self/exe", initArgument)
	p.Args[0], p.Env, p.Stdout = "workmanager", []string{"GOMAXPROCS=2"}, &reply
	p.ExtraFiles, p.SysProcAttr = []*os.File{c.Stdin, stdout, stderr}, namespaces()

	var measured Usage // needs no lock: p.Cancel, which sets it, returns before p.Wait does
	p.WaitDelay = max(c.Grace, 0)
	p.Cancel = func() error {
		if isLimitExceeded(ctx) {
			measured = newProcessTree(listProcesses()).measureDescendants(p.Process.Pid)
		}
		if c.Grace == NoGrace {
			return p.Process.Kill()
		}
		return p.Process.Signal(syscall.SIGTERM)
	}

	initStdin, err := p.StdinPipe()
	if err == nil {
		err = p.Start()
	}
	_ = errors.Join(stdout.Close(), stderr.Close()) // only the program writes
	if err != nil && ctx.Err() == nil {
		return Exit{}, fmt.Errorf("%w: create namespaces: %w", ErrSandbox, err)
	}
	if err == nil {
		err = errors.Join(gob.NewEncoder(initStdin).Encode(initRequest{c.Path, c.Dir, c.Args, c.Env, *c.Sandbox, cpus, childWait, c.ListChanges}), p.Wait())
	}

	var r initReport
	switch noReport := gob.NewDecoder(&reply).Decode(&r) != nil; {
	case noReport && ctx.Err() == nil:
		return Exit{}, fmt.Errorf("the sandbox exited before its program; possibly out of memory: %w", err)
	case noReport:
		r.Exit = Exit{Signal: syscall.SIGKILL, Stopped: true}
	case r.Errno != 0:
		return Exit{}, startError(r.Errno)
	case r.Error != "":
		return Exit{}, fmt.Errorf("%w: %s", ErrSandbox, r.Error)
	}

	r.Exit.Stopped = r.Exit.Stopped && ctx.Err() != nil // a SIGTERM that the program itself sent to PID 1 does not count
	// ctx ended while children of the exited program were still running, so they were killed. As in waitForChildren,
	// the program then counts as stopped, unless the cause is a timeout and c.WaitChildren is false.
	hasKilledChildren := len(r.Exit.Killed) > 0 || r.Exit.IsStdoutHeld
	if hasKilledChildren && ctx.Err() != nil {
		r.Exit.Stopped = r.Exit.Stopped || c.WaitChildren || context.Cause(ctx) != errTimeout
	}

	r.Exit.Start = began
	r.Exit.Took = time.Since(began)
	r.Exit.Usage = r.Exit.maxWith(measured)
	return r.Exit, nil
}

// namespaces returns the attributes of PID 1. On the host a program runs as the worker's user,
// or as nobody if the worker is root, because root is exempt from limits.
func namespaces() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{
		Setsid:      true, // detach from the worker's terminal
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getegid(), Size: 1}},
		AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_NET_ADMIN, unix.CAP_SETPCAP, unix.CAP_SYS_RESOURCE, unix.CAP_SYS_PTRACE, unix.CAP_DAC_OVERRIDE},
	}
	if os.Geteuid() == 0 && hasNobody() {
		other := syscall.SysProcIDMap{ContainerID: nobody, HostID: nobody, Size: 1}
		a.UidMappings[0].ContainerID, a.GidMappings[0].ContainerID = 0, 0
		a.UidMappings, a.GidMappings = append(a.UidMappings, other), append(a.GidMappings, other)
		a.GidMappingsEnableSetgroups = true
	}
	return a
}

// hasNobody reports whether the UID nobody is mapped in the worker's user namespace.
func hasNobody() bool {
	text, _ := os.ReadFile("/proc/self/uid_map") // missing only on kernels without user namespaces
	for line := range strings.Lines(string(text)) {
		var first, outside, n int64
		if _, err := fmt.Sscan(line, &first, &outside, &n); err == nil && first <= nobody && nobody < first+n {
			return true
		}
	}
	return false
}

// claimCPUs returns the n CPUs that run the fewest programs, across all workers on the machine. A
// claim is a bound abstract socket, which the kernel releases when the process dies.
func claimCPUs(n int) (cpus []int, release func(), err error) {
	var claims []int
	release = func() {
		for _, fd := range claims {
			_ = unix.Close(fd) // nothing was written
		}
	}

	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return nil, release, err
	}

	const setSize = 1024
	for i := 0; len(cpus) < min(n, allowed.Count()); i++ {
		cpu, turn := i%setSize, i/setSize // turn numbers the claims of one CPU, from 0
		if !allowed.IsSet(cpu) || slices.Contains(cpus, cpu) {
			continue
		}

		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return nil, release, err
		}
		// EADDRINUSE means that another program has this claim. After any other error the CPU is used without a claim.
		if unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf("@workmanager-cpu-%d-%d", cpu, turn)}) == unix.EADDRINUSE {
			_ = unix.Close(fd) // nothing was written
			continue
		}

		cpus, claims = append(cpus, cpu), append(claims, fd)
	}

	return cpus, release, nil
}

// takeWrite passes ownership of the write end to the caller.
func (p *pipe) takeWrite() *os.File {
	f := os.NewFile(uintptr(p.write), "|1")
	p.write = -1
	return f
}
