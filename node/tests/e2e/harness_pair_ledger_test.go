//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// pairLedger is a ledger that also records which node acknowledged each job, and with what
// durability.
type pairLedger struct {
	*ledger
	mu      sync.Mutex // guards the rest
	both    map[string]bool
	local   map[string]string // by job ID: the node that has it
	reasons map[string]int
}

func newPairLedger() *pairLedger {
	return &pairLedger{ledger: newLedger(), both: map[string]bool{}, local: map[string]string{}, reasons: map[string]int{}}
}

// recordAck records a 2xx response from the node named at.
func (b *pairLedger) recordAck(o order, id, at, durability, reason string) {
	b.answered(o, id)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch durability {
	case "both":
		b.both[id] = true
		delete(b.local, id)
	case "local":
		if !b.both[id] {
			b.local[id] = at
		}
		word, _, _ := strings.Cut(reason, ":")
		b.reasons[word]++
	default:
		b.fault("node %s: durability %q for job %s", at, durability, id)
	}
}

// count returns the number of acknowledgments of each durability.
func (b *pairLedger) count() (both, local int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.both), len(b.local)
}

func (b *pairLedger) String() string {
	both, local := b.count()
	b.mu.Lock()
	defer b.mu.Unlock()
	return fmt.Sprintf("%d both, %d local, reasons %v", both, local, b.reasons)
}

// checkKept checks that a node has every job acknowledged as both, and every job that the node
// itself acknowledged as local.
func (b *pairLedger) checkKept(t testing.TB, s *pairNode) {
	t.Helper()
	b.mu.Lock()
	both, local := maps.Clone(b.both), maps.Clone(b.local) // snapshot first; clients are still submitting
	b.mu.Unlock()
	h, err := holdingOf(s.Node)
	if err != nil {
		t.Fatal(err)
	}
	lost := 0
	for id := range both {
		if _, ok := h.jobs[id]; !ok {
			if lost++; lost <= 5 {
				t.Errorf("node %s: job %s was answered as both and is not there", s.label, id)
			}
		}
	}
	if lost > 0 {
		t.Errorf("node %s: %d of %d jobs answered as both are lost", s.label, lost, len(both))
	}
	lost = 0
	for id, at := range local {
		if _, ok := h.jobs[id]; !ok && at == s.label {
			if lost++; lost <= 5 {
				t.Errorf("node %s: job %s was answered as local here and is not there", s.label, id)
			}
		}
	}
}

// forgetLost removes the jobs that were lost with a node's disk: those that were local to the node
// and are not at its peer.
func (b *pairLedger) forgetLost(t testing.TB, gone *pairNode) (n int) {
	t.Helper()
	h, err := holdingOf(gone.other().Node)
	if err != nil {
		t.Fatal(err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ledger.mu.Lock()
	defer b.ledger.mu.Unlock()
	for id, at := range b.local {
		if _, ok := h.jobs[id]; ok || at != gone.label {
			continue
		}
		n++
		delete(b.local, id)
		delete(b.ledger.id, b.acked[id].name)
		delete(b.acked, id)
	}
	return n
}

// submit sends a submission in a random form to a node. Any response other than an acknowledgment
// is an error.
func (b *pairLedger) submit(ctx context.Context, s *pairNode, n *harness.Node, rng *rand.Rand) error {
	kind := rng.IntN(3)
	var orders []order
	for k := 1 + kind/2*rng.IntN(1+rng.IntN(60)); k > 0; k-- { // small batches are likelier
		orders = append(orders, b.order(rng, kind == 1 || kind == 2 && k%2 == 0))
	}
	answered := 0
	defer func() {
		for _, o := range orders[answered:] {
			b.unanswered(o)
		}
	}()
	o := orders[0]
	encoded := func(o order) string { return base64.StdEncoding.EncodeToString([]byte(o.name)) }
	switch kind {
	case 0:
		f := forms[rng.IntN(len(forms))]
		r, err := n.Send(ctx, "PUT", fmt.Sprintf("/enqueue?iterations=%d", o.iterations), f.encode(o.name), "Content-Type", f.contentType)
		if err != nil {
			return err
		}
		var w api.WorkID
		if err := json.Unmarshal(r.Body, &w); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
		answered = 1
		b.recordAck(o, w.ID, s.label, r.Header.Get(api.HeaderDurability), r.Header.Get(api.HeaderDurabilityReason))
	case 1:
		r, err := n.Send(ctx, "POST", "/v1/jobs", fmt.Sprintf(`{"data":"%s","iterations":%d}`, encoded(o), o.iterations),
			"Content-Type", "application/json", api.HeaderIdempotencyKey, o.name)
		if err != nil {
			return err
		}
		var j api.Job
		if err := json.Unmarshal(r.Body, &j); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
		if j.Durability != r.Header.Get(api.HeaderDurability) {
			b.fault("POST /v1/jobs: %q in the body, %q in the header", j.Durability, r.Header.Get(api.HeaderDurability))
		}
		answered = 1
		b.recordAck(o, j.ID, s.label, j.Durability, r.Header.Get(api.HeaderDurabilityReason))
	case 2:
		var body bytes.Buffer
		for _, o := range orders {
			key := ""
			if o.keyed {
				key = fmt.Sprintf(`,"key":"%s"`, o.name)
			}
			fmt.Fprintf(&body, `{"data":"%s","iterations":%d%s}`+"\n", encoded(o), o.iterations, key)
		}
		r, err := n.Send(ctx, "POST", "/v1/jobs/batch", body.String(), "Content-Type", api.MediaNDJSON)
		lines := bufio.NewReader(bytes.NewReader(r.Body)) // lines before an error are acknowledgments too
		for answered < len(orders) {
			text, cut := lines.ReadBytes('\n')
			if cut != nil {
				return errors.Join(err, fmt.Errorf("batch: %d of %d lines answered", answered, len(orders)))
			}
			var a api.BatchLine
			if err := json.Unmarshal(text, &a); err != nil {
				return fmt.Errorf("batch: %w: %s", err, text)
			}
			if a.Error != nil {
				return fmt.Errorf("batch: %s", text)
			}
			b.recordAck(orders[answered], a.ID, s.label, a.Durability, "batch")
			answered++
		}
		return err
	}
	return nil
}

// load is a set of clients that submit to one node.
type load struct {
	b       *pairLedger
	half    *pairNode
	node    *harness.Node // the node's process when the clients started
	ending  chan struct{}
	rest    time.Duration
	clients sync.WaitGroup

	mu      sync.Mutex // guards the rest
	calls   []call
	strict  bool
	refused int
}

// call is a request that got a response.
type call struct {
	at   time.Time
	took time.Duration
}

// paced starts k clients of a node, which pause for rest between calls so that the workers keep
// up. Set strict if the node stays up: any error is then a fault.
func (b *pairLedger) paced(s *pairNode, rng *rand.Rand, k int, strict bool, rest time.Duration) *load {
	l := &load{b: b, half: s, node: s.Node, ending: make(chan struct{}), strict: strict, rest: rest}
	for range k {
		own := rand.New(rand.NewPCG(rng.Uint64(), 0))
		l.clients.Go(func() { l.work(own) })
	}
	return l
}

func (l *load) work(rng *rand.Rand) {
	for {
		select {
		case <-l.ending:
			return
		default:
		}
		begin := time.Now()
		err := l.b.submit(context.Background(), l.half, l.node, rng)
		took := time.Since(begin)
		l.mu.Lock()
		l.calls = append(l.calls, call{begin, took})
		if err != nil {
			l.refused++
		}
		l.mu.Unlock()
		if err == nil {
			harness.Pause(l.rest)
			continue
		}
		if l.strict {
			l.b.fault("node %s, which lives, after %v: %v", l.half.label, took, err)
		} else if !l.node.Running() {
			return
		}
		harness.Pause(5 * time.Millisecond)
	}
}

// stop waits for the clients' current calls.
func (l *load) stop() {
	close(l.ending)
	l.clients.Wait()
}

// longest returns the longest call that overlaps [from, to].
func (l *load) longest(from, to time.Time) (longest time.Duration, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.calls {
		if c.at.Before(to) && c.at.Add(c.took).After(from) {
			longest = max(longest, c.took)
			n++
		}
	}
	return longest, n
}

// awaitAcks waits for n more acknowledgments.
func (b *pairLedger) awaitAcks(t testing.TB, n int) {
	t.Helper()
	before := b.len()
	harness.Poll(t, convergeTimeout, fmt.Sprintf("%d more jobs are acknowledged", n), func() string {
		if got := b.len() - before; got < n {
			return fmt.Sprint(got)
		}
		return ""
	})
}

// checkNoFaults reports the faults that clients have recorded.
func (b *pairLedger) checkNoFaults(t testing.TB) {
	t.Helper()
	b.ledger.mu.Lock()
	defer b.ledger.mu.Unlock()
	for i, f := range b.faults {
		if i < 10 {
			t.Error(f)
		}
	}
	if len(b.faults) > 10 {
		t.Errorf("%d faults in all", len(b.faults))
	}
	b.faults = nil
}
