package command

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// maxStarting bounds the unanswered start commands, because the kernel limits descriptors in transit.
const maxStarting = 16

// fullSocketDelay is the wait before a write to a full socket is retried.
const fullSocketDelay = time.Millisecond

// ErrSupervisorGone is the error of the programs of a supervisor that has died.
var ErrSupervisorGone = errors.New("the supervisor process has ended, so the program was killed")

// connection is a Runner's side of the socket to the supervisor, the process that starts and reaps
// programs. Messages are in protocol.go. A connection is safe for concurrent use.
type connection struct {
	process  *exec.Cmd
	socket   *net.UnixConn
	starting chan struct{} // holds one value for each unanswered start command
	done     chan struct{} // closed when the supervisor and its programs are gone

	sendMu   sync.Mutex // guards the next four fields, and keeps commands from interleaving
	encoded  bytes.Buffer
	encoder  *gob.Encoder
	writeMsg func(b, oob []byte, addr *net.UnixAddr) (n, oobn int, err error) // socket.WriteMsgUnix; tests replace it
	env      []string                                                         // environment of the last start command; nil before the first

	scanMu    sync.Mutex     // guards the next two fields, so that concurrent jobs share a scan
	scanned   []processPipes // the pipes that each process held at the latest scan; see killHolders
	scannedAt time.Time

	trees treeScanner

	mu     sync.Mutex // guards the rest
	calls  map[uint64]*call
	lastID uint64
	isGone bool
}

// call receives the reports for one ID.
type call struct {
	id       uint64
	reports  chan report
	measured atomic.Pointer[Usage] // set by connection.measure

	// The rest is for programs, and is guarded by connection.mu until the exit is received.
	isStarting bool // the supervisor has not answered the start command yet
	onStart    func()
	pid        int
	streams    *streams
}

// SocketPair returns a Unix stream socket, and its other end for a child process. Both are closed on exec.
func SocketPair() (*net.UnixConn, *os.File, error) {
	syscall.ForkLock.RLock()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}

	ours, theirs := os.NewFile(uintptr(pair[0]), "parent"), os.NewFile(uintptr(pair[1]), "child")
	defer ours.Close() // FileConn has a copy
	socket, err := net.FileConn(ours)
	if err != nil {
		_ = theirs.Close() // never used
		return nil, nil, err
	}
	return socket.(*net.UnixConn), theirs, nil
}

// connect starts a supervisor process.
func connect(noSubreaper bool, extraFiles []*os.File) (*connection, error) {
	self, err := executable()
	if err != nil {
		return nil, err
	}

	socket, theirs, err := SocketPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()

	process := exec.Command(self, Argument)
	process.Args[0] = "workmanager"
	process.Stderr = os.Stderr

	// Programs can read the supervisor's environment, so this process's variables are not passed on.
	// Two of the supervisor's threads block in system calls. GOMAXPROCS=3 leaves a spare processor, so that the Go
	// runtime does not preempt those threads.
	process.Env = []string{"GOMAXPROCS=3"}
	if options := os.Getenv("GORACE"); options != "" { // by default, the race detector delays each exit by 1 s
		process.Env = append(process.Env, "GORACE="+options)
	}
	if noSubreaper {
		process.Env = append(process.Env, noSubreaperEnv+"=1")
	}
	if len(extraFiles) > 0 {
		process.Env = append(process.Env, inheritedEnv+"="+encodeInherited(extraFiles))
	}

	process.ExtraFiles = append([]*os.File{theirs}, extraFiles...)
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that Ctrl-C and Ctrl-Z do not reach the supervisor
	if err := process.Start(); err != nil {
		_ = socket.Close() // nothing was sent
		return nil, err
	}

	c := &connection{process: process, socket: socket, starting: make(chan struct{}, maxStarting), done: make(chan struct{}), calls: map[uint64]*call{}}
	c.encoder = gob.NewEncoder(&c.encoded)
	c.writeMsg = c.socket.WriteMsgUnix
	go c.receive()
	return c, nil
}

// close ends the supervisor, which first kills its descendants.
func (c *connection) close() {
	_ = c.socket.CloseWrite() // fails if the supervisor is gone
	<-c.done
}

func (c *connection) isAlive() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.isGone
}

// receive delivers reports until the supervisor exits.
func (c *connection) receive() {
	for reports := gob.NewDecoder(c.socket); ; {
		var r report
		if reports.Decode(&r) != nil {
			break
		}
		if r.SubreaperError != "" {
			slog.Warn("programs may leave processes behind: the supervisor cannot become a subreaper", "err", r.SubreaperError)
		}
		c.deliver(r)
	}
	_ = c.socket.Close() // nothing is left to write
	c.killOrphans()
	_ = c.process.Wait() // the calls fail with ErrSupervisorGone
	close(c.done)
}

func (c *connection) deliver(r report) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.calls[r.ID]
	if call == nil {
		return
	}

	if call.isStarting {
		call.isStarting = false
		<-c.starting
		call.pid = r.PID
		// onStart starts the timeout. It is called even if the program has already exited, since the timeout also
		// covers the wait for the program's children.
		if r.PID != 0 {
			call.onStart()
		}
	}

	if !r.IsRunning {
		call.reports <- r // does not block: a call has only one such report outstanding
	}
}

// killOrphans kills the programs that were running when the supervisor died.
func (c *connection) killOrphans() {
	groups := map[int]bool{}
	var pipes []uint64
	c.mu.Lock()
	c.isGone = true
	for _, call := range c.calls {
		if call.pid != 0 {
			groups[call.pid] = true
		}
		if call.streams != nil {
			pipes = append(pipes, call.streams.inodes()...)
		}
	}
	c.mu.Unlock()
	if len(pipes) == 0 {
		return
	}

	// Kill the processes that hold a program's pipes. That finds daemons, and a program whose PID was not yet
	// reported. Processes older than the supervisor are spared: such a process, for example an ssh master, was not
	// started by a program, and has only been passed a descriptor.
	all := listProcesses()
	if i := slices.IndexFunc(all, func(p process) bool { return p.pid == c.process.Process.Pid }); i >= 0 {
		candidates := slices.DeleteFunc(slices.Clone(all), func(p process) bool {
			return p.start < all[i].start || p.pid == os.Getpid() || p.parent == os.Getpid()
		})
		for _, p := range findHolders(inspectPipes(candidates), pipes, -1) {
			if p.pid == p.group {
				groups[p.group] = true
			}
			sendSignal(p.pid, syscall.SIGKILL)
		}
	}

	tree := newProcessTree(all)
	for group := range groups {
		sendSignal(-group, syscall.SIGKILL)
		for _, p := range tree.descendants(group) {
			sendSignal(p.pid, syscall.SIGKILL)
		}
	}
}

func (c *connection) register(call *call) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID++
	call.id, call.reports = c.lastID, make(chan report, 1)
	c.calls[call.id] = call
	return call
}

func (c *connection) unregister(call *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.calls, call.id)
}

// start sends the command to start a program. The call must be registered with isStarting set.
func (c *connection) start(ctx context.Context, call *call, cmd Command, isExclusive bool) error {
	select {
	case c.starting <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	case <-c.done:
		return ErrSupervisorGone
	}
	o := controlMessage{Op: opStart, ID: call.id, Path: cmd.Path, Dir: cmd.Dir, Args: cmd.Args, Env: cmd.Env, ExtraEnv: cmd.ExtraEnv, KeepChildren: cmd.KeepChildren, KillAll: isExclusive}
	c.send(o, int(cmd.Stdin.Fd()), cmd.descriptor(cmd.CopyStdout, &call.streams.stdout), cmd.descriptor(cmd.CopyStderr, &call.streams.stderr))
	return nil
}

// descriptor returns the program's stdout or stderr: copyTo if it is a file and the output is streamed, or else the
// write end of p.
func (c *Command) descriptor(copyTo io.Writer, p *pipe) int {
	if f, ok := copyTo.(*os.File); ok && c.IsStreamed {
		return int(f.Fd())
	}
	return p.write
}

// send writes a command. After an error the stream is unusable, so send closes the socket, and all calls fail with
// ErrSupervisorGone.
func (c *connection) send(o controlMessage, fds ...int) {
	c.sendMu.Lock()
	defer c.sendMu.Unlock()
	var rights []byte
	if len(fds) > 0 {
		rights = syscall.UnixRights(fds...)
	}

	if o.Op == opStart {
		o.HasEnv = c.env == nil || !slices.Equal(o.Env, c.env)
		if o.HasEnv {
			c.env = append([]string{}, o.Env...)
		} else {
			o.Env = nil
		}
	}

	c.encoded.Reset()
	err := c.encoder.Encode(o)
	if err == nil {
		err = c.write(c.encoded.Bytes(), rights)
	}
	if err != nil {
		_ = c.socket.CloseWrite() // fails if the supervisor is gone
	}
}

// write writes b with descriptors attached. c.sendMu is held.
func (c *connection) write(b, rights []byte) error {
	n, _, err := c.writeMsg(b, rights, nil)
	// On macOS, sendmsg fails instead of blocking if the socket has no room for the descriptors.
	// One byte is enough to carry them, and fits once the supervisor has read.
	for errors.Is(err, syscall.EMSGSIZE) {
		time.Sleep(fullSocketDelay)
		n, _, err = c.writeMsg(b[:1], rights, nil)
	}
	if err == nil && n < len(b) {
		_, err = c.socket.Write(b[n:])
	}
	return err
}

func (c *connection) await(call *call) (report, error) {
	select {
	case r := <-call.reports:
		return r, nil
	case <-c.done:
		return report{}, fmt.Errorf("%w (supervisor: %v)", ErrSupervisorGone, c.process.ProcessState)
	}
}

// request sends a command that concerns no single program, and waits for the reply or the supervisor's exit.
func (c *connection) request(op operation) {
	call := c.register(new(call))
	defer c.unregister(call)
	c.send(controlMessage{Op: op, ID: call.id})
	_, _ = c.await(call) // a dead supervisor has no programs
}

// measure records the usage so far of a running program and its descendants.
func (c *connection) measure(call *call) {
	c.mu.Lock()
	pid := call.pid
	c.mu.Unlock()
	if pid != 0 { // the PID is 0 until the supervisor has reported the start
		call.measured.Store(new(measureProcess(pid).plus(c.trees.scan().measureDescendants(pid))))
	}
}

// listOwnProcesses returns the supervisor's descendants and the members of the programs' process groups.
// Without a subreaper, an orphan is found only by group.
func (c *connection) listOwnProcesses() []process {
	groups := map[int]bool{}
	c.mu.Lock()
	for _, call := range c.calls {
		groups[call.pid] = call.pid != 0
	}
	c.mu.Unlock()
	all := listProcesses()
	others := slices.DeleteFunc(newProcessTree(all).descendants(c.process.Process.Pid), func(p process) bool { return groups[p.group] })
	return append(slices.DeleteFunc(all, func(p process) bool { return p.isZombie || !groups[p.group] }), others...)
}

// killHolders kills the processes of listOwnProcesses that hold the pipes of a program.
func (c *connection) killHolders(call *call) []process {
	requested := time.Now()
	c.scanMu.Lock()
	if c.scannedAt.Before(requested) {
		c.scannedAt = time.Now()
		c.scanned = inspectPipes(c.listOwnProcesses())
	}
	holders := findHolders(c.scanned, call.streams.inodes(), call.pid)
	c.scanMu.Unlock()
	for _, p := range holders {
		sendSignal(p.pid, syscall.SIGKILL)
	}
	return holders
}
