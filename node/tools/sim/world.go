package sim

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// world simulates two nodes with hash jobs, the network between them, and their clients. It is not safe for concurrent use,
// and its only input is its Config.
type world struct {
	cfg         Config
	rng         *rand.Rand
	t           int64 // microseconds since base
	step        int
	nodes       [2]*node
	link        [2]bool // whether messages from node i arrive
	net         []message
	lastRequest int // number of feed requests sent
	packets     []packet
	lastID      int // number of IDs generated, other than job IDs

	jobs    []*job
	keyed   []*job // the jobs that have an idempotency key
	clients []*client
	pulls   pulls
	floors  map[time.Time]int // by floor: totalDiskFaults when the nodes agreed on it

	retention time.Duration
	faultRate float64 // scales the probability of faults
	gossip    bool
	stats     Stats
	trace     uint64 // FNV hash of the events, to compare runs of one seed
}

const (
	stepMicros  = 20_000  // mean simulated duration of a step
	maxReplyAge = 800_000 // microseconds after which a reply to a superseded request is ignored
	maxPackets  = 64
)

func newWorld(c Config) *world {
	w := &world{cfg: c, rng: rand.New(rand.NewPCG(c.Seed, 0x5eed)), link: [2]bool{true, true}, trace: 14695981039346656037, floors: map[time.Time]int{}}
	w.retention = time.Duration(2+w.rng.IntN(5)) * time.Second
	w.faultRate = []float64{0.2, 0.5, 1, 1}[w.rng.IntN(4)]
	w.gossip = w.rng.IntN(4) > 0
	w.pulls.rng = rand.New(rand.NewPCG(c.Seed, 0x9011))

	for i := range w.nodes {
		n := &node{w: w, i: i, name: string(rune('a' + i))}
		w.nodes[i] = n
		if q := w.retention / 4; w.rng.IntN(8) > 0 { // usually a small skew; a large one may keep the floor from rising
			n.skew = time.Duration(w.rng.Int64N(int64(q))) - q/2
		} else {
			n.skew = time.Duration(w.rng.Int64N(int64(2*w.retention))) - w.retention
		}
		n.skew = n.skew.Truncate(time.Microsecond)
		n.now = func() time.Time { return base.Add(time.Duration(w.t)*time.Microsecond + n.skew) }
		n.storage = w.newStorage()
	}

	for i := range 3 {
		w.clients = append(w.clients, &client{w: w, i: i})
	}
	for _, n := range w.nodes {
		n.start()
	}

	return w
}

func (w *world) newStorage() storage {
	if w.cfg.SQLite {
		return newFileStorage(w.cfg.Dir)
	}
	return memStorage{newDisk()}
}

// close releases the nodes' disks and backups.
func (w *world) close() {
	for _, n := range w.nodes {
		if n == nil {
			continue
		}
		if n.up {
			n.kill()
		}
		n.storage.drop()
		if n.backup != nil {
			n.backup.drop()
		}
	}
}

func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

// hash mixes an event into the trace hash.
func (w *world) hash(x uint64) { w.trace = (w.trace ^ x) * 1099511628211 }

// traceNodeEvent records a named event in the trace.
func (w *world) traceNodeEvent(what string, i int) {
	w.hash(uint64(len(what))<<8 ^ uint64(i) ^ uint64(w.step)<<20)
	if w.cfg.Trace != nil {
		w.tracef("%d %.2fs %s %d", w.step, float64(w.t)/1e6, what, i)
	}
}

func (w *world) traceEvent(what string) { w.traceNodeEvent(what, 0) }

func (w *world) tracef(format string, args ...any) {
	fmt.Fprintf(w.cfg.Trace, format+"\n", args...)
}

// runSteps runs all steps of the simulation.
func (w *world) runSteps() {
	ops := w.ops()
	for w.step = 0; w.step < w.cfg.Steps; w.step++ {
		w.tick(stepMicros/2 + w.rng.Int64N(stepMicros))
		k := pickOp(w.rng, ops)
		w.hash(uint64(k))
		n := w.nodes[w.rng.IntN(2)]
		n.call(func() { ops[k].do(n) })
		w.checkLookup()
		w.retry()
		w.stepPulls()
	}
}

// op is an event at a node of type N, with its relative probability.
type op[N any] struct {
	weight float64
	do     func(n *N)
}

// pickOp returns the index of a random op.
func pickOp[N any](rng *rand.Rand, ops []op[N]) (k int) {
	total := 0.0
	for _, o := range ops {
		total += o.weight
	}
	for x := rng.Float64() * total; x >= ops[k].weight && k < len(ops)-1; k++ {
		x -= ops[k].weight
	}
	return k
}

func (w *world) ops() []op[node] {
	return []op[node]{
		{22, w.enqueue},
		{18, w.changeJob},
		{40, w.requestFeed},
		{4 * w.faultRate, w.toggleLinks},
		{3 * w.faultRate, w.crash},
		{6, w.start},
		{2, w.takeBackup},
		{0.3 + 0.3*w.faultRate, w.replaceDisk},
		{5, w.stepRetention},
		{3, w.lease},
		{3, w.deliverGossip},
		{4, w.readResults},
		{1 * w.faultRate, w.slowDown},
	}
}

// tick advances time, delivers the due messages and steps the engines.
func (w *world) tick(us int64) {
	w.t += us

	for i := 0; i < len(w.net); {
		m := w.net[i]
		if m.due > w.t {
			i++
			continue
		}

		w.net = slices.Delete(w.net, i, i+1)
		w.deliverMessage(&m)
		i = 0
	}

	for _, n := range w.nodes {
		if n.up {
			n.eng.Step()
			n.ackWrites(nil)
			w.finishFloor(n)
		}
	}
}

// catchUp makes a node request all of the peer's feed. A floor round needs both nodes to be in sync, as real nodes usually
// are.
func (w *world) catchUp(n *node) {
	if n.up && n.request == 0 {
		w.sendRequest(n, 1000)
	}
}

// stepRetention performs a node's periodic retention work.
func (w *world) stepRetention(n *node) {
	if !n.up {
		return
	}

	w.traceNodeEvent("collect", n.i)
	if limit := 1 + w.rng.IntN(20); n.eng.MayRefresh() {
		if _, err := n.rows.Refresh(ctx, n.now().Add(-w.retention/2), limit); err != nil {
			w.violate("I6", nil, "%v: %v", n, err)
		}
	}

	shouldSync := w.chance(0.7)
	if shouldSync {
		w.catchUp(n.peer())
	}

	n.call(func() {
		if w.chance(0.05 * w.faultRate) {
			n.crashIn = 1 + w.rng.IntN(3)
		}
		if err := n.eng.RaiseAlone(ctx); err != nil {
			w.violate("I6", nil, "%v: %v", n, err)
		}

		if n.round.isActive {
			return
		}
		req, due, err := n.eng.ProposeFloor(ctx)
		if err != nil {
			w.violate("I6", nil, "%v: %v", n, err)
		}
		if due {
			w.stats.Rounds++
			n.round = floorRound{isActive: true, until: w.t + 5_000_000}
			w.send(message{to: n.peer(), starts: n.starts, sentAt: w.t, floorRequest: &req}, n)
		}
	})

	if shouldSync {
		w.catchUp(n)
	}
	if n.up && w.chance(0.7) {
		w.expire(n)
	}
}

// expire makes a node delete its ended jobs below the floor, and checks the result.
func (w *world) expire(n *node) {
	n.recordFloor()
	dropped := 0
	for {
		k, err := n.rows.Expire(ctx)
		if err != nil {
			w.violate("I6", nil, "%v: %v", n, err)
		}
		if dropped += k; k == 0 {
			break
		}
	}
	if dropped > 0 {
		w.checkExpired(n, dropped)
	}
}

// finishFloor completes a node's floor round if possible, or abandons it after its deadline.
func (w *world) finishFloor(n *node) {
	if !n.round.isActive {
		return
	}
	if w.t > n.round.until {
		n.round = floorRound{}
		return
	}
	if n.round.reply == nil {
		return
	}

	n.call(func() {
		done, err := n.eng.FinishFloor(ctx, *n.round.reply)
		if err != nil {
			if _, ok := errors.AsType[*wire.Refusal](err); !ok {
				w.violate("I6", nil, "%v: %v", n, err)
			}
		}

		if done {
			w.stats.Raised++
			n.recordFloor()
		}
		if done || err != nil {
			n.round = floorRound{}
		}
	})
}

// lease simulates a worker's request for a job: the node takes over jobs from a dead peer, or steals them from a live one.
func (w *world) lease(n *node) {
	if !n.up || !n.eng.MayLease() {
		return
	}

	if from := n.eng.MayTakeOver(); from != "" {
		taken, err := n.rows.TakeOverJobs(ctx, n.firstOpenJobs(from, 1+w.rng.IntN(2)), from)
		if err != nil {
			w.violate("I12", nil, "%v: %v", n, err)
		}
		w.stats.TakenOver += len(taken)
		return
	}

	peer := n.peer()
	if !peer.up || w.link != [2]bool{true, true} {
		return
	}

	var ids []jobs.ID
	for range 3 {
		if j := w.pickJob(peer, true); j != nil && !slices.Contains(ids, j.id) {
			ids = append(ids, j.id)
		}
	}

	moved, err := peer.rows.GiveAway(ctx, ids, n.name)
	if err != nil {
		w.violate("I12", nil, "%v: %v", peer, err)
	}
	w.stats.Stolen += len(moved)
}

// firstOpenJobs returns up to limit open jobs of a home, by priority and then by age.
func (n *node) firstOpenJobs(home string, limit int) (ids []jobs.ID) {
	var open []*jobs.Job
	for i := range n.shadow {
		if row := &n.shadow[i]; row.exists && !row.job.Ended() && row.job.Home == home {
			open = append(open, &row.job)
		}
	}
	slices.SortStableFunc(open, func(a, b *jobs.Job) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), a.CreatedAt.Compare(b.CreatedAt))
	})

	for _, j := range open[:min(limit, len(open))] {
		ids = append(ids, j.ID)
	}
	return ids
}
