package command

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// workerFD is the supervisor's socket.
const workerFD = 3

// lookInterval is how often a program is looked at where Linux, before 5.3, has no descriptor
// that tells of its end.
const lookInterval = 5 * time.Millisecond

// reapInterval bounds how long an orphan stays a zombie: its program may wait for it to be gone.
const reapInterval = 100 * time.Millisecond

// Supervise runs the supervisor if this process is one, and then does not return.
func Supervise() {
	if len(os.Args) == 2 && os.Args[1] == initArgument {
		sandboxInit()
	}
	if len(os.Args) != 2 || os.Args[1] != Argument {
		return
	}
	if _, err := unix.Getsockname(workerFD); err != nil {
		fmt.Fprintln(os.Stderr, "workmanager: this command is for workers only:", err)
		os.Exit(2)
	}
	keepDescriptors()
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		fmt.Fprintln(os.Stderr, "workmanager: programs may leave processes behind:", err)
	}
	// The worker says when to end. The signals are not ignored, or programs would begin so.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	w := &watcher{conn: os.NewFile(workerFD, "worker")}
	for {
		o, fds := w.read()
		if o.Stop > 0 {
			continue // for a program that has ended
		}
		b, err := frame(w.run(o, fds))
		if err == nil {
			_, err = w.conn.Write(b)
		}
		if err != nil {
			leave()
		}
	}
}

// leave ends the supervisor with all that it has started: the worker is gone.
func leave() {
	killAll()
	os.Exit(0)
}

// keepDescriptors keeps every descriptor that this process has from programs: those that
// the worker itself was started with, too.
func keepDescriptors() {
	if unix.CloseRange(3, 1<<31-1, unix.CLOSE_RANGE_CLOEXEC) == nil {
		return
	}
	open, err := os.ReadDir("/proc/self/fd") // Linux before 5.11
	if err != nil {
		return
	}
	for _, f := range open {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > 2 {
			syscall.CloseOnExec(fd)
		}
	}
}

// watcher is the supervisor's side. It is one goroutine that blocks in system calls: handing
// a short program from thread to thread costs as much as starting it.
type watcher struct {
	conn *os.File
	env  []string
}

// read returns the next order of the worker, with the descriptors for a program.
func (w *watcher) read() (o order, fds []int) {
	var size [4]byte
	rights := make([]byte, syscall.CmsgSpace(3*4))
	n, m, _, _, err := syscall.Recvmsg(workerFD, size[:], rights, syscall.MSG_CMSG_CLOEXEC)
	if err == syscall.EINTR {
		return w.read()
	}
	if err != nil || n == 0 || receive(io.MultiReader(bytes.NewReader(size[:n]), w.conn), &o) != nil {
		leave()
	}
	if o.Stop > 0 {
		return o, nil
	}
	messages, err := syscall.ParseSocketControlMessage(rights[:m])
	if err == nil && len(messages) == 1 {
		fds, err = syscall.ParseUnixRights(&messages[0])
	}
	if err != nil || len(fds) != 3 {
		leave()
	}
	return o, fds
}

// run runs one program, and ends all that is left of it.
func (w *watcher) run(o order, fds []int) report {
	began := time.Now()
	if o.Env != nil {
		w.env = (&exec.Cmd{Env: texts(o.Env)}).Environ() // of two with one name the last counts
	}
	pidfd := -1
	pid, err := syscall.ForkExec(o.Path, texts(o.Args), &syscall.ProcAttr{
		Dir: o.Dir, Env: w.env, Files: []uintptr{uintptr(fds[0]), uintptr(fds[1]), uintptr(fds[2])},
		Sys: &syscall.SysProcAttr{Setpgid: true, PidFD: &pidfd},
	})
	for _, fd := range fds {
		_ = syscall.Close(fd) // the program has its own
	}
	if err != nil {
		why, _ := errors.AsType[syscall.Errno](err)
		return report{Error: err.Error(), Errno: why}
	}
	r := w.wait(pid, pidfd)
	_ = syscall.Close(pidfd)                // if there is one
	_ = syscall.Kill(-pid, syscall.SIGKILL) // what it has left in its group
	killAll()
	r.Took = time.Since(began)
	return r
}

// wait waits for the end of a program, and stops it if the worker says so.
func (w *watcher) wait(pid, pidfd int) (r report) {
	var killAt time.Time
	for {
		timeout := reapInterval
		if pidfd < 0 || r.Stopped {
			timeout = lookInterval
		}
		events := []unix.PollFd{{Fd: workerFD, Events: unix.POLLIN}, {Fd: int32(pidfd), Events: unix.POLLIN}}
		_, _ = unix.Poll(events, int(timeout.Milliseconds())) // after a signal it is looked at all the same
		var status syscall.WaitStatus
		var usage syscall.Rusage
		ended, err := syscall.Wait4(-1, &status, syscall.WNOHANG, &usage)
		for ended > 0 && ended != pid {
			ended, err = syscall.Wait4(-1, &status, syscall.WNOHANG, &usage)
		}
		if err != nil {
			return report{Error: "wait for it: " + err.Error()}
		}
		if ended == pid {
			r.Code, r.Signal, r.Memory = max(status.ExitStatus(), 0), max(int(status.Signal()), 0), usage.Maxrss<<10
			return r
		}
		switch {
		case events[0].Revents != 0:
			o, _ := w.read()
			r.Stopped, killAt = true, time.Now().Add(o.Stop)
			_ = syscall.Kill(-pid, syscall.SIGTERM) // it may have ended just now
		case r.Stopped && time.Now().After(killAt):
			_ = syscall.Kill(pid, syscall.SIGKILL) // likewise; its group follows
		}
	}
}

// texts never returns nil, which as an environment would be that of this process.
func texts(words [][]byte) []string {
	out := make([]string, len(words))
	for i, word := range words {
		out[i] = string(word)
	}
	return out
}

// killAll ends every child, and every process that becomes one when its parent ends.
func killAll() {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if err == syscall.ECHILD {
			return
		}
		if err != nil || pid > 0 {
			continue
		}
		for _, pid := range children() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended just now
		}
		time.Sleep(time.Millisecond) // they end, and leave their own children here
	}
}

// children returns the processes whose parent is this one.
func children() []int {
	var pids []int
	all, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	for _, p := range all {
		pid, err := strconv.Atoi(p.Name())
		if err != nil {
			continue
		}
		stat, err := os.ReadFile("/proc/" + p.Name() + "/stat")
		if err != nil { // it has ended
			continue
		}
		// "PID (NAME) STATE PPID ...", and the name may have any bytes.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) > 1 && fields[1] == strconv.Itoa(os.Getpid()) {
			pids = append(pids, pid)
		}
	}
	return pids
}
