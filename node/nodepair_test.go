package node

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
	"workmanager/node/service/fleet"
	peersync "workmanager/sync"
)

// On a busy machine, a shutdown may take longer than a node allows.
func init() { drainTimeout = time.Minute }

// nodePair is two real nodes in this process.
type nodePair struct {
	t    *testing.T
	mute bool
	a, b *testNode

	cloud *testCloud // nil: no fleet
}

// testNode is one node of the pair.
type testNode struct {
	*Node
	t       *testing.T
	cfg     Config
	network *virtualNetwork          // nil: loopback
	cloud   func(Config) fleet.Cloud // nil: the fleet's own, if it has one
	skew    atomic.Int64             // of its clock, a time.Duration
	cancel  context.CancelFunc
	ended   chan error // nil while the node is stopped
}

// newNodePair starts two nodes without workers, with settings that change may alter, and
// waits until both are in sync. It must be called in a synctest bubble.
func newNodePair(t *testing.T, mute bool, change func(a, b *Config)) *nodePair {
	t.Helper()
	return startPair(t, newVirtualNetwork(t), mute, change)
}

// newLoopbackPair is like newNodePair, with sockets and in real time. On a busy machine its nodes
// may lose each other at any moment.
func newLoopbackPair(t *testing.T, mute bool, change func(a, b *Config)) *nodePair {
	t.Helper()
	return startPair(t, nil, mute, change)
}

func startPair(t *testing.T, network *virtualNetwork, mute bool, change func(a, b *Config)) *nodePair {
	t.Helper()
	cfg := func(name string) Config {
		c := Default()
		c.Name, c.Listen, c.Gossip, c.DataDir, c.Workers = name, jobstest.ReserveAddr(t), jobstest.ReserveAddr(t), t.TempDir(), 0
		c.GossipMuted, c.AuditRate = mute, 0 // the workers of these tests compute nothing
		return c
	}
	d := &nodePair{t: t, mute: mute}
	d.a = &testNode{t: t, cfg: cfg("a"), network: network}
	d.b = &testNode{t: t, cfg: cfg("b"), network: network}
	if change != nil {
		change(&d.a.cfg, &d.b.cfg)
	}
	if d.a.cfg.Fleet.On() {
		d.cloud = newTestCloud(ec2test.Options{})
		d.a.cloud, d.b.cloud = d.cloud.of, d.cloud.of
	}
	t.Cleanup(func() { d.b.stop(); d.a.stop() })
	d.a.start()
	d.b.cfg.Join = []string{d.a.GossipAddr()}
	d.b.start()
	d.synced()
	return d
}

// runOnPair runs f as a subtest, on a new pair in virtual time.
func runOnPair(t *testing.T, name string, mute bool, f func(*testing.T, *nodePair)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, newNodePair(t, mute, nil)) })
	})
}

// start creates and runs the node. The addresses survive restarts.
func (s *testNode) start() {
	s.t.Helper()
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("PAIR_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", s.cfg.Name)
	}
	now := func() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }
	dbtest.Init(s.t, s.cfg.DataDir)

	newNode := New
	if s.network != nil {
		newNode = s.network.newNode
	}
	n, err := newNode(s.cfg, Parts{Now: now, StoreDSN: "&_pragma=synchronous(OFF)", Log: log, cloud: s.cloud})
	if err != nil {
		s.t.Fatal(err)
	}
	s.Node = n

	ctx, cancel := context.WithCancel(context.Background())
	s.cancel, s.ended = cancel, make(chan error, 1)
	go func() { s.ended <- n.Run(ctx) }()
}

// httpClient returns a client that reaches the node.
func (s *testNode) httpClient() *http.Client {
	if s.network == nil {
		return http.DefaultClient
	}
	return s.network.client
}

// stop shuts the node down.
func (s *testNode) stop() {
	if s.ended == nil {
		return
	}
	s.cancel()
	if err := <-s.ended; err != nil {
		s.t.Errorf("node %s: %v", s.cfg.Name, err)
	}
	s.ended = nil
}

// kill breaks the node's connections and closes the listener before stopping the node.
func (s *testNode) kill() {
	_ = s.listener.Close()
	_ = s.server.Close()
	s.cancel()
	<-s.ended // Run may return that serving failed
	s.ended = nil
	jobstest.Check(s.t, s.handover.clear()) // a process that dies leaves no mark
}

// until polls ok, and fails the test if it stays false.
func (d *nodePair) until(what string, ok func() bool) {
	d.t.Helper()
	if !jobstest.Poll(5*time.Minute, ok) {
		d.t.Fatalf("not reached in five minutes: %s; a sees %+v, b sees %+v", what, d.a.pair.Peer(), d.b.pair.Peer())
	}
}

func (d *nodePair) synced() {
	d.t.Helper()
	d.until("both in sync", func() bool { return d.a.isInSync() && d.b.isInSync() })
}

// isInSync also checks the state, since a node with all rows stays behind until its peer has heard from it.
func (s *testNode) isInSync() bool {
	return s.pair.Unsynced() == "" && s.pair.Peer().Complete && s.pair.State() == peersync.StateCurrent
}

// withLongAckTimeout runs f with a timeout for the peer long enough for a slow machine.
func (d *nodePair) withLongAckTimeout(f func() bool) {
	d.t.Helper()
	d.until("a write in sync", func() bool {
		if d.a.pair.Unsynced() == "" && d.b.pair.Unsynced() == "" {
			return f()
		}
		return false
	})
}

// enqueue enqueues n jobs at a node and returns their IDs.
func (d *nodePair) enqueue(s *testNode, n int, iterations uint64, ack jobs.Ack) []jobs.ID {
	d.t.Helper()
	var batch []jobs.Job
	var ids []jobs.ID
	for range n {
		batch = append(batch, jobstest.Fresh(d.t, iterations, 0))
		ids = append(ids, batch[len(batch)-1].ID)
	}
	if _, err := s.queue.Enqueue(d.t.Context(), batch, ack); err != nil {
		d.t.Fatal(err)
	}
	return ids
}

func (d *nodePair) view(s *testNode, id jobs.ID) jobs.View {
	d.t.Helper()
	v, err := s.queue.Job(d.t.Context(), id, 0)
	if err != nil && jobs.CodeOf(err) != jobs.CodeNotFound {
		d.t.Fatalf("job %s at %s: %v", id, s.cfg.Name, err)
	}
	return v
}

// onDisk reports whether the node's own store has the job with the given stored state.
func (d *nodePair) onDisk(s *testNode, id jobs.ID, rank jobs.Rank) bool {
	d.t.Helper()
	j, found, err := s.store.Job(d.t.Context(), id)
	if err != nil {
		d.t.Fatal(err)
	}
	return found && j.Rank == rank
}

// lease leases up to n jobs from a node to a worker.
func (d *nodePair) lease(s *testNode, worker string, n int) []jobs.Lease {
	d.t.Helper()
	got, err := s.queue.Lease(d.t.Context(), jobs.Worker{Name: worker, Cores: 1}, jobs.Capacity{Jobs: n, Iterations: 1 << 60})
	if err != nil {
		d.t.Fatal(err)
	}
	return got
}

// report sends r as a report on a lease.
func (d *nodePair) report(s *testNode, worker string, l jobs.Lease, r jobs.Report) jobs.Verdict {
	d.t.Helper()
	r.LeaseRef, r.V1, r.Iterations = l.LeaseRef, l.V1, l.Iterations
	v, err := s.queue.Report(d.t.Context(), jobs.Worker{Name: worker, Cores: 1}, []jobs.Report{r})
	if err != nil {
		d.t.Fatal(err)
	}
	return v[0]
}

// complete computes n jobs of a node, as a worker does.
func (d *nodePair) complete(s *testNode, n int) []jobs.ID {
	d.t.Helper()
	var ids []jobs.ID
	d.until("jobs leased and completed", func() bool {
		for _, l := range d.lease(s, "w", n-len(ids)) {
			if v := d.report(s, "w", l, jobs.Report{Kind: jobs.ReportValue, Progress: jobs.Progress{Done: l.Iterations, Value: jobstest.Value(l.ID, l.Iterations)}}); v != jobs.Kept {
				d.t.Fatalf("value of %s: %v", l.ID, v)
			}
			ids = append(ids, l.ID)
		}
		return len(ids) >= n
	})
	return ids
}

// eachGossip runs a test with gossip, and with gossip muted after the first contact: everything
// must work without gossip.
func eachGossip(t *testing.T, f func(t *testing.T, mute bool)) {
	for _, mute := range []bool{false, true} {
		if mute && !tier.IsLong() {
			continue
		}
		t.Run(map[bool]string{false: "gossip", true: "muted"}[mute], func(t *testing.T) { f(t, mute) })
	}
}

// drain pulls all results.
func (d *nodePair) drain() {
	d.t.Helper()
	d.until("no results left", func() bool {
		left := 0
		for _, s := range []*testNode{d.a, d.b} {
			out, _, err := s.queue.Consume(d.t.Context(), 1000, "")
			if err != nil {
				d.t.Fatal(err)
			}
			left += len(out)
		}
		return left == 0
	})
}

func (d *nodePair) bothHave(ids []jobs.ID) {
	d.t.Helper()
	for _, id := range ids {
		for _, s := range []*testNode{d.a, d.b} {
			d.until("the result at both", func() bool { return d.onDisk(s, id, jobs.Completed) })
		}
	}
}

func hasResult(list []jobs.Result, id jobs.ID) bool {
	for _, r := range list {
		if r.ID == id {
			return true
		}
	}
	return false
}

func sameResults(a, b []jobs.Result) bool {
	for _, r := range a {
		if !hasResult(b, r.ID) {
			return false
		}
	}
	return len(a) == len(b)
}

// http calls the API of a node.
func (d *nodePair) http(s *testNode, method, target, key, body string) (map[string]any, int) {
	d.t.Helper()
	out, res := d.call(s, method, target, key, body)
	return out, res.StatusCode
}

func (d *nodePair) call(s *testNode, method, target, key, body string) (map[string]any, *http.Response) {
	req, err := http.NewRequestWithContext(d.t.Context(), method, "http://"+s.Addr()+target, strings.NewReader(body))
	if err != nil {
		d.t.Error(err)
		return nil, &http.Response{}
	}
	if key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	res, err := s.httpClient().Do(req)
	if err != nil {
		d.t.Error(err)
		return nil, &http.Response{}
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		d.t.Error(err)
	}
	out := map[string]any{}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	if err := dec.Decode(&out); err != nil {
		d.t.Errorf("%s %s: %s: %q is no JSON", method, target, res.Status, text)
	}
	return out, res
}
