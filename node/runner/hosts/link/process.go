package link

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/command"
)

// This file runs the local command, such as ssh or srun, whose stdin and stdout carry a link.

// transport is a running command. Reading and writing use its stdout and stdin.
type transport interface {
	io.ReadWriter
	// stop ends the command, and returns when it has exited. It closes the command's stdin. If the command has
	// printed anything and isUrgent is false, it then gets time to exit before it is signaled. stop may be called
	// repeatedly.
	stop(isUrgent bool)
	// stderr returns the end of the command's stderr so far.
	stderr() []byte
	// exitCode is valid after stop.
	exitCode() int
}

// exitTimeout is how long a command may take to exit at the end of its stdin, and again after
// SIGTERM. The far end needs that long for a program that ignores SIGTERM.
const exitTimeout = command.DefaultGrace + 2*time.Second

// stderrTimeout bounds the wait for the last stderr. An ssh master may keep the pipe open.
const stderrTimeout = 100 * time.Millisecond

// process is a transport on this machine.
type process struct {
	cmd           *exec.Cmd
	stdin, stdout *os.File
	log           tailBuffer  // the end of stderr
	hasPrinted    atomic.Bool // the command has written to stdout
	exited        chan struct{}
	stopOnce      sync.Once
}

// startProcess starts a command. It stays in the foreground, where it can prompt, but ignores
// Ctrl-C and Ctrl-Z, so that the near end can still stop or suspend the programs on the host. If
// copyStderr is not nil, it receives the command's stderr.
func startProcess(args []string, copyStderr io.Writer) (*process, error) {
	if _, err := exec.LookPath(args[0]); err != nil {
		return nil, &permanentError{fmt.Errorf("cannot run %s: %w", args[0], errors.Unwrap(err))}
	}
	p := &process{cmd: exec.Command("/bin/sh", append([]string{"-c", `trap '' INT TSTP; exec "$@"`, "sh"}, args...)...), exited: make(chan struct{})}
	p.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") }) // a host gets no token
	p.cmd.SysProcAttr, p.cmd.WaitDelay = parentDeathAttr(), stderrTimeout
	p.cmd.Stderr = &p.log
	if copyStderr != nil {
		p.cmd.Stderr = io.MultiWriter(&p.log, copyStderr)
	}
	childStdin, stdin, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer childStdin.Close()
	stdout, childStdout, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, stdin.Close())
	}
	defer childStdout.Close()
	p.stdin = stdin
	p.stdout = stdout
	p.cmd.Stdin = childStdin
	p.cmd.Stdout = childStdout

	started := make(chan error)
	go func() {
		runtime.LockOSThread() // the signal of parentDeathAttr is sent when the starting thread exits
		defer runtime.UnlockOSThread()
		defer close(p.exited)
		err := p.cmd.Start()
		started <- err
		if err == nil {
			_ = p.cmd.Wait() // see exitCode
		}
	}()
	if err := <-started; err != nil {
		return nil, errors.Join(err, stdin.Close(), stdout.Close())
	}
	return p, nil
}

func (p *process) Read(b []byte) (int, error) {
	n, err := p.stdout.Read(b)
	if n > 0 {
		p.hasPrinted.Store(true)
	}
	return n, err
}

func (p *process) Write(b []byte) (int, error) { return p.stdin.Write(b) }
func (p *process) stderr() []byte              { return p.log.bytes() }
func (p *process) exitCode() int               { return p.cmd.ProcessState.ExitCode() }

// stop implements transport. It first tries closing stdin, because SIGTERM makes srun kill the far end before that has
// deleted its files. A pending srun, which has printed nothing, gets SIGTERM at once, because nothing else withdraws it.
func (p *process) stop(isUrgent bool) {
	p.stopOnce.Do(func() {
		defer p.stdout.Close()
		_ = p.stdin.Close()              // a pipe has nothing to flush
		go io.Copy(io.Discard, p.stdout) //nolint:errcheck // a command may not exit while its stdout is full
		if !isUrgent && p.hasPrinted.Load() && p.waitFor(exitTimeout) {
			return
		}
		_ = errors.Join(p.cmd.Process.Signal(syscall.SIGTERM), p.cmd.Process.Signal(syscall.SIGCONT)) // the command may have exited
		if !p.waitFor(exitTimeout) {
			_ = p.cmd.Process.Kill() // the command may have exited
		}
		<-p.exited
	})
}

func (p *process) waitFor(d time.Duration) (hasExited bool) {
	select {
	case <-p.exited:
		return true
	case <-time.After(d):
		return false
	}
}

// permanentError is an error that another connection attempt would repeat.
type permanentError struct{ error }

func (p *permanentError) Unwrap() error { return p.error }

func isPermanent(err error) bool {
	_, ok := errors.AsType[*permanentError](err)
	return ok
}

// lastMessage returns the line of a command's stderr that best explains its end, or "".
func lastMessage(stderr []byte) string {
	stderr = bytes.ReplaceAll(stderr, []byte(command.StoppedLine), nil)
	lines := strings.Split(strings.TrimSpace(string(stderr)), "\n")
	for _, cause := range []string{"oom-kill", "oom_kill", "memory limit", "CANCELLED AT", "Host key verification failed", "Permission denied (", "srun: unrecognized option", "srun: invalid option", "srun: option "} { // these causes are not on the last line
		if i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, cause) }); i >= 0 {
			return command.LastLine([]byte(lines[i]))
		}
	}
	return command.LastLine(stderr)
}
