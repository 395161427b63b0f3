package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/service/pull"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// nodeStore is the part of a store that a node needs. flatStore and *memStore implement it.
type nodeStore interface {
	peersync.Store
	Enqueue(ctx context.Context, batch []jobs.Job) ([]jobs.Outcome, error)
	Record(ctx context.Context, facts []store.Fact) ([]store.Effect, error)
	Refresh(ctx context.Context, before time.Time, limit int) (int, error)
	Expire(ctx context.Context) (int, error)
	TakeOverJobs(ctx context.Context, ids []jobs.ID, from string) ([]jobs.Job, error)
	GiveAway(ctx context.Context, ids []jobs.ID, to string) ([]jobs.ID, error)
	Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
	pull.Store
}

// storage holds a node's rows. It survives a kill of the node.
type storage interface {
	// open opens a store on the storage for node n.
	open(n *node) nodeStore
	// kill simulates kill -9 of the open store.
	kill()
	// copy returns a backup, taken while the store is open.
	copy() storage
	// drop releases the storage.
	drop()
}

// memStorage is a disk in memory.
type memStorage struct{ d *disk }

func (m memStorage) open(n *node) nodeStore {
	s := m.d.open(n.name, n.w.newID(1), n.now)
	s.OnStamp, s.OnCommit = n.stamped, n.committed
	return s
}
func (m memStorage) kill()         {}
func (m memStorage) drop()         {}
func (m memStorage) copy() storage { return memStorage{m.d.clone()} }

// node is a simulated node: its disk and, while it is up, its process.
type node struct {
	w    *world
	i    int
	name string
	skew time.Duration
	now  func() time.Time

	storage storage
	backup  storage // nil if none was taken
	shadow  []shadowRow

	up        bool
	starts    int
	rows      nodeStore
	eng       *peersync.Engine
	lastLSeq  jobs.LSeq // the newest lseq committed
	crashIn   int       // crash points left until the process is killed; 0 means never
	slowUntil int64     // messages to the node are delayed until this time, as by a slow disk

	request      int   // number of the outstanding feed request, or 0
	requestedAt  int64 // when that request was sent
	servedFaults int   // the peer's diskFaults when it sent the latest request that this node has served
	round        floorRound
	waits        []*pendingAck
	diskFaults   int  // number of disk faults: how often this node's disk has been wiped or restored
	damaged      bool // the disk was replaced since the last start

	enqueuing     bool // a client's enqueue is in progress, so new rows are expected
	floor         time.Time
	faultsAtFloor int   // world.totalDiskFaults when the nodes agreed on the current floor
	floorAt       int64 // when the node's floor last rose
}

// shadowRow is the simulator's copy of a row, as reported by its last commit. The oracle compares the store with it.
type shadowRow struct {
	exists bool
	lseq   jobs.LSeq
	job    jobs.Job
}

// floorRound is the proposer's state of a floor round in progress.
type floorRound struct {
	isActive bool
	reply    *wire.FloorReply
	until    int64 // when the round is abandoned
}

// pendingAck is a write whose client is waiting for the acknowledgment.
type pendingAck struct {
	diskFaults int  // the peer's diskFaults when the write began
	existed    bool // a row existed already, so only a later request of the peer confirms it
	w          *peersync.Wait
	operation  string
	want       []jobs.Job // the rows that the peer must have once the write is acknowledged as both
	ack        jobs.Ack
	until      int64
}

// nodeKilled is the panic value that simulates killing a node.
type nodeKilled struct{ *node }

// engineStore wraps a node's store for its engine, with a crash point before and after each call that commits.
type engineStore struct {
	nodeStore
	n *node
}

func (g engineStore) mayCrash() {
	if g.n.crashIn > 0 {
		if g.n.crashIn--; g.n.crashIn == 0 {
			panic(nodeKilled{g.n})
		}
	}
}

func (g engineStore) Receive(ctx context.Context, c jobs.Chunk) ([]jobs.Changed, error) {
	g.mayCrash()
	defer g.mayCrash()
	return g.nodeStore.Receive(ctx, c)
}

func (g engineStore) ReceiveCopies(ctx context.Context, boot jobs.ID, rows []jobs.Row) ([]jobs.Changed, int, error) {
	g.mayCrash()
	defer g.mayCrash()
	return g.nodeStore.ReceiveCopies(ctx, boot, rows)
}

func (g engineStore) Promise(ctx context.Context, upTo time.Time) (time.Time, jobs.LSeq, error) {
	g.mayCrash()
	defer g.mayCrash()
	return g.nodeStore.Promise(ctx, upTo)
}

func (g engineStore) Raise(ctx context.Context, floor time.Time) error {
	g.mayCrash()
	defer g.mayCrash()
	return g.nodeStore.Raise(ctx, floor)
}

// host is a stub implementation of sync.Host.
type host struct{}

func (host) Load() peersync.Load    { return peersync.Load{} }
func (host) Arrived([]jobs.Changed) {}
func (host) Find(context.Context, jobs.ID) (jobs.View, bool, error) {
	return jobs.View{}, false, errors.ErrUnsupported
}
func (host) PullHere(context.Context, peersync.PullCall) (peersync.PullReply, error) {
	return peersync.PullReply{}, errors.ErrUnsupported
}

// ctx is the context for all calls, none of which blocks.
var ctx = context.Background()

// newID returns a new, unique ID.
func (w *world) newID(kind byte) jobs.ID {
	w.lastID++
	id := jobs.ID{0: kind, 6: 0x70, 8: 0x80}
	binary.BigEndian.PutUint32(id[12:], uint32(w.lastID))
	return id
}

func (n *node) peer() *node { return n.w.nodes[1-n.i] }

// start starts the node's process.
func (n *node) start() {
	n.starts++
	n.rows = n.storage.open(n)
	if head := n.rows.Head(); head < n.lastLSeq {
		n.w.violate("I8", nil, "node %s has head %d after a start, it had %d", n.name, head, n.lastLSeq)
	}
	if chain := n.rows.Chain(); chain[len(chain)-1].StartLSeq != n.rows.Head()+1 {
		n.w.violate("I8", nil, "node %s: the new boot begins at %d, the head is %d", n.name, chain[len(chain)-1].StartLSeq, n.rows.Head())
	}
	n.lastLSeq = n.rows.Head()
	if n.damaged {
		n.damaged = false
		n.w.forEachRow(n, func(r *jobs.Row) { n.shadow[n.w.job(r.Job.ID).i] = shadowRow{true, r.LSeq, r.Job} })
	} else if n.w.cfg.SQLite {
		n.w.compareWithShadow(n, "I2")
	}
	n.eng = peersync.New(peersync.Config{Node: n.name, Cluster: "sim", Join: []string{"peer"}, Retention: n.w.retention, Now: n.now}, engineStore{n.rows, n}, host{})
	n.up, n.crashIn = true, 0
	n.recordFloor()
}

// recordFloor records a rise of the node's floor.
func (n *node) recordFloor() {
	floor, _ := n.rows.Floor()
	if !floor.After(n.floor) {
		return
	}
	n.floor, n.floorAt = floor, n.w.t
	diskFaults, risen := n.w.floors[floor]
	if !risen {
		diskFaults = n.w.totalDiskFaults()
		n.w.floors[floor] = diskFaults
	}
	n.faultsAtFloor = diskFaults
}

// kill ends the node's process. Uncommitted changes and the clients' pending waits are lost.
func (n *node) kill() {
	n.storage.kill()
	n.up, n.rows, n.eng, n.request, n.round, n.waits, n.crashIn = false, nil, nil, 0, floorRound{}, nil, 0
	n.enqueuing = false
}

// call runs f, and kills a node if f reaches the node's fatal crash point.
func (n *node) call(f func()) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case nodeKilled:
			n.w.stats.Faults[faultCrashAtPoint]++
			n.w.traceNodeEvent("crash inside", r.i)
			r.kill()
		default:
			panic(r)
		}
	}()
	f()
}

// stamped is called with the rows of a transaction after they have got their lseqs, and before the commit.
func (n *node) stamped(changed []jobs.Changed) {
	if n.crashIn == 1 && n.w.cfg.SQLite {
		panic(nodeKilled{n}) // in the middle of the transaction
	}
	if n.eng != nil {
		n.eng.Stamped(changed)
	}
}

// committed is called with the rows of a transaction after its commit.
func (n *node) committed(changed []jobs.Changed) {
	for i := range changed {
		n.w.checkCommit(n, &changed[i])
	}
	n.eng.Committed(changed)
	n.w.queueGossip(n, changed)
}

// write performs a client's write. Like the real node, it registers the wait before the commit.
func (n *node) write(what string, ids []jobs.ID, commit func() ([]jobs.Outcome, error)) {
	n.writeWithAck(what, ids, commit, func() bool { return n.w.chance(0.3) })
}

// writeWithAck is like write, but the function strict decides whether the client requests ack=both.
func (n *node) writeWithAck(what string, ids []jobs.ID, commit func() ([]jobs.Outcome, error), strict func() bool) {
	w := n.w
	wt := n.eng.Expect(ids)
	out, err := commit()
	if err != nil {
		n.w.violate(what, nil, "node %s: %v", n.name, err)
	}
	p := &pendingAck{w: wt, operation: what, diskFaults: n.peer().diskFaults, ack: jobs.AckDefault, until: w.t + peersync.AckTimeout.Microseconds()}
	if strict() {
		p.ack, p.until = jobs.AckBoth, w.t+peersync.StrictTimeout.Microseconds()
	}
	for i := range out {
		p.want = append(p.want, out[i].Job)
		switch {
		case out[i].Err != nil: // an error before the commit
			n.eng.Drop(wt, i)
			p.want[i].ID = jobs.ID{}
		case out[i].Existed:
			p.existed = true
			n.eng.SetLSeq(wt, i, out[i].LSeq)
		}
	}
	n.waits = append(n.waits, p)
	n.tryAck(p)
}

// tryAck acknowledges a write if its wait for the peer has an outcome or has timed out, and reports whether it did.
func (n *node) tryAck(p *pendingAck) bool {
	_, decided := n.eng.Confirmed(p.w)
	if !decided && n.w.t < p.until {
		return false
	}
	durability := n.eng.TimeOut(p.w, p.ack)
	for i := range p.want {
		want := &p.want[i]
		if want.ID == (jobs.ID{}) {
			continue
		}
		d := durability[min(i, len(durability)-1)]
		switch {
		case d.Both:
			n.w.stats.Both++
			n.w.checkAcked(n, p, want)
		case d.Reason == "":
			n.w.violate("I14", n.w.job(want.ID), "node %s acknowledged %s after the commit with neither both nor local", n.name, p.operation)
		default:
			n.w.stats.Local++
		}
	}
	return true
}

// ackWrites calls tryAck for all waits. covered, if not nil, is the cursor of a request from the peer; every wait whose rows it
// covers must then be confirmed.
func (n *node) ackWrites(covered *jobs.Cursor) {
	if len(n.waits) == 0 {
		return
	}
	kept := n.waits[:0]
	for _, p := range n.waits {
		if n.tryAck(p) {
			continue
		}
		if covered != nil && !p.existed && n.covers(p, *covered) {
			n.w.violate("I10", n.w.job(p.want[0].ID), "node %s: the peer's cursor %+v covers what %s wrote, and it is not confirmed", n.name, *covered, p.operation)
		}
		kept = append(kept, p)
	}
	clear(n.waits[len(kept):])
	n.waits = kept
}

// covers reports whether a cursor of the peer covers all rows of a wait, at their current lseqs.
func (n *node) covers(p *pendingAck, c jobs.Cursor) bool {
	for i := range p.want {
		if p.want[i].ID == (jobs.ID{}) {
			continue
		}
		at := &n.shadow[n.w.job(p.want[i].ID).i]
		if !at.exists || !c.Covers(at.lseq) {
			return false
		}
	}
	return true
}

func (n *node) String() string { return fmt.Sprintf("node %s", n.name) }
