package cli

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"workmanager/web/client"
)

// demoNode is a place for a node: its processes come and go.
type demoNode struct {
	*demoProcess
	name, listen, dir string
	client            *client.Client
}

// demoProcess is a command of this program, which may be started more than once.
type demoProcess struct {
	what      string // for people
	folder    string
	args, env []string
	log       string // a file
	cmd       *exec.Cmd
	exited    chan struct{}
}

// process returns a command that ends with the demo.
func (d *demo) process(what string, args ...string) *demoProcess {
	p := &demoProcess{what: what, folder: d.dir, args: args, log: filepath.Join(d.dir, what+".log")}
	d.processes = append(d.processes, p)
	return p
}

// freeAddrs returns loopback addresses that nobody uses, by TCP or UDP.
func freeAddrs(n int) ([]string, error) {
	var addrs []string
	var held []io.Closer
	defer func() {
		for _, h := range held {
			_ = h.Close() // nothing was sent
		}
	}()
	// They are below the range of those that outgoing connections get: a node that is
	// started again finds its own free.
	const first, last, most = 20_000, 32_000, 1000
	for tries := 0; len(addrs) < n; tries++ {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", first+(os.Getpid()*61+tries)%(last-first)))
		var u net.PacketConn
		if err == nil {
			held = append(held, l)
			u, err = net.ListenPacket("udp", l.Addr().String())
		}
		if err != nil {
			if tries == most {
				return nil, fmt.Errorf("find a free port: %w", err)
			}
			continue
		}
		held = append(held, u)
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}

// start runs the process. It dies with this one where the system can do
// that.
func (p *demoProcess) start() error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", p.what, err)
	}
	defer log.Close() // the process has its own
	p.cmd = exec.Command(self, p.args...)
	p.cmd.Stderr, p.cmd.Dir = log, p.folder
	p.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") })
	p.cmd.Env = append(p.cmd.Env, p.env...)
	p.cmd.SysProcAttr = dieWithUs()
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.what, err)
	}
	p.exited = make(chan struct{})
	go func(cmd *exec.Cmd, exited chan struct{}) { // kill waits for it
		defer close(exited)
		_ = cmd.Wait() // it is killed in the end
	}(p.cmd, p.exited)
	return nil
}

// dieWithUs lets a process end with this one on Linux, where the system can do
// that; the field is on no other.
func dieWithUs() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{}
	if f := reflect.ValueOf(a).Elem().FieldByName("Pdeathsig"); f.IsValid() {
		f.Set(reflect.ValueOf(syscall.SIGKILL))
	}
	return a
}

// kill ends the process as a power cut would, and waits for it.
func (p *demoProcess) kill() error {
	if p.cmd == nil || p.cmd.Process == nil {
		return nil
	}
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill %s: %w", p.what, err)
	}
	<-p.exited
	return nil
}

func (p *demoProcess) ended() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// loseMachine kills node a and its half of the workers, and deletes its disk.
func (d *demo) loseMachine() error {
	a := d.nodes[0]
	err := a.kill()
	for _, w := range d.workers[:demoWorkers/2] {
		err = errors.Join(err, w.kill())
	}
	return errors.Join(err, os.RemoveAll(a.dir))
}

// end leaves nothing behind.
func (d *demo) end() {
	for _, n := range d.processes {
		if err := n.kill(); err != nil {
			d.say("%v", err)
		}
	}
	for _, n := range d.nodes {
		if n != nil {
			n.client.Close()
		}
	}
	if d.both != nil {
		d.both.Close()
	}
	if d.dir != "" {
		if err := os.RemoveAll(d.dir); err != nil {
			d.say("not removed: %v", err)
		}
	}
}

// showLogs prints what the processes said last.
func (d *demo) showLogs() {
	for _, n := range d.processes {
		b, err := os.ReadFile(n.log)
		if err != nil {
			continue // it never ran
		}
		lines := strings.Split(strings.TrimSpace(string(b)), "\n")
		fmt.Fprintf(d.p.stderr, "%s said last:\n", n.what)
		for _, l := range lines[max(0, len(lines)-8):] {
			fmt.Fprintln(d.p.stderr, "  "+l)
		}
	}
}
