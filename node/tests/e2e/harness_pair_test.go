//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

const (
	// convergeTimeout is how long a pair may take until both nodes hold the same jobs.
	convergeTimeout = 2 * time.Minute
	// promisedStall and promisedTakeover are the product's; what is measured
	// here may be slack times as much, for the load of the machine. A stall may
	// last as much longer as a call took while both nodes were well.
	promisedStall    = 700 * time.Millisecond
	promisedTakeover = 1500 * time.Millisecond
)

// slack is the factor that the load of the machine is good for.
func slack() time.Duration {
	if harness.Raced {
		return 10
	}
	return 20
}

// pairNode is one of the two places of a pair: it stays where it is while the
// processes in it come and go.
type pairNode struct {
	*harness.Node              // the last process
	host          *netsim.Host // nil is this machine
	label         string       // the node's name
	gossip        string
	prefix        []string
	flags         []string
	binary        string // "" is the one under test
	p             *pair
}

// pair is two nodes that know each other.
type pair struct {
	t     testing.TB
	flags []string // of both
	a, b  *pairNode
}

// newPair starts two nodes on loopback and waits until they are in step.
func newPair(t testing.TB, flags ...string) *pair {
	t.Helper()
	p := idlePair(t, flags...)
	p.a.up()
	p.b.up()
	p.inStep()
	return p
}

// idlePair is newPair that starts nothing yet.
func idlePair(t testing.TB, flags ...string) *pair {
	t.Helper()
	p := &pair{t: t, flags: flags}
	p.a, p.b = p.node("a"), p.node("b")
	return p
}

func (p *pair) node(label string) *pairNode {
	return &pairNode{
		Node: &harness.Node{Dir: filepath.Join(p.t.TempDir(), label), Addr: jobstest.ReserveAddr(p.t)}, label: label, gossip: jobstest.ReserveAddr(p.t), p: p,
	}
}

// newPairOn is idlePair with each node on a host of its own.
func newPairOn(t testing.TB, a, b *netsim.Host, flags ...string) *pair {
	t.Helper()
	p := &pair{t: t, flags: flags}
	for i, h := range []*netsim.Host{a, b} {
		s := &pairNode{
			Node: &harness.Node{Dir: filepath.Join(t.TempDir(), string(rune('a'+i))), Addr: h.IP + ":5000"},
			host: h, label: string(rune('a' + i)), gossip: h.IP + ":7946", p: p,
		}
		if i == 0 {
			p.a = s
		} else {
			p.b = s
		}
	}
	return p
}

// other is the peer of a half.
func (s *pairNode) other() *pairNode {
	if s == s.p.a {
		return s.p.b
	}
	return s.p.a
}

// nodes returns both.
func (p *pair) nodes() []*pairNode { return []*pairNode{p.a, p.b} }

// argv is the command line of a half's node.
func (s *pairNode) argv() []string {
	argv := append(slices.Clone(s.prefix), cmp.Or(s.binary, harness.Binary), "node", "--name", s.label, "--listen", s.Addr, "--gossip", s.gossip,
		"--join", s.other().gossip, "--data-dir", s.Dir, "--log-format", "text")
	if strings.HasPrefix(s.p.t.Name(), mutedTest) {
		argv = append(argv, "--gossip-muted")
	}
	if s.host != nil { // its addresses are not loopback, and nobody else is on that network
		argv = append(argv, "--insecure")
	}
	return append(append(argv, s.p.flags...), s.flags...)
}

// up starts the half's node and waits until it serves.
func (s *pairNode) up(flags ...string) {
	t := s.p.t
	t.Helper()
	s.launch(flags...)
	if s.Serves() {
		t.Fatalf("node %s: %s is taken by another program", s.label, s.Addr)
	}
}

// launch is up without the wait.
func (s *pairNode) launch(flags ...string) {
	t := s.p.t
	t.Helper()
	start := harness.StartHere
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	if s.host != nil {
		start = s.host.Start
		transport.DialContext = s.host.Dial
	}
	proc := harness.LaunchBy(t, start, fmt.Sprintf("node %s (start %d)", s.label, harness.NodeCount.Add(1)), append(s.argv(), flags...)...)
	s.Node = &harness.Node{Process: proc, Dir: s.Dir, Addr: s.Addr, HTTP: &http.Client{Transport: transport, Timeout: 30 * time.Second}}
	t.Cleanup(s.HTTP.CloseIdleConnections)
}

// wipe removes the half's disk.
func (s *pairNode) wipe() {
	s.p.t.Helper()
	if err := os.RemoveAll(s.Dir); err != nil {
		s.p.t.Fatal(err)
	}
}

// pauseProcess stops the process in its tracks; resume lets it go on.
func (s *pairNode) pauseProcess() { s.Signal(syscall.SIGSTOP) }
func (s *pairNode) resume()       { s.Signal(syscall.SIGCONT) }

// inStep waits until writes at either node are confirmed by the other.
func (p *pair) inStep() {
	p.t.Helper()
	harness.Poll(p.t, harness.SyncTimeout, "both nodes are in step", func() string {
		if a, b := p.a.Session(), p.b.Session(); a != "sync" || b != "sync" {
			return fmt.Sprintf("a is %s, b is %s", a, b)
		}
		return p.a.Status().Peer.Stale + p.b.Status().Peer.Stale // why a node is behind
	})
}

// holding is what a node holds, as far as both nodes must agree on it.
type holding struct {
	jobs    map[string]string
	results map[string]string
}

// holdingOf reads all that a node has.
func holdingOf(n *harness.Node) (holding, error) {
	h := holding{jobs: map[string]string{}, results: map[string]string{}}
	for after, more := "", true; more; {
		var page api.JobList
		if err := n.Page("/v1/jobs?limit=1000&after="+url.QueryEscape(after), &page); err != nil {
			return h, err
		}
		for _, j := range page.Jobs {
			if j.State == "leased" {
				j.State = "queued" // a lease is in the memory of the home
			}
			if j.State == "queued" {
				j.Done = 0 // so is the progress
			}
			end := ""
			if j.FinishedAt != nil {
				end = j.FinishedAt.String()
			}
			h.jobs[j.ID] = fmt.Sprint(j.State, j.Iterations, j.Done, j.Priority, j.Value, j.Error, j.Attempts, j.Node, j.Pulled, j.Purged, j.CreatedAt, end)
		}
		after, more = page.Cursor, page.More
	}
	for after, more := "", true; more; {
		var page api.ResultList
		if err := n.Page("/v1/results?limit=1000&after="+url.QueryEscape(after), &page); err != nil {
			return h, err
		}
		for _, r := range page.Results {
			h.results[r.ID] = r.Value
		}
		after, more = page.Cursor, page.More
	}
	return h, nil
}

// difference says what two nodes do not agree on, "" if they do.
func difference(a, b holding) string {
	var diffs []string
	for _, m := range []struct {
		what string
		a, b map[string]string
	}{{"job", a.jobs, b.jobs}, {"result", a.results, b.results}} {
		n := 0
		say := func(format string, args ...any) {
			if n++; n <= 3 {
				diffs = append(diffs, fmt.Sprintf(format, args...))
			}
		}
		for id, x := range m.a {
			if y, ok := m.b[id]; !ok {
				say("%s %s: not at b, at a %s", m.what, id, x)
			} else if x != y {
				say("%s %s: at a %s, at b %s", m.what, id, x, y)
			}
		}
		for id, y := range m.b {
			if _, ok := m.a[id]; !ok {
				say("%s %s: not at a, at b %s", m.what, id, y)
			}
		}
		if n > 0 {
			diffs = append(diffs, fmt.Sprintf("%d differ of %d and %d %ss", n, len(m.a), len(m.b), m.what))
		}
	}
	return strings.Join(diffs, "; ")
}

// equal waits until both nodes hold the same and returns it.
func (p *pair) equal() (h holding) {
	p.t.Helper()
	p.inStep()
	harness.Poll(p.t, convergeTimeout, "both nodes hold the same", func() string {
		a, err := holdingOf(p.a.Node)
		if err != nil {
			return "a: " + err.Error()
		}
		b, err := holdingOf(p.b.Node)
		if err != nil {
			return "b: " + err.Error()
		}
		h = a
		d := difference(a, b)
		if d != "" {
			harness.Pause(100 * time.Millisecond)
		}
		return d
	})
	return h
}

// settled waits until nothing is open and both nodes hold the same.
func (p *pair) settled() holding {
	p.t.Helper()
	for _, s := range p.nodes() {
		s.Idle(2 * convergeTimeout)
	}
	return p.equal()
}

// audit ends a test: nothing is open, both nodes hold the same, and each holds
// all that was promised with the right value.
func (p *pair) audit(b *pairLedger) {
	p.t.Helper()
	b.settle(p.t, p.a.Node)
	h := p.settled()
	for _, s := range p.nodes() {
		b.check(p.t, s.Node)
		s.CheckLog()
	}
	p.t.Logf("%v; both nodes hold the same %d jobs and %d results", b, len(h.jobs), len(h.results))
}

// percentile returns the p-th part of a list of durations.
func percentile(list []time.Duration, p float64) time.Duration {
	if len(list) == 0 {
		return 0
	}
	list = slices.Sorted(slices.Values(list))
	return list[min(int(p*float64(len(list))), len(list)-1)]
}
