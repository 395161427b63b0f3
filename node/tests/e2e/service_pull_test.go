//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

// pulls is a client of consuming pulls that tracks the results it expects.
type pulls struct {
	*pair
	rng  *rand.Rand
	made int
	owed map[string]bool // results not yet received in a complete response
	slow time.Duration   // the longest call
}

// fill creates n results at a node. A job of one iteration is completed on submission.
func (c *pulls) fill(s *pairNode, n int) {
	c.t.Helper()
	var lines strings.Builder
	for range n {
		c.made++
		fmt.Fprintf(&lines, "{\"data\":\"cHVsbA==\",\"iterations\":1,\"key\":\"pull-%d\"}\n", c.made)
	}
	r := s.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(lines.String()), "Content-Type", "application/x-ndjson")
	for line := range strings.Lines(string(r.Body)) {
		var got struct{ ID string }
		if err := json.Unmarshal([]byte(line), &got); err == nil && got.ID != "" {
			c.owed[got.ID] = true
		}
	}
	if len(c.owed) < n {
		c.t.Fatalf("%d results made of %d: %v", len(c.owed), n, r)
	}
}

// pull consumes results at a node and reports whether the response was complete.
func (c *pulls) pull(s *pairNode, top int, headers ...string) bool {
	begin := time.Now()
	r, err := s.Ask("POST", fmt.Sprintf("/pullCompleted?consume=true&top=%d", top), nil, headers...)
	c.slow = max(c.slow, time.Since(begin))
	if err != nil {
		return false
	}
	if r.Status != http.StatusOK {
		c.t.Errorf("consume at %s: %v", s.label, r)
		return false
	}
	var list []api.PulledResult
	harness.Decode(c.t, r, &list)
	for _, x := range list {
		delete(c.owed, x.ID)
	}
	return true
}

// drain pulls until every result has arrived, so a lost result fails the test.
func (c *pulls) drain() {
	c.t.Helper()
	harness.Poll(c.t, harness.SyncTimeout, "every result is handed out", func() string {
		for _, s := range c.nodes() {
			c.pull(s, 5000)
		}
		if len(c.owed) > 0 {
			return fmt.Sprintf("%d results are lost", len(c.owed))
		}
		return ""
	})
}

// No result is lost when either node is frozen, killed or partitioned during a consuming pull:
// each result appears in some complete response. WORKMANAGER_E2E_PULLS sets the number of pulls.
func TestPair_pull(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	rng := harness.Random(t)
	faults := []string{"frozen", "killed", "answering", "cut", "frozen"}
	net, a, b := netsim.TwoHosts(t, rng.Uint64())
	p := newPairOn(t, a, b, "--workers", "0")
	p.a.up()
	p.b.up()
	p.inStep()
	c := &pulls{pair: p, rng: rng, owed: map[string]bool{}}
	for round := range harness.EnvInt(t, "WORKMANAGER_E2E_PULLS", 60) {
		at := p.nodes()[rng.IntN(2)]
		c.fill(at.other(), 200+rng.IntN(1000))
		if rng.IntN(2) == 0 {
			c.fill(at, 100)
		}
		var key []string
		if rng.IntN(2) == 0 {
			key = []string{api.HeaderIdempotencyKey, fmt.Sprint("round-", round)}
		}
		began, over := make(chan struct{}), make(chan bool)
		go func() {
			close(began)
			over <- c.pull(at, 1+rng.IntN(2000), key...)
		}()
		<-began
		if moment := time.Duration(round%8) * time.Millisecond; moment > 0 {
			harness.Pause(moment)
		}
		fault := faults[round%len(faults)]
		victim := at.other()
		switch fault {
		case "frozen":
			victim.pauseProcess()
		case "killed":
			victim.Kill()
		case "cut":
			net.Both(p.a.host, p.b.host, netsim.Rule{Cut: true})
		case "answering":
			victim = at
			victim.Kill()
		}
		got := <-over
		if !got && fault != "answering" {
			t.Errorf("round %d: no answer at %s with the other node %s", round, at.label, fault)
		}
		if !got && key != nil { // the peer repeats the key's results or returns others; none is lost
			c.pull(at.other(), 2000, key...)
		}
		switch fault {
		case "frozen":
			victim.resume()
		case "cut":
			net.Heal()
		default:
			victim.up()
		}
		p.inStep()
		if t.Failed() {
			return
		}
		if round%10 == 9 {
			c.drain()
		}
	}
	c.drain()
	if c.slow > 2*time.Second*slack() {
		t.Errorf("the longest call took %v, promised are 2s", c.slow)
	}
	t.Logf("%d results, none lost; the longest call took %v", c.made, c.slow)
}
