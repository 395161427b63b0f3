//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// apart makes a partition without a network: a and b run one after the other,
// each without its peer, and then together. Both run when it begins.
func (p *pair) apart(atA, atB func()) {
	p.t.Helper()
	p.b.Kill()
	p.a.Local(harness.SyncTimeout)
	atA()
	p.a.Kill()
	p.b.up()
	p.b.Local(harness.SyncTimeout)
	atB()
	p.a.up()
	p.inStep()
}

// TestPair_keys sends one Idempotency-Key to both nodes while they are apart. It
// is one job afterwards; of two works the same one wins at both.
func TestPair_keys(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "1")
	put := func(s *pairNode, key, data string, iterations uint64) string {
		return s.Enqueue(data, iterations, api.HeaderIdempotencyKey, key)
	}
	ids := map[string][2]string{}
	p.apart(func() {
		for i := range 20 {
			key := fmt.Sprint("same-", i)
			ids[key] = [2]string{put(p.a, key, key, 20), ""}
		}
		ids["other"] = [2]string{put(p.a, "other", "one", 20), ""}
		ids["longer"] = [2]string{put(p.a, "longer", "equal", 30), ""}
	}, func() {
		for key := range ids {
			id := ids[key][0]
			var there string
			switch key {
			case "other":
				there = put(p.b, key, "two", 20)
			case "longer":
				there = put(p.b, key, "equal", 20)
			default:
				there = put(p.b, key, key, 20)
			}
			if there != id {
				t.Errorf("key %s: job %s at a, %s at b", key, id, there)
			}
		}
	})
	h := p.settled()
	for key, id := range ids {
		want := harness.Chain(key, 20)
		switch key {
		case "other":
			want = min(harness.Chain("one", 1), harness.Chain("two", 1)) // the smaller work
			if want == harness.Chain("one", 1) {
				want = harness.Chain("one", 20)
			} else {
				want = harness.Chain("two", 20)
			}
		case "longer":
			want = harness.Chain("equal", 20)
		}
		for _, s := range p.nodes() {
			if j := s.Job(id[0]); j.State != "completed" || j.Value != want {
				t.Errorf("key %s at %s: got %+v, want completed with %s", key, s.label, j, want)
			}
		}
	}
	list := slices.Collect(maps.Values(h.results))
	if n := len(slices.Compact(slices.Sorted(slices.Values(list)))); n < len(ids) {
		t.Errorf("%d different results of %d keys", n, len(ids))
	}
	// What is remembered is right, too.
	for _, data := range []string{"one", "two"} {
		for _, s := range p.nodes() {
			s.Completed(s.Enqueue(data, 20), harness.Chain(data, 20))
		}
	}
	// It is settled: the key is the job of the work that won, and no other.
	r, err := p.a.Ask("PUT", "/enqueue?iterations=30", strings.NewReader("equal"), "Content-Type", "application/octet-stream", api.HeaderIdempotencyKey, "longer")
	if err != nil || r.Status != http.StatusConflict {
		t.Errorf("the work that lost, sent again: got %v %v, want 409", r, err)
	}
	counted := int64(0)
	for _, s := range p.nodes() {
		s.CheckLog()
		counted += s.Status().Peer.Counters.Conflicts
	}
	if counted == 0 {
		t.Error("no node counts the keys that came with different work")
	}
}

// TestPair_keysUnderWay is the same for a job that is being computed when the
// two meet: its work changes below the worker's hands. What that worker computes
// is the value of another work, and must not become this one's.
func TestPair_keysUnderWay(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := idlePair(t, "--checkpoint-interval", "100ms")
	p.a.flags, p.b.flags = []string{"--workers", "0"}, []string{"--workers", "1"}
	p.a.up()
	p.b.up()
	p.inStep()
	small, large := "one", "two"
	if harness.Chain(small, 1) > harness.Chain(large, 1) {
		small, large = large, small
	}
	iterations := lasting(3 * time.Second)
	var id string
	p.apart(func() {
		id = p.a.Enqueue(small, iterations, api.HeaderIdempotencyKey, "key")
	}, func() {
		if got := p.b.Enqueue(large, iterations, api.HeaderIdempotencyKey, "key"); got != id {
			t.Fatalf("one key, two jobs: %s and %s", id, got)
		}
		harness.Poll(t, 20*time.Second, "node b computes", func() string {
			if j := p.b.Job(id); j.State != "leased" {
				return fmt.Sprintf("%+v", j)
			}
			return ""
		})
	})
	want := harness.Chain(small, iterations)
	for _, s := range p.nodes() {
		s.Completed(id, want)
	}
	p.settled()
	for _, s := range p.nodes() {
		if j := s.Job(id); j.Value != want {
			t.Errorf("node %s, after all: got value %s, want %s", s.label, j.Value, want)
		}
		again := s.Enqueue(small, iterations) // what is remembered is right, too
		s.Completed(again, want)
	}
}

// TestPair_consume hands results out at both nodes in turn: each once, and for a
// key again at the other node the same ones.
func TestPair_consume(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := newPair(t, "--workers", "1")
	want := map[string]string{}
	fill := func(n int) {
		for i := range n {
			s := p.nodes()[i%2]
			data := fmt.Sprintf("consume %d %d", len(want), i)
			want[s.Enqueue(data, 10)] = harness.Chain(data, 10)
		}
		p.settled()
	}
	got := map[string]int{}
	took := func(s *pairNode, top int, headers ...string) (ids []string) {
		t.Helper()
		r := s.Must(http.StatusOK, "POST", fmt.Sprintf("/pullCompleted?consume=true&top=%d", top), nil, headers...)
		var list []api.PulledResult
		harness.Decode(t, r, &list)
		for _, x := range list {
			ids = append(ids, x.ID)
			if want[x.ID] != x.Value {
				t.Errorf("consume at %s: job %s has value %q, want %q", s.label, x.ID, x.Value, want[x.ID])
			}
		}
		return ids
	}
	once := func(what string) {
		t.Helper()
		for id, n := range got {
			if n != 1 {
				t.Errorf("%s: result %s came %d times", what, id, n)
			}
		}
		if len(got) != len(want) {
			t.Errorf("%s: %d results of %d", what, len(got), len(want))
		}
	}

	fill(300)
	var slowest time.Duration
	for i, empty := 0, 0; empty < 4; i++ {
		begin := time.Now()
		ids := took(p.nodes()[i%2], 7)
		slowest = max(slowest, time.Since(begin))
		for _, id := range ids {
			got[id]++
		}
		empty++
		if len(ids) > 0 {
			empty = 0
		}
	}
	once("in turn")

	fill(300)
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range 6 {
		all.Go(func() {
			for empty := 0; empty < 3; {
				ids := took(p.nodes()[i%2], 5)
				mu.Lock()
				for _, id := range ids {
					got[id]++
				}
				mu.Unlock()
				empty++
				if len(ids) > 0 {
					empty = 0
				}
			}
		})
	}
	all.Wait()
	once("at once")

	fill(120)
	for i := 0; ; i++ {
		s, key := p.nodes()[i%2], fmt.Sprint("pull-", i)
		first := took(s, 25, api.HeaderIdempotencyKey, key)
		for range 2 {
			again := took(s.other(), 25, api.HeaderIdempotencyKey, key)
			if !slices.Equal(slices.Sorted(slices.Values(first)), slices.Sorted(slices.Values(again))) {
				t.Errorf("key %s: %d results at %s, then %d others at %s", key, len(first), s.label, len(again), s.other().label)
			}
			again = took(s, 25, api.HeaderIdempotencyKey, key)
			if !slices.Equal(first, again) {
				t.Errorf("key %s: %d results at %s, then %d others there", key, len(first), s.label, len(again))
			}
		}
		for _, id := range first {
			got[id]++
		}
		if len(first) == 0 || i > 50 {
			break
		}
	}
	once("with keys")
	p.equal()
	t.Logf("%d results, each once; the slowest call took %v", len(got), slowest)
}

// TestPair_purge shows that no file of either node holds the bytes of a job that
// was purged with both (I16).
func TestPair_purge(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "1", "--checkpoint-interval", "100ms")
	type purged struct{ id, data, v1, value string }
	var all []purged
	for i := range 300 {
		data := fmt.Sprintf("secret %d", i)
		all = append(all, purged{p.nodes()[i%2].Enqueue(data, 50), data, harness.Chain(data, 1), harness.Chain(data, 50)})
	}
	p.settled()
	places := func(x purged) (in []string) {
		for _, s := range p.nodes() {
			in = append(in, grep(t, s.Dir, x.v1, x.data)...)
			in = append(in, grep(t, s.Dir, x.value, "")...)
		}
		return in
	}
	victims := []purged{all[0], all[1], all[150], all[151], all[298], all[299]}
	for _, x := range victims {
		if in := places(x); len(in) < 4 {
			t.Fatalf("v1 and value of a job that is kept are only in %v: this test would find nothing", in)
		}
	}
	for i, x := range victims {
		s := p.nodes()[i/2%2]
		harness.Poll(t, harness.SyncTimeout, "purge is answered as both", func() string { // a busy machine may say local first
			r := s.Must(http.StatusOK, "DELETE", "/v1/jobs/"+x.id+"?purge=true", nil)
			if got := r.Header.Get(api.HeaderDurability); got != "both" {
				return got + ", " + r.Header.Get(api.HeaderDurabilityReason)
			}
			return ""
		})
		if in := places(x); len(in) > 0 {
			t.Errorf("purge answered as both, at %s: bytes of job %s are in %v", s.label, x.id, in)
		}
	}
	gone := func(when string) {
		t.Helper()
		for _, x := range victims {
			if in := places(x); len(in) > 0 {
				t.Errorf("%s: bytes of the purged job %s are in %v", when, x.id, in)
			}
		}
		if in := places(all[2]); len(in) < 4 {
			t.Errorf("%s: another job is only in %v", when, in)
		}
	}
	gone("after the answers")
	p.equal()
	p.a.Kill()
	p.b.Kill()
	gone("after kill -9")
	p.a.up()
	p.b.up()
	p.equal()
	gone("after the next start")
	for _, s := range p.nodes() {
		if j := s.Job(victims[0].id); !j.Purged || j.Value != "" {
			t.Errorf("a purged job at %s: got %+v, want purged without value", s.label, j)
		}
	}
}

// TestPair_refusals sends to a pair who does not belong to it. Each is refused
// with a reason that its own log and the pair's tell, and the pair goes on.
//
// Guarantee: hung-nodes.
func TestPair_refusals(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name  string
		setup func(t *testing.T, p *pair, odd *pairNode)
		flags []string
		own   []string // one of these stands in the log of the odd one
		pair  []string // and one of these in that of node a
		twin  bool     // it has the name of one of the pair: it takes no jobs
	}{
		{name: "another_cluster", flags: []string{"--cluster", "elsewhere"}, own: []string{"cluster", "reaches no peer"}, pair: []string{"cluster"}}, // it is not told why
		{name: "a_third_node", own: []string{"third", "peer is"}, pair: []string{"third", "peer is"}},
		{name: "a_namesake", setup: func(t *testing.T, p *pair, odd *pairNode) { odd.label = "b" },
			own: []string{"name"}, pair: []string{"name"}, twin: true},
		{name: "a_cloned_disk", setup: func(t *testing.T, p *pair, odd *pairNode) {
			p.b.Stop()
			if err := os.CopyFS(odd.Dir, os.DirFS(p.b.Dir)); err != nil {
				t.Fatal(err)
			}
			p.b.up()
			p.inStep()
			odd.label = "b"
		}, own: []string{"copy", "name"}, pair: []string{"copy", "name"}, twin: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := newPair(t, "--workers", "1")
			p.a.Completed(p.a.Enqueue("before", 20), harness.Chain("before", 20))
			before := p.localShare(2 * time.Second)
			odd := p.node("c")
			if c.setup != nil {
				c.setup(t, p, odd)
			}
			o := &pairNode{Node: odd.Node, label: odd.label, gossip: odd.gossip, p: &pair{t: t, flags: p.flags}}
			o.p.a, o.p.b = o, p.a // it takes node a for its peer
			o.up(append(c.flags, "--join", p.b.gossip)...)
			said := func(n *harness.Node, words []string) string {
				for text := range strings.Lines(n.Log.String()) {
					for _, w := range words {
						if strings.Contains(strings.ToLower(text), w) && strings.Contains(text, "level=WARN") {
							return strings.TrimSpace(text)
						}
					}
				}
				return ""
			}
			harness.Poll(t, 30*time.Second, "the odd node says why", func() string {
				if said(o.Node, c.own) == "" {
					return harness.Tail(o.Log.String(), 600)
				}
				return ""
			})
			harness.Poll(t, 30*time.Second, "the pair says why", func() string {
				if said(p.a.Node, c.pair) == "" && said(p.b.Node, c.pair) == "" {
					return harness.Tail(p.a.Log.String(), 600)
				}
				return ""
			})
			t.Logf("the odd node: %s", said(o.Node, c.own))
			t.Logf("node a: %s", said(p.a.Node, c.pair))
			t.Logf("node b: %s", said(p.b.Node, c.pair))
			strange := "01890a5d-ac96-774b-bcce-b302099a8057"
			if c.twin {
				harness.Poll(t, 30*time.Second, "the odd node takes no jobs", func() string {
					r, err := o.Ask("PUT", "/enqueue?iterations=5", strings.NewReader("strange"))
					if err != nil || r.Status != http.StatusServiceUnavailable {
						return fmt.Sprint(r, err)
					}
					return ""
				})
			} else { // It serves by itself, and answers local with a reason.
				if reason := o.Local(harness.SyncTimeout); reason == "" {
					t.Error("the odd node gives no reason")
				}
				strange = o.Enqueue("strange", 20)
			}
			// A busy machine is late at times. Harm from the odd node would show in every window.
			tolerated, late := .1+2*before, 1.0
			for range 3 {
				late = p.localShare(4 * time.Second) // longer than any of gossip's rounds
				if late <= tolerated {
					break
				}
			}
			t.Logf("not on both disks in time: %.1f %% before, %.1f %% beside it", 100*before, 100*late)
			if late > tolerated {
				t.Errorf("beside %s %.1f %% of jobs are not on both disks in time, %.1f %% before", c.name, 100*late, 100*before)
			}
			for _, s := range p.nodes() {
				s.Both(harness.SyncTimeout)
				if r, err := s.Ask("GET", "/v1/jobs/"+strange, nil); err != nil || r.Status != http.StatusNotFound {
					t.Errorf("a job of the odd node at %s: got %v %v, want 404", s.label, r, err)
				}
				s.CheckLog()
			}
			o.Stop()
			p.settled()
		})
	}
}
