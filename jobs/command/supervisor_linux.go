package command

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Supervision names what ends the processes of a program that has no sandbox.
const Supervision = "a subreaper"

// The worker and its supervisor speak over a pair of sockets: each message is its length,
// 4 bytes, and JSON. Descriptors travel with the first bytes of an order.

// order asks the supervisor to start a program, or to end the one that runs.
type order struct {
	Path string        `json:"path,omitempty"`
	Args [][]byte      `json:"args,omitempty"` // any bytes, not only UTF-8
	Env  [][]byte      `json:"env"`            // of this program and the next; nil is that of the last
	Dir  string        `json:"dir,omitempty"`
	Stop time.Duration `json:"stop,omitempty"` // end it; SIGKILL after so long
}

// report says how a program has ended, or why it did not start.
type report struct {
	Code    int           `json:"code"`
	Signal  int           `json:"signal,omitempty"`
	Stopped bool          `json:"stopped,omitempty"`
	Took    time.Duration `json:"took"`
	Memory  int64         `json:"memory,omitempty"`
	Error   string        `json:"error,omitempty"`
	Errno   syscall.Errno `json:"errno,omitempty"` // that of Error, if it has one
}

// supervisor is the worker's side.
type supervisor struct {
	process *exec.Cmd
	conn    *net.UnixConn
	env     []string // that it knows
}

func (s *supervisor) start() error {
	if s.conn != nil {
		return nil
	}
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("make a socket for the supervisor: %w", err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "supervisor"), os.NewFile(uintptr(pair[1]), "worker")
	defer theirs.Close()
	defer ours.Close() // FileConn has a copy
	conn, err := net.FileConn(ours)
	if err != nil {
		return fmt.Errorf("make a socket for the supervisor: %w", err)
	}
	process := exec.Command("/proc/self/exe", Argument)
	process.Args[0] = "workmanager"
	process.Stderr = os.Stderr
	process.Env = []string{} // it needs none, and no program may find any there
	process.ExtraFiles = []*os.File{theirs}
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the worker
	if err := process.Start(); err != nil {
		_ = conn.Close() // nothing was sent
		return fmt.Errorf("start the supervisor: %w", err)
	}
	s.process, s.conn = process, conn.(*net.UnixConn)
	return nil
}

func (s *supervisor) close() {
	if s.conn == nil {
		return
	}
	_ = s.conn.Close() // which ends it, with all that it has started
	_ = s.process.Wait()
	s.conn, s.process, s.env = nil, nil, nil
}

func (s *supervisor) run(ctx context.Context, c Command) (Exit, error) {
	if err := s.start(); err != nil {
		return Exit{}, err
	}
	o := order{Path: c.Path, Dir: c.Dir}
	for _, a := range c.Args {
		o.Args = append(o.Args, []byte(a))
	}
	if s.env == nil || !slices.Equal(c.Env, s.env) {
		o.Env = make([][]byte, 0, len(c.Env))
		for _, v := range c.Env {
			o.Env = append(o.Env, []byte(v))
		}
		s.env = append([]string{}, c.Env...)
	}
	if err := send(s.conn, o, c.Stdin, c.Stdout, c.Stderr); err != nil {
		return Exit{}, fmt.Errorf("%w: %w", errGone, err)
	}
	told := make(chan struct{})
	unneeded := context.AfterFunc(ctx, func() {
		defer close(told)
		_ = send(s.conn, order{Stop: c.Grace}) // if it is gone, the read below says so
	})
	defer func() {
		if !unneeded() {
			<-told // or it would be for the next program
		}
	}()
	var r report
	if err := receive(s.conn, &r); err != nil {
		return Exit{}, fmt.Errorf("%w: %w", errGone, err)
	}
	if r.Error != "" {
		if r.Errno != 0 {
			return Exit{}, startError(r.Errno)
		}
		return Exit{}, startError(errors.New(r.Error))
	}
	return Exit{Code: r.Code, Signal: syscall.Signal(r.Signal), Stopped: r.Stopped, Took: r.Took, Memory: r.Memory}, nil
}

func send(conn *net.UnixConn, message any, files ...*os.File) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	b := append(binary.LittleEndian.AppendUint32(nil, uint32(len(text))), text...)
	var rights []byte
	if len(files) > 0 {
		fds := make([]int, len(files))
		for i, f := range files {
			fds[i] = int(f.Fd())
		}
		rights = syscall.UnixRights(fds...)
	}
	n, _, err := conn.WriteMsgUnix(b, rights, nil)
	if err == nil && n < len(b) {
		_, err = conn.Write(b[n:])
	}
	return err
}

func receive(conn io.Reader, message any) error {
	var size [4]byte
	if _, err := io.ReadFull(conn, size[:]); err != nil {
		return err
	}
	text := make([]byte, binary.LittleEndian.Uint32(size[:]))
	if _, err := io.ReadFull(conn, text); err != nil {
		return err
	}
	return json.Unmarshal(text, message)
}

// Supervise runs the supervisor if this process is one, and then does not return.
func Supervise() {
	if len(os.Args) == 2 && os.Args[1] == initArgument {
		sandboxInit()
	}
	if len(os.Args) != 2 || os.Args[1] != Argument {
		return
	}
	conn, err := net.FileConn(os.NewFile(3, "worker"))
	if err != nil {
		fmt.Fprintln(os.Stderr, "workmanager: this command is for workers only:", err)
		os.Exit(2)
	}
	keepDescriptors()
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		fmt.Fprintln(os.Stderr, "workmanager: programs may leave processes behind:", err)
	}
	// The worker says when to end. The signals are not ignored, or programs would begin so.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	w := &watcher{conn: conn.(*net.UnixConn), orders: make(chan order), files: make(chan []*os.File, 1)}
	go w.read()
	for o := range w.orders {
		if o.Stop > 0 {
			continue // for a program that has ended
		}
		if err := send(w.conn, w.run(o, <-w.files)); err != nil {
			break
		}
	}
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

// watcher is the supervisor's side.
type watcher struct {
	conn   *net.UnixConn
	orders chan order      // closed when the worker has gone
	files  chan []*os.File // of an order that starts a program
	env    []string
}

// read passes on the orders of the worker.
func (w *watcher) read() {
	defer close(w.orders)
	for {
		var size [4]byte
		rights := make([]byte, syscall.CmsgSpace(3*4))
		n, m, _, _, err := w.conn.ReadMsgUnix(size[:], rights)
		if err != nil || n == 0 {
			return
		}
		if _, err := io.ReadFull(w.conn, size[n:]); err != nil {
			return
		}
		text := make([]byte, binary.LittleEndian.Uint32(size[:]))
		if _, err := io.ReadFull(w.conn, text); err != nil {
			return
		}
		var o order
		if err := json.Unmarshal(text, &o); err != nil {
			return
		}
		if o.Stop == 0 {
			files, err := received(rights[:m])
			if err != nil {
				return
			}
			w.files <- files
		}
		w.orders <- o
	}
}

// received returns the descriptors that came with an order.
func received(rights []byte) ([]*os.File, error) {
	messages, err := syscall.ParseSocketControlMessage(rights)
	if err != nil || len(messages) != 1 {
		return nil, fmt.Errorf("no descriptors: %w", err)
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 3 {
		return nil, fmt.Errorf("%d descriptors: %w", len(fds), err)
	}
	files := make([]*os.File, len(fds))
	for i, fd := range fds {
		syscall.CloseOnExec(fd)
		files[i] = os.NewFile(uintptr(fd), "program")
	}
	return files, nil
}

// run runs one program, and ends all that is left of it.
func (w *watcher) run(o order, files []*os.File) report {
	began := time.Now()
	if o.Env != nil {
		w.env = make([]string, 0, len(o.Env)) // never nil: that would be this process's own
		for _, v := range o.Env {
			w.env = append(w.env, string(v))
		}
	}
	c := exec.Cmd{Path: o.Path, Dir: o.Dir, Env: w.env, Stdin: files[0], Stdout: files[1], Stderr: files[2], SysProcAttr: &syscall.SysProcAttr{Setpgid: true}}
	for _, a := range o.Args {
		c.Args = append(c.Args, string(a))
	}
	err := c.Start()
	for _, f := range files {
		_ = f.Close() // the program has its own
	}
	if err != nil {
		why, _ := errors.AsType[syscall.Errno](err)
		return report{Error: err.Error(), Errno: why}
	}
	ended := make(chan struct{})
	go func() {
		_ = c.Wait() // ProcessState says it
		close(ended)
	}()
	stopped := false
	var kill <-chan time.Time
	for running := true; running; {
		select {
		case <-ended:
			running = false
		case next, more := <-w.orders:
			stopped = true
			if !more { // the worker is gone
				killAll()
				os.Exit(0)
			}
			_ = syscall.Kill(-c.Process.Pid, syscall.SIGTERM) // it may have ended just now
			kill = time.After(next.Stop)
		case <-kill:
			_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) // likewise
		}
	}
	_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) // what it has left in its group
	killAll()
	r := report{Stopped: stopped, Took: time.Since(began)}
	if status, ok := c.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		r.Signal = int(status.Signal())
	}
	if usage, ok := c.ProcessState.SysUsage().(*syscall.Rusage); ok {
		r.Memory = usage.Maxrss << 10
	}
	r.Code = max(c.ProcessState.ExitCode(), 0)
	return r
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
