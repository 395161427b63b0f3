//go:build linux

package netsim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"workmanager/node/tests/e2e/harness"
)

// Host is a simulated machine: a thread of this process with its own network and mount namespaces.
// Traffic to its loopback and its own IP never crosses the switch, so no rule affects it.
type Host struct {
	IP   string
	net  *Net
	tun  *os.File
	do   chan func()
	gone chan struct{} // closed when its goroutine has ended

	started []*os.Process // accessed only by the host's goroutine
}

// Host adds a host to the network. All are in one /24.
func (n *Net) Host(ip string) *Host {
	n.t.Helper()
	addr, err := netip.ParseAddr(ip)
	if err != nil || !addr.Is4() {
		n.t.Fatalf("host %s: not an IPv4 address", ip)
	}

	h := &Host{IP: ip, net: n, do: make(chan func()), gone: make(chan struct{})}
	up := make(chan error, 1)
	onThread(func() {
		defer close(h.gone)
		err := h.up()
		up <- err
		for err == nil { // the thread must outlive its children: they die with it
			select {
			case f := <-h.do:
				f()
			case <-n.done:
				return
			}
		}
	})
	if err := <-up; err != nil {
		n.t.Fatalf("host %s: %v", ip, err)
	}

	n.mu.Lock()
	taken := n.hosts[addr.As4()] != nil
	if !taken {
		n.hosts[addr.As4()] = h
	}
	n.mu.Unlock()
	if taken {
		_ = h.tun.Close() // unused
		n.t.Fatalf("host %s: there is one already", ip)
	}

	n.running.Go(h.read)
	return h
}

// up turns the calling thread into the host. The order of the steps matters.
func (h *Host) up() error {
	err := unshare()
	if err != nil {
		return err
	}
	if h.tun, err = openTUN(); err != nil {
		return err
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader("link set lo up\naddr add " + h.IP + "/24 dev eth0\nlink set eth0 up txqueuelen 2000\n")
	if out, err := ip.CombinedOutput(); err != nil {
		_ = h.tun.Close() // the earlier error is returned
		return fmt.Errorf("set up eth0: %w: %s", err, out)
	}
	return nil
}

// read forwards the host's packets until its device is closed.
func (h *Host) read() {
	buf := make([]byte, 64<<10)
	for {
		k, err := h.tun.Read(buf)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		if err != nil {
			h.net.t.Errorf("host %s: read a packet: %v", h.IP, err)
			return
		}
		h.net.forward(h, buf[:k])
	}
}

// write delivers a packet to the host. A rejected packet is lost, as on a real network.
func (h *Host) write(p []byte) { _, _ = h.tun.Write(p) }

// Do runs f in the host's namespaces and waits for it; it panics if the network is closed. A
// socket that f opens (net.Listen, net.ListenPacket) stays in the host wherever it is used, and
// keeps the namespace alive until it is closed. f must not dial, because package net may dial on
// another thread; use Dial. f must not end the test. Mounts that f makes disappear with the host.
func (h *Host) Do(f func()) {
	if !h.try(f) {
		panic("netsim: host " + h.IP + " is closed")
	}
}

// try is like Do, but reports whether f ran.
func (h *Host) try(f func()) bool {
	done := make(chan struct{})
	select {
	case h.do <- func() { defer close(done); f() }:
		<-done
		return true
	case <-h.gone:
		return false
	}
}

// Start starts a command in the host; the caller must wait for it. The command is the first
// process of a PID namespace, so it and all its children die at Close or when this process ends.
// It therefore ignores signals that it does not catch, except SIGKILL and SIGSTOP. It sees itself
// as PID 1, while cmd.Process and /proc have its outer PID.
func (h *Host) Start(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWPID
	var err error
	if !h.try(func() {
		if err = cmd.Start(); err == nil {
			h.started = append(h.started, cmd.Process)
		}
	}) {
		return fmt.Errorf("start %v: host %s is closed", cmd.Args, h.IP)
	}
	return err
}

// Run runs a command in the host and returns its stdout. An error includes its stderr.
func (h *Host) Run(name string, args ...string) (out []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = harness.Environment()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err = h.Start(cmd); err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		err = fmt.Errorf("host %s: %v: %w: %s", h.IP, cmd.Args, err, &stderr)
	}
	return stdout.Bytes(), err
}

// Dial connects from the host to a numeric TCP address. It can be used as the DialContext of an
// http.Transport.
func (h *Host) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil || !to.Addr().Is4() {
		return nil, fmt.Errorf("dial %s from host %s: not an IPv4 address and port", addr, h.IP)
	}

	var fd int
	h.Do(func() { // a socket belongs to the namespace in which it was made
		fd, err = syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	})
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}

	err = syscall.Connect(fd, &syscall.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().As4()})
	f := os.NewFile(uintptr(fd), addr)
	defer f.Close() // FileConn duplicates the descriptor
	if err == nil || errors.Is(err, syscall.EINPROGRESS) {
		err = awaitConnect(ctx, f)
	}
	if err != nil {
		return nil, fmt.Errorf("dial %s from host %s: %w", addr, h.IP, err)
	}

	conn, err := net.FileConn(f)
	if err == nil {
		err = conn.(*net.TCPConn).SetNoDelay(true)
	}
	return conn, err
}

// awaitConnect waits until a socket is connected.
func awaitConnect(ctx context.Context, f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = f.SetWriteDeadline(time.Unix(1, 0)) })() // fails only if f is already closed
	var failed error
	err = raw.Write(func(fd uintptr) bool {
		code, err := syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_ERROR)
		if failed = err; err == nil && code != 0 {
			failed = os.NewSyscallError("connect", syscall.Errno(code))
		}
		_, err = syscall.Getpeername(int(fd))
		return failed != nil || !errors.Is(err, syscall.ENOTCONN)
	})
	return errors.Join(ctx.Err(), err, failed)
}

// killAll kills the started processes and waits for them. A concurrent Wait reports either the
// kill or that the process is gone.
func (h *Host) killAll() {
	var started []*os.Process
	h.try(func() { started = h.started })
	for _, p := range started {
		_ = p.Kill() // most have already exited
	}
	for _, p := range started {
		_, _ = p.Wait() // likewise
	}
}

// onThread runs f on a locked thread that exits when f returns, which also destroys the thread's
// namespaces.
func onThread(f func()) {
	go func() {
		runtime.LockOSThread()
		if syscall.Gettid() != syscall.Getpid() {
			f()
			return
		}

		// The main thread never exits, and /proc/self shows its namespaces. Hold the main thread
		// so that f gets another.
		elsewhere := make(chan struct{})
		go func() {
			runtime.LockOSThread()
			close(elsewhere)
			f()
		}()
		<-elsewhere
		runtime.UnlockOSThread()
	}()
}

// unshare gives the calling thread its own network and mount namespaces.
func unshare() error {
	if err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	return os.NewSyscallError("mount", syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
}

// openTUN creates eth0 in the calling thread's namespace. The descriptor is wrapped in a File only
// once it is a device, so that the poller accepts it and Close interrupts a Read.
func openTUN() (*os.File, error) {
	const name = "/dev/net/tun"
	fd, err := syscall.Open(name, syscall.O_RDWR|syscall.O_CLOEXEC|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}

	req := struct { // ifreq
		name  [syscall.IFNAMSIZ]byte
		flags uint16
		_     [22]byte
	}{flags: syscall.IFF_TUN | syscall.IFF_NO_PI}
	copy(req.name[:], "eth0")
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TUNSETIFF, uintptr(unsafe.Pointer(&req))); errno != 0 {
		_ = syscall.Close(fd) // the earlier error is returned
		return nil, os.NewSyscallError("TUNSETIFF", errno)
	}

	return os.NewFile(uintptr(fd), name), nil
}
