package sim

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
	"workmanager/jobs/replica"
)

// limitWorld simulates two nodes that lease the jobs of one limited kind through the real replica.Limiter.
// Replication lags, messages are delayed or lost, and nodes crash. Node 0 is the arbiter, whose permit is requested first.
type limitWorld struct {
	cfg       Config
	rng       *rand.Rand
	limit     jobs.KindLimit
	faultRate float64
	now       time.Time
	step      int
	events    []limitEvent // sorted by time
	nodes     [2]*limitNode
	attempts  []*limitAttempt // attempts that are running or count against the rate
	started   int
	lastID    uint64
	violation *Violation
}

type limitEvent struct {
	at time.Time
	do func()
}

type limitNode struct {
	limiter *replica.Limiter // nil while the node is down

	// The following fields model the disk, and survive a crash.
	rows       map[jobs.ID]jobs.Phase
	leased     int              // rows in the phase Leased
	checkpoint []replica.Starts // the limiter's history of starts, saved at savedAt
	savedAt    time.Time
}

// limitAttempt is a request for a lease, and its outcome.
type limitAttempt struct {
	permit       replica.Permit
	node         int
	origin       *replica.Limiter // the node's limiter at the time of the request; if it has changed, the node has crashed
	isUnilateral bool             // a fault kept the peer from taking part in the decision on the permit
	start        time.Time
	isEnded      bool
}

const (
	maxMessageDelay   = 50 * time.Millisecond
	maxReplicationLag = time.Second
	minDowntime       = 2 * time.Second
)

// runLimits returns the number of attempts that started, and the first violation of a limit.
func runLimits(c Config) (int, *Violation) {
	w := &limitWorld{cfg: c, rng: rand.New(rand.NewPCG(c.Seed, 0x11)), now: base}
	w.faultRate = []float64{0, 0.01, 0.05}[w.rng.IntN(3)]
	w.limit.Concurrency = w.rng.IntN(5)
	if w.limit.Concurrency == 0 || w.rng.IntN(2) == 0 {
		w.limit.Rate = jobs.Rate{Count: 1 + w.rng.IntN(20), Per: 100 * time.Millisecond << w.rng.IntN(8)}
	}
	for i := range w.nodes {
		w.nodes[i] = &limitNode{limiter: &replica.Limiter{Limit: w.limit}, rows: map[jobs.ID]jobs.Phase{}}
	}
	for ; w.step < c.Steps && w.violation == nil; w.step++ {
		w.advance(w.randomDelay(maxMessageDelay))
		i := w.rng.IntN(2)
		switch {
		case w.nodes[i].limiter == nil:
		case w.rng.Float64() < w.faultRate/10:
			w.crash(i)
		case w.rng.IntN(20) == 0:
			w.sendHistory(i)
		default:
			w.request(i)
		}
	}
	return w.started, w.violation
}

func (w *limitWorld) randomDelay(d time.Duration) time.Duration {
	return time.Duration(w.rng.Int64N(int64(d)))
}

func (w *limitWorld) after(d time.Duration, do func()) {
	at := w.now.Add(d)
	i, _ := slices.BinarySearchFunc(w.events, at, func(e limitEvent, at time.Time) int { return e.at.Compare(at) })
	w.events = slices.Insert(w.events, i, limitEvent{at, do})
}

func (w *limitWorld) advance(d time.Duration) {
	end := w.now.Add(d)
	for len(w.events) > 0 && !w.events[0].at.After(end) {
		e := w.events[0]
		w.now, w.events = e.at, w.events[1:]
		e.do()
	}
	w.now = end
}

func (w *limitWorld) isLost() bool { return w.rng.Float64() < w.faultRate }

// request obtains a permit from the arbiter and then from the other node, and leases a job at node i.
func (w *limitWorld) request(i int) {
	w.lastID++
	a := &limitAttempt{permit: replica.Permit{Attempt: 1}, node: i, origin: w.nodes[i].limiter}
	binary.BigEndian.PutUint64(a.permit.ID[:], w.lastID)
	w.requestPermit(a, 0, func() {}, func() {
		w.requestPermit(a, 1, func() { w.release(a, 0) }, func() {
			if w.rng.IntN(10) > 0 {
				w.lease(a)
				return
			}
			w.release(a, 0) // the job was cancelled meanwhile
			w.release(a, 1)
		})
	})
}

// requestPermit requests a permit from node i, and then calls refused or admitted. It calls neither if the requesting
// node has crashed meanwhile.
func (w *limitWorld) requestPermit(a *limitAttempt, i int, refused, admitted func()) {
	w.after(w.randomDelay(maxMessageDelay), func() {
		isOwn := i == a.node
		if isOwn && w.nodes[i].limiter != a.origin {
			return
		}
		next := admitted
		isUnreachable := func() bool { return w.nodes[i].limiter == nil || w.isLost() }
		switch {
		case !isOwn && isUnreachable():
			a.isUnilateral = true
		case !isOwn && mutant.Broken(mutant.RulePermitAtPeer):
		case !w.admit(a.permit, i, isOwn):
			next = refused
		}
		if !isOwn && w.isLost() { // the response is lost
			a.isUnilateral, next = true, admitted
		}
		w.after(w.randomDelay(maxMessageDelay), func() {
			if w.nodes[a.node].limiter == a.origin {
				next()
			}
		})
	})
}

func (w *limitWorld) admit(p replica.Permit, i int, isOwn bool) bool {
	n := w.nodes[i]
	n.limiter.Sweep(w.now)
	if n.limiter.Admit(p, isOwn, n.leased, w.now) != replica.Admitted {
		return false
	}
	n.checkpoint, n.savedAt = n.limiter.Checkpoint(w.now), w.now
	return true
}

func (w *limitWorld) release(a *limitAttempt, i int) {
	l := w.nodes[i].limiter
	if l == nil {
		return
	}
	if i == a.node || !w.isLost() {
		l.Release(a.permit)
	}
}

func (w *limitWorld) lease(a *limitAttempt) {
	a.start = w.now
	w.started++
	w.attempts = slices.DeleteFunc(w.attempts, func(old *limitAttempt) bool { return old.isEnded && w.now.Sub(old.start) >= w.limit.Rate.Per })
	w.attempts = append(w.attempts, a)
	w.check(a)
	w.commit(a.node, a.permit.ID, jobs.Leased)
	w.after(w.randomDelay(10*time.Millisecond<<w.rng.IntN(8)), func() { w.end(a) })
}

// end reports the end of an attempt to either node.
func (w *limitWorld) end(a *limitAttempt) {
	i := w.rng.IntN(2)
	if w.nodes[i].limiter == nil {
		w.after(maxMessageDelay, func() { w.end(a) })
		return
	}
	a.isEnded = true
	w.commit(i, a.permit.ID, jobs.Over)
}

// commit changes a row at node i, and later at its peer.
func (w *limitWorld) commit(i int, id jobs.ID, phase jobs.Phase) {
	w.merge(i, id, phase)
	w.after(w.randomDelay(maxReplicationLag>>w.rng.IntN(8)), func() {
		if w.nodes[0].limiter != nil && w.nodes[1].limiter != nil {
			w.merge(1-i, id, phase)
		}
	})
}

func (w *limitWorld) merge(i int, id jobs.ID, phase jobs.Phase) {
	n := w.nodes[i]
	if n.rows[id] == jobs.Leased {
		n.leased--
	}
	n.rows[id] = max(n.rows[id], phase)
	if n.rows[id] == jobs.Leased {
		n.leased++
	}
	n.limiter.Observe(id, 1, 0, w.now)
}

func (w *limitWorld) sendHistory(i int) {
	history := w.nodes[i].limiter.History(w.now)
	w.after(w.randomDelay(maxMessageDelay), func() {
		if l := w.nodes[1-i].limiter; l != nil {
			l.Learn(history, 0, w.now)
		}
	})
}

// crash stops node i. When it starts again, the nodes catch up with each other.
func (w *limitWorld) crash(i int) {
	n := w.nodes[i]
	n.limiter = nil
	w.after(minDowntime+w.randomDelay(minDowntime), func() {
		n.limiter = &replica.Limiter{Limit: w.limit}
		n.limiter.Learn(n.checkpoint, w.now.Sub(n.savedAt), w.now)
		if w.nodes[1-i].limiter == nil {
			return
		}
		for from := range w.nodes {
			for id, phase := range w.nodes[from].rows {
				w.merge(1-from, id, phase)
			}
		}
	})
}

// check checks the concurrency and rate limits for an attempt that has just started. Attempts that the other node started
// unilaterally count against neither limit. If latest is itself unilateral, its node may not know of the other node's
// unreplicated leases, so that node's attempts do not count against the concurrency. They still count against the rate.
func (w *limitWorld) check(latest *limitAttempt) {
	running, starts := 0, 0
	for _, a := range w.attempts {
		isOwn := a.node == latest.node
		if !isOwn && a.isUnilateral {
			continue
		}
		isCounted := isOwn || !latest.isUnilateral
		if !a.isEnded && isCounted {
			running++
		}
		if w.now.Sub(a.start) < w.limit.Rate.Per {
			starts++
		}
	}
	switch {
	case w.limit.Concurrency > 0 && running > w.limit.Concurrency:
		w.violate("%d jobs run under a limit of %d", running, w.limit.Concurrency)
	case starts > w.limit.Rate.Count:
		w.violate("%d attempts started within one period of the rate %v", starts, w.limit.Rate)
	}
}

func (w *limitWorld) violate(format string, args ...any) {
	if w.violation == nil {
		w.violation = &Violation{Seed: w.cfg.Seed, Step: w.step, Invariant: "limit", Detail: fmt.Sprintf(format, args...)}
	}
}
