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
	"slices"
	"syscall"
	"time"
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
	// None of ours: a program could read them there. With one processor to spare the runtime
	// leaves a thread alone that waits in a system call.
	process.Env = []string{"GOMAXPROCS=2"}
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

func frame(message any) ([]byte, error) {
	text, err := json.Marshal(message)
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(text))), text...), err
}

func send(conn *net.UnixConn, message any, files ...*os.File) error {
	b, err := frame(message)
	if err != nil {
		return err
	}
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
