package channel

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

// model is a pair of nodes with their readers, and a record of what they should do.
type model struct {
	t    *testing.T
	seed uint64
	rng  *rand.Rand

	now     time.Time
	nodes   [2]*modelNode
	sent    []Message // a payload is an index
	delayed []func()  // forwards that have not arrived
	readers []*modelReader
}

type modelNode struct {
	store     *Store
	skew      time.Duration
	expiresAt map[int]int64 // of the messages that the store was given
}

type modelReader struct {
	address string
	cursor  string
	// Messages before firstSent were sent before the reader started; knownAtStart has those that its node had.
	firstSent    int
	knownAtStart map[int]bool
	startedAt    int64 // by the clock of that node
	seen         map[int]bool
	seenAt       map[*Store]map[int]bool
	storesRead   map[*Store]bool
}

// maxSkew is the greatest difference between the nodes' clocks.
const maxSkew = 2 * time.Second

func (m *model) clock(n *modelNode) int64 { return m.now.Add(n.skew).UnixMicro() }

func (m *model) restart(n *modelNode) {
	n.store = New(Config{Now: func() time.Time { return m.now.Add(n.skew) }, Limits: DefaultLimits()})
	n.expiresAt = map[int]int64{}
}

// kept returns the messages that n must have.
func (m *model) kept(n *modelNode) map[int]bool {
	kept := map[int]bool{}
	for i, at := range n.expiresAt {
		if at > m.clock(n) {
			kept[i] = true
		}
	}
	return kept
}

// publish sends a message to a node, whose forward arrives at once, later or never.
func (m *model) publish() {
	i, first := len(m.sent), m.rng.IntN(2)
	msg := Message{Payload: strconv.Itoa(i), At: m.clock(m.nodes[first])}
	if m.rng.IntN(3) == 0 {
		msg.To = []string{m.address()}
	}
	m.sent = append(m.sent, msg)
	deliver := func(n *modelNode) {
		n.store.Publish(commands, []Message{msg})
		n.expiresAt[i] = min(msg.At, m.clock(n)) + MaxAge.Microseconds()
	}
	deliver(m.nodes[first])
	forward := func() { deliver(m.nodes[1-first]) }
	switch m.rng.IntN(4) {
	case 0:
	case 1:
		m.delayed = append(m.delayed, forward)
	default:
		forward()
	}
}

func (m *model) address() string { return "w" + strconv.Itoa(m.rng.IntN(2)) }

func (m *model) startReader(n *modelNode) {
	m.readers = append(m.readers, &modelReader{
		address: m.address(), cursor: n.store.Start(commands).String(),
		firstSent: len(m.sent), knownAtStart: m.kept(n), startedAt: m.clock(n),
		seen: map[int]bool{}, seenAt: map[*Store]map[int]bool{}, storesRead: map[*Store]bool{n.store: true},
	})
}

func (m *model) isFor(r *modelReader, i int) bool {
	return len(m.sent[i].To) == 0 || m.sent[i].To[0] == r.address
}

// read reads a page at n, and checks it.
func (m *model) read(r *modelReader, n *modelNode, maxBytes int) {
	cursor, err := ParseCursor(r.cursor)
	if err != nil {
		m.t.Fatalf("seed %d: %q: %v", m.seed, r.cursor, err)
	}
	page := n.store.Read(Query{commands, cursor, r.address}, maxBytes)
	r.cursor = page.Cursor.String()
	r.storesRead[n.store] = true
	if r.seenAt[n.store] == nil {
		r.seenAt[n.store] = map[int]bool{}
	}
	kept := m.kept(n)
	hasSkew := m.nodes[1].skew != 0
	for _, payload := range page.Payloads {
		i, _ := strconv.Atoi(payload)
		switch {
		case !kept[i] || !m.isFor(r, i):
			m.t.Fatalf("seed %d: message %d has expired, or is for another reader", m.seed, i)
		case r.knownAtStart[i] || m.sent[i].At < r.startedAt || i < r.firstSent && !hasSkew:
			m.t.Fatalf("seed %d: message %d is from before the reader's start", m.seed, i)
		case r.seenAt[n.store][i] && len(r.storesRead) <= maxPositions:
			m.t.Fatalf("seed %d: one store returned message %d twice", m.seed, i)
		}
		r.seen[i], r.seenAt[n.store][i] = true, true
	}
	if page.NextSize > 0 {
		return
	}
	for i := range kept {
		isAfterStart := m.sent[i].At > r.startedAt+maxSkew.Microseconds() || i >= r.firstSent && !hasSkew
		if isAfterStart && m.isFor(r, i) && !r.seen[i] {
			m.t.Fatalf("seed %d: message %d is lost, although the node has it", m.seed, i)
		}
	}
}

func (m *model) step() {
	m.now = m.now.Add(time.Duration(1+m.rng.IntN(500_000)) * time.Microsecond)
	n := m.nodes[m.rng.IntN(2)]
	switch p := m.rng.IntN(100); {
	case p < 35:
		m.publish()
	case p < 40 && len(m.delayed) > 0:
		m.delayed[0]()
		m.delayed = m.delayed[1:]
	case p < 43:
		m.restart(n)
	case p < 44:
		m.now = m.now.Add(MaxAge * 2 / 3)
	case p < 47 || len(m.readers) == 0:
		m.startReader(n)
	default:
		maxBytes := []int{1, 8, math.MaxInt}[m.rng.IntN(3)]
		m.read(m.readers[m.rng.IntN(len(m.readers))], n, maxBytes)
	}
}

func TestCursor_acrossTwoNodesWithRestarts_readsAllSinceItsStartAndNothingEarlier(t *testing.T) {
	for seed := range uint64(tier.Repeats(100, 20_000)) {
		m := &model{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0)}
		m.nodes = [2]*modelNode{{}, {skew: time.Duration(seed%2) * maxSkew}}
		for _, n := range m.nodes {
			m.restart(n)
		}
		for range 400 {
			m.step()
		}
	}
}
