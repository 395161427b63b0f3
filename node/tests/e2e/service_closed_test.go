//go:build linux

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// closedPair is two nodes with keys, over TLS, each as an operator starts it.
type closedPair struct {
	t            testing.TB
	keys, data   string // folders
	made         harness.Keys
	addr, gossip map[string]string
	flags        []string
	prefix       []string          // a command that runs the binary
	builds       map[string]string // by node; the binary under test where there is none
	a, b         *harness.Node
}

// newClosedPair starts a pair and waits until its writes are on both disks.
func newClosedPair(t testing.TB, flags ...string) *closedPair {
	t.Helper()
	return newClosedPairBy(t, func(p *closedPair) { p.flags = flags })
}

// newClosedPairBy is newClosedPair for what depends on where the nodes are.
func newClosedPairBy(t testing.TB, set func(p *closedPair)) *closedPair {
	t.Helper()
	p := idleClosedPair(t)
	set(p)
	p.a, p.b = p.up("a"), p.up("b")
	p.inStep()
	return p
}

// idleClosedPair creates the keys and chooses the addresses, but starts no node.
func idleClosedPair(t testing.TB) *closedPair {
	t.Helper()
	p := &closedPair{t: t, keys: filepath.Join(t.TempDir(), "keys"), data: t.TempDir(), addr: map[string]string{}, gossip: map[string]string{}}
	p.made = harness.InitKeys(t, p.keys)
	for name, ip := range map[string]string{"a": "127.0.0.1", "b": "127.0.0.2"} {
		p.addr[name] = strings.Replace(jobstest.ReserveAddr(t), "127.0.0.1", ip, 1)
		p.gossip[name] = strings.Replace(jobstest.ReserveAddr(t), "127.0.0.1", ip, 1)
	}
	return p
}

// up starts a node of the pair.
func (p *closedPair) up(name string) *harness.Node {
	p.t.Helper()
	other := map[string]string{"a": "b", "b": "a"}[name]
	argv := append(slices.Clone(p.prefix), cmp.Or(p.builds[name], harness.Binary), "node", "--keys", filepath.Join(p.keys, name), "--listen", p.addr[name], "--gossip", p.gossip[name],
		"--join", p.gossip[other], "--data-dir", filepath.Join(p.data, name), "--log-level", "debug", "--log-format", "text")
	pr := harness.Launch(p.t, "node "+name, append(argv, p.flags...)...)
	n := &harness.Node{Process: pr, Addr: p.addr[name], Dir: filepath.Join(p.data, name), HTTP: harness.TLSClient(p.t, p.keys)}
	harness.Poll(p.t, harness.UpTimeout, pr.Name+" serves", func() string {
		if !n.Running() {
			p.t.Fatalf("%s ended at its start: %s", pr.Name, n.Log.String())
		}
		return n.Answers("", "GET", "/readyz", 200)
	})
	return n
}

// inStep waits until what either node takes is on both disks, and neither is behind.
func (p *closedPair) inStep() {
	p.t.Helper()
	for _, n := range []*harness.Node{p.a, p.b} {
		harness.Poll(p.t, harness.SyncTimeout, n.Name+" has jobs on both disks", func() string { return p.enqueue(n, "in step", "both") })
		harness.Poll(p.t, harness.SyncTimeout, n.Name+" has caught up", func() string { return p.status(n).Peer.Stale })
	}
}

// createToken adds a token to p.made.Tokens, and waits until both nodes have reread their tokens.
func (p *closedPair) createToken(role, name string) {
	p.t.Helper()
	token := strings.TrimSpace(harness.Command(p.t, "token", "create", "--keys", p.keys, "--role", role, "--name", name).Out.String())
	p.made.Tokens[name] = token

	for _, n := range []*harness.Node{p.a, p.b} {
		harness.Poll(p.t, harness.SyncTimeout, n.Name+" accepts the token of "+name, func() string { return n.Answers(token, "GET", "/v1/status", http.StatusOK) })
	}
}

// enqueue submits a job at a node and says what is wrong with the answer, ""
// if it has that durability.
func (p *closedPair) enqueue(n *harness.Node, data, durability string) string {
	r, err := n.AskTLS("PUT", "/enqueue?iterations=1000", data, p.made.Tokens["client"])
	switch {
	case err != nil:
		return err.Error()
	case r.Status != http.StatusOK:
		return r.String()
	case r.Header.Get(api.HeaderDurability) != durability:
		return fmt.Sprintf("durability %s, %s", r.Header.Get(api.HeaderDurability), r.Header.Get(api.HeaderDurabilityReason))
	}
	return ""
}

func (p *closedPair) status(n *harness.Node) (st api.Status) {
	p.t.Helper()
	r, err := n.AskTLS("GET", "/v1/status", "", p.made.Tokens["client"])
	if err == nil {
		err = json.Unmarshal(r.Body, &st)
	}
	if err != nil {
		p.t.Fatalf("status of %s: %v", n.Name, err)
	}
	return st
}

// TestPair_closedWithOneNodeHung: a frozen node takes connections and says nothing. What
// names both goes on at the other at once: commands, and a worker that starts now.
//
// Guarantee: hung-nodes.
func TestPair_closedWithOneNodeHung(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newClosedPair(t, "--workers", "0")
	p.a.Signal(syscall.SIGSTOP)
	defer p.a.Signal(syscall.SIGCONT)
	both := []string{"--node", "https://" + p.addr["a"], "--node", "https://" + p.addr["b"], "--ca", filepath.Join(p.keys, "ca.crt"), "--token"}
	as := func(role string, argv ...string) []string {
		return slices.Concat(argv, both, []string{p.made.Tokens[role]})
	}
	w := harness.Launch(t, "worker", slices.Concat([]string{harness.Binary}, as("worker", "worker", "--name", "w1", "--cores", "1"))...)
	file := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(file, []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, argv := range [][]string{
		{"status"}, {"job", "ls"}, {"pull", "--top", "5"},
		{"enqueue", file, "-n", "1000", "--wait"}, // by the worker
	} {
		begin := time.Now()
		if c := harness.Command(t, as("client", argv...)...); c.Code != 0 {
			t.Errorf("%v: exit code %d, %s", argv, c.Code, c.Log.String())
		}
		if took := time.Since(begin); took > 6*time.Second*slack() {
			t.Errorf("%v took %v", argv, took)
		} else {
			t.Logf("%v took %v", argv, took)
		}
	}
	w.Signal(syscall.SIGTERM)
	if code := w.Wait(harness.DownTimeout); code != 0 {
		t.Errorf("the worker ends with %d", code)
	}
}
