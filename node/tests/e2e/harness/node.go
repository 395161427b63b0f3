//go:build linux

package harness

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
)

// Node is a running node.
type Node struct {
	*Process
	Dir  string
	Addr string
	HTTP *http.Client
}

// NodeCount counts nodes, for their names in logs.
var NodeCount atomic.Int64

// StartNode runs a node on dir and waits until it serves. prefix is a command that
// runs the binary, nil for none.
func StartNode(t testing.TB, dir string, prefix []string, flags ...string) *Node {
	t.Helper()
	for try := 0; ; try++ {
		addr := jobstest.ReserveAddr(t)
		argv := append(append([]string{}, prefix...), Binary, "node", "--listen", addr, "--data-dir", dir, "--log-format", "text", "--gossip", "")
		p := Launch(t, fmt.Sprintf("node %d", NodeCount.Add(1)), append(argv, flags...)...)
		n := &Node{Process: p, Dir: dir, Addr: addr, HTTP: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}}
		t.Cleanup(n.HTTP.CloseIdleConnections)
		if !n.Serves() {
			return n
		}
		if try == 5 {
			t.Fatalf("no free port in %d tries", try)
		}
	}
}

// Serves waits until the node serves, or reports that its address is taken.
func (n *Node) Serves() (busy bool) {
	n.T.Helper()
	Poll(n.T, UpTimeout, n.Name+" serves", func() string {
		if !n.Running() {
			if busy = strings.Contains(n.Log.String(), "address already in use"); busy {
				return ""
			}
			n.T.Fatalf("%s ended at its start, exit code %d: %s", n.Name, n.Code, Tail(n.Log.String(), 2000))
		}
		res, err := n.HTTP.Get(n.URL("/readyz"))
		if err != nil {
			return err.Error()
		}
		_ = res.Body.Close() // only the status counts
		if res.StatusCode != http.StatusOK {
			return res.Status
		}
		return ""
	})
	return busy
}

// URL returns the node's HTTP URL for path.
func (n *Node) URL(path string) string { return "http://" + n.Addr + path }

// Kill ends the node as a crash does.
func (n *Node) Kill() {
	n.T.Helper()
	n.Signal(syscall.SIGKILL)
	n.Wait(DownTimeout)
	n.HTTP.CloseIdleConnections()
}

// Stop ends the node as an operator does.
func (n *Node) Stop() {
	n.T.Helper()
	n.Signal(syscall.SIGTERM)
	if code := n.Wait(DownTimeout); code != 0 {
		n.T.Errorf("%s: exit code %d after SIGTERM, want 0", n.Name, code)
	}
	n.HTTP.CloseIdleConnections()
}

// Memory returns a figure of /proc/PID/status in bytes: VmRSS, VmHWM.
func (n *Node) Memory(name string) int64 {
	n.T.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Cmd.Process.Pid))
	if err != nil {
		n.T.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(b), name+":")
	fields := strings.Fields(rest)
	if !ok || len(fields) < 2 || fields[1] != "kB" {
		n.T.Fatalf("/proc/%d/status has no %s", n.Cmd.Process.Pid, name)
	}
	kib, err := strconv.ParseInt(fields[0], 10, 64)
	if err != nil {
		n.T.Fatal(err)
	}
	return kib << 10
}

// Growth runs f and returns how far the resident memory rose above where it
// stood before, at its highest.
func (n *Node) Growth(f func()) int64 {
	n.T.Helper()
	before := n.Memory("VmRSS")
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.Cmd.Process.Pid), []byte("5"), 0); err != nil { // VmHWM begins anew
		n.T.Fatal(err)
	}
	f()
	return n.Memory("VmHWM") - before
}

// OpenFiles returns what the node has open, sockets by kind.
func (n *Node) OpenFiles() []string {
	n.T.Helper()
	dir := fmt.Sprintf("/proc/%d/fd", n.Cmd.Process.Pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		n.T.Fatal(err)
	}
	var open []string
	for _, e := range entries {
		if name, err := os.Readlink(filepath.Join(dir, e.Name())); err == nil {
			open = append(open, name)
		}
	}
	return open
}
