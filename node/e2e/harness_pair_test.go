package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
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
	"workmanager/web/api"
)

const (
	// syncTimeout is how long a pair may take to be in step again, and
	// convergeTimeout until both hold the same.
	syncTimeout     = 60 * time.Second
	convergeTimeout = 2 * time.Minute
	// promisedStall and promisedTakeover are the product's; what is measured
	// here may be slack times as much, for the load of the machine. A stall may
	// last as much longer as a call took while both nodes were well.
	promisedStall    = 700 * time.Millisecond
	promisedTakeover = 1500 * time.Millisecond
)

// slack is the factor that the load of the machine is good for.
func slack() time.Duration {
	if raced {
		return 10
	}
	return 20
}

// pairNode is one of the two places of a pair: it stays where it is while the
// processes in it come and go.
type pairNode struct {
	*node         // the last process
	host   *Host  // nil is this machine
	label  string // the node's name
	gossip string
	prefix []string
	flags  []string
	binary string // "" is the one under test
	p      *pair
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
		node: &node{dir: filepath.Join(p.t.TempDir(), label), addr: jobstest.ReserveAddr(p.t)}, label: label, gossip: jobstest.ReserveAddr(p.t), p: p,
	}
}

// newPairOn is idlePair with each node on a host of its own.
func newPairOn(t testing.TB, a, b *Host, flags ...string) *pair {
	t.Helper()
	p := &pair{t: t, flags: flags}
	for i, h := range []*Host{a, b} {
		s := &pairNode{
			node: &node{dir: filepath.Join(t.TempDir(), string(rune('a'+i))), addr: h.IP + ":5000"},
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
	argv := append(slices.Clone(s.prefix), cmp.Or(s.binary, binary), "node", "--name", s.label, "--listen", s.addr, "--gossip", s.gossip,
		"--join", s.other().gossip, "--data-dir", s.dir, "--log-format", "text")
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
	if s.serves() {
		t.Fatalf("node %s: %s is taken by another program", s.label, s.addr)
	}
}

// launch is up without the wait.
func (s *pairNode) launch(flags ...string) {
	t := s.p.t
	t.Helper()
	start := startHere
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	if s.host != nil {
		start = s.host.Start
		transport.DialContext = s.host.Dial
	}
	proc := launchBy(t, start, fmt.Sprintf("node %s (start %d)", s.label, starts.Add(1)), append(s.argv(), flags...)...)
	s.node = &node{process: proc, dir: s.dir, addr: s.addr, http: &http.Client{Transport: transport, Timeout: 30 * time.Second}}
	t.Cleanup(s.http.CloseIdleConnections)
}

// wipe removes the half's disk.
func (s *pairNode) wipe() {
	s.p.t.Helper()
	if err := os.RemoveAll(s.dir); err != nil {
		s.p.t.Fatal(err)
	}
}

// pauseProcess stops the process in its tracks; resume lets it go on.
func (s *pairNode) pauseProcess() { s.signal(syscall.SIGSTOP) }
func (s *pairNode) resume()       { s.signal(syscall.SIGCONT) }

// session is how a node stands with its peer, by its log.
func (n *node) session() string {
	log := n.log.String()
	i := strings.LastIndex(log, "msg=session ")
	if i < 0 {
		return "down"
	}
	_, rest, _ := strings.Cut(log[i:], " is=")
	is, _, _ := strings.Cut(rest, " ")
	return is
}

// inStep waits until writes at either node are confirmed by the other.
func (p *pair) inStep() {
	p.t.Helper()
	poll(p.t, syncTimeout, "both nodes are in step", func() string {
		if a, b := p.a.session(), p.b.session(); a != "sync" || b != "sync" {
			return fmt.Sprintf("a is %s, b is %s", a, b)
		}
		return p.a.status().Peer.Stale + p.b.status().Peer.Stale // why a node is behind
	})
}

// holding is what a node holds, as far as both nodes must agree on it.
type holding struct {
	jobs    map[string]string
	results map[string]string
}

// holds reads all that a node has.
func (n *node) holds() (holding, error) {
	h := holding{jobs: map[string]string{}, results: map[string]string{}}
	for after, more := "", true; more; {
		var page api.JobList
		if err := n.page("/v1/jobs?limit=1000&after="+url.QueryEscape(after), &page); err != nil {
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
		if err := n.page("/v1/results?limit=1000&after="+url.QueryEscape(after), &page); err != nil {
			return h, err
		}
		for _, r := range page.Results {
			h.results[r.ID] = r.Value
		}
		after, more = page.Cursor, page.More
	}
	return h, nil
}

func (n *node) page(path string, out any) error {
	r, err := n.ask("GET", path, nil)
	if err == nil && r.status != http.StatusOK {
		err = errors.New(r.String())
	}
	if err == nil {
		err = json.Unmarshal(r.body, out)
	}
	return err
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
	poll(p.t, convergeTimeout, "both nodes hold the same", func() string {
		a, err := p.a.holds()
		if err != nil {
			return "a: " + err.Error()
		}
		b, err := p.b.holds()
		if err != nil {
			return "b: " + err.Error()
		}
		h = a
		d := difference(a, b)
		if d != "" {
			pause(100 * time.Millisecond)
		}
		return d
	})
	return h
}

// settled waits until nothing is open and both nodes hold the same.
func (p *pair) settled() holding {
	p.t.Helper()
	for _, s := range p.nodes() {
		s.idle(2 * convergeTimeout)
	}
	return p.equal()
}

// both waits until a job written at n is answered with both, and returns how
// long that took.
func (n *node) both(d time.Duration) time.Duration {
	n.t.Helper()
	begin := time.Now()
	poll(n.t, d, n.name+" answers both", func() string {
		r, err := n.ask("PUT", "/enqueue?iterations=1", strings.NewReader(fmt.Sprint("probe ", time.Now().UnixNano())), "Content-Type", "application/octet-stream")
		if err != nil {
			return err.Error()
		}
		if got := r.header.Get(api.HeaderDurability); r.status != http.StatusOK || got != "both" {
			return fmt.Sprint(r, " ", got, " ", r.header.Get(api.HeaderDurabilityReason))
		}
		return ""
	})
	return time.Since(begin)
}

// local waits until a job written at n is answered with local for a reason, and
// returns it.
func (n *node) local(d time.Duration) (reason string) {
	n.t.Helper()
	poll(n.t, d, n.name+" answers local", func() string {
		r, err := n.ask("PUT", "/enqueue?iterations=1", strings.NewReader(fmt.Sprint("probe ", time.Now().UnixNano())), "Content-Type", "application/octet-stream")
		if err != nil {
			return err.Error()
		}
		reason = r.header.Get(api.HeaderDurabilityReason)
		if got := r.header.Get(api.HeaderDurability); r.status != http.StatusOK || got != "local" || reason == "" {
			return fmt.Sprint(r, " ", got, " ", reason)
		}
		return ""
	})
	return reason
}

// audit ends a test: nothing is open, both nodes hold the same, and each holds
// all that was promised with the right value.
func (p *pair) audit(b *pairLedger) {
	p.t.Helper()
	b.settle(p.t, p.a.node)
	h := p.settled()
	for _, s := range p.nodes() {
		b.check(p.t, s.node)
		s.sound()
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
