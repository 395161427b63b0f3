package demo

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

// node is a node of the pair. The address and data folder stay the same across restarts.
type node struct {
	*process
	name, listen, dir string
	client            *client.Client
}

// process is a restartable subprocess of this binary.
type process struct {
	title     string // name in messages
	folder    string
	args, env []string
	log       string // path of the file for stderr
	cmd       *exec.Cmd
	exited    chan struct{}
}

// newProcess returns a process to be killed by cleanUp.
func (d *demo) newProcess(title string, args ...string) *process {
	p := &process{title: title, folder: d.dir, args: args, log: filepath.Join(d.dir, title+".log")}
	d.processes = append(d.processes, p)
	return p
}

// freeAddrs returns n loopback addresses that are free for both TCP and UDP.
func freeAddrs(n int) ([]string, error) {
	var addrs []string
	var listeners []io.Closer
	defer func() {
		for _, h := range listeners {
			_ = h.Close() // nothing was sent
		}
	}()
	// These ports are below the ephemeral range, so a restarted node finds the same ports still free.
	const first, last, maxTries = 20_000, 32_000, 1000
	for tries := 0; len(addrs) < n; tries++ {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", first+(os.Getpid()*61+tries)%(last-first)))
		var u net.PacketConn
		if err == nil {
			listeners = append(listeners, l)
			u, err = net.ListenPacket("udp", l.Addr().String())
		}
		if err != nil {
			if tries == maxTries {
				return nil, fmt.Errorf("find a free port: %w", err)
			}
			continue
		}
		listeners = append(listeners, u)
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}

func (p *process) start() error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", p.title, err)
	}
	defer log.Close() // the child has its own descriptor
	p.cmd = exec.Command(self, p.args...)
	p.cmd.Stderr, p.cmd.Dir = log, p.folder
	p.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") })
	p.cmd.Env = append(p.cmd.Env, p.env...)
	p.cmd.SysProcAttr = dieWithParent()
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.title, err)
	}
	p.exited = make(chan struct{})
	go func(cmd *exec.Cmd, exited chan struct{}) { // kill waits for this goroutine
		defer close(exited)
		_ = cmd.Wait() // an error is expected after a kill; checkFiles checks the run's exit status
	}(p.cmd, p.exited)
	return nil
}

// dieWithParent returns attributes that kill a child when this process dies. Only Linux has
// the field, hence the reflection.
func dieWithParent() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{}
	if f := reflect.ValueOf(a).Elem().FieldByName("Pdeathsig"); f.IsValid() {
		f.Set(reflect.ValueOf(syscall.SIGKILL))
	}
	return a
}

// kill sends SIGKILL and waits for the process.
func (p *process) kill() error {
	if p.cmd == nil || p.cmd.Process == nil {
		return nil
	}
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill %s: %w", p.title, err)
	}
	<-p.exited
	return nil
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// simulateMachineLoss kills node a and half of the workers, and deletes node a's disk.
func (d *demo) simulateMachineLoss() error {
	a := d.nodes[0]
	err := a.kill()
	for _, w := range d.workers[:numWorkers/2] {
		err = errors.Join(err, w.kill())
	}
	return errors.Join(err, os.RemoveAll(a.dir))
}

// cleanUp kills all processes and removes the temporary folder.
func (d *demo) cleanUp() {
	for _, n := range d.processes {
		if err := n.kill(); err != nil {
			d.logf("%v", err)
		}
	}
	for _, n := range d.nodes {
		if n != nil {
			n.client.Close()
		}
	}
	if d.pairClient != nil {
		d.pairClient.Close()
	}
	if d.dir != "" {
		if err := os.RemoveAll(d.dir); err != nil {
			d.logf("cannot remove the temporary folder: %v", err)
		}
	}
}

// showLogs prints the end of each process's log.
func (d *demo) showLogs() {
	for _, n := range d.processes {
		b, err := os.ReadFile(n.log)
		if err != nil {
			continue // never started
		}
		lines := strings.Split(strings.TrimSpace(string(b)), "\n")
		fmt.Fprintf(d.log, "last log lines of %s:\n", n.title)
		for _, l := range lines[max(0, len(lines)-8):] {
			fmt.Fprintln(d.log, "  "+l)
		}
	}
}
