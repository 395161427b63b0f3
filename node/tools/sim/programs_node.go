package sim

import (
	"time"

	"workmanager/jobs"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// programNode is a simulated node: the real replication engine over a store that can crash and lose files.
type programNode struct {
	w      *programWorld
	i      int
	name   string
	disk   programDisk
	backup programDisk           // nil if none was taken
	shadow map[jobs.ID]*jobs.Row // the rows in effect (applied, with all blobs), as reported by commits

	up          bool
	starts      int
	rows        programStore
	eng         *peersync.Engine
	request     int              // number of the outstanding feed request, or 0
	requestedAt int64            // when the request was sent
	crashIn     int              // crash points left until the node is killed; 0 means never
	diskFaults  int              // how often this node's disk has been wiped, restored or damaged
	isCaughtUp  bool             // the node has fetched all rows and blobs since the last disk fault
	knownFaults int              // total disk faults when the peer sent the latest request that arrived here
	round       *wire.FloorReply // the peer's reply in the floor round to finish, or nil; see programs_floor.go
	waits       []*pendingWrite
}

func (n *programNode) peer() *programNode { return n.w.nodes[1-n.i] }
func (n *programNode) now() time.Time     { return base.Add(time.Duration(n.w.t) * time.Microsecond) }
func (n *programNode) String() string     { return "node " + n.name }

// programNodeKilled is the panic value that simulates killing a node.
type programNodeKilled struct{ *programNode }

func (n *programNode) start() {
	n.starts++
	n.shadow, n.rows = map[jobs.ID]*jobs.Row{}, nil
	n.rows = n.disk.open(n)
	n.reloadShadow()
	n.eng = peersync.New(peersync.Config{Node: n.name, Cluster: "sim", Join: []string{"peer"}, Retention: n.w.retention, Now: n.now}, n.rows, host{})
	n.up, n.crashIn, n.round = true, 0, nil
}

// reloadShadow rebuilds the shadow from the store, because commits do not report dropped rows.
func (n *programNode) reloadShadow() {
	n.shadow = make(map[jobs.ID]*jobs.Row, len(n.w.jobs))
	n.forEachRow(func(r *jobs.Row) { n.shadow[r.Job.ID] = r })
}

func (n *programNode) check(invariant string, err error) {
	if err != nil {
		n.w.violate(invariant, nil, "%v: %v", n, err)
	}
}

func (n *programNode) stamped(changed []jobs.Changed) {
	if n.eng != nil {
		n.eng.Stamped(changed)
	}
}

// forEachRow calls f with every row in effect.
func (n *programNode) forEachRow(f func(r *jobs.Row)) {
	q := jobs.FeedQuery{Rows: 1 << 20, Bytes: 1 << 30}
	for {
		c, err := n.rows.Feed(ctx, q)
		must(err)
		for i := range c.Rows {
			f(&c.Rows[i])
		}
		if q.Cursor = c.Next; !c.More {
			return
		}
	}
}

func (n *programNode) row(id jobs.ID) *jobs.Row {
	return n.shadow[id]
}

// committed checks that the blobs of each row are present when the row takes effect.
func (n *programNode) committed(changed []jobs.Changed) {
	for i := range changed {
		r := changed[i].Row
		n.shadow[r.Job.ID] = &r
		n.w.recordEnd(&r.Job)
	}
	if n.rows == nil {
		return // still starting
	}
	for i := range changed {
		r := &changed[i].Row
		if n.shadow[r.Job.ID].LSeq != r.LSeq {
			continue // the row changed again in the same commit
		}
		for _, c := range r.Contents() {
			if !n.rows.has(c) {
				n.w.violate("content", n.w.job(r.Job.ID), "%v has the job as %v but lacks blob %s", n, r.Job.Rank, c.Sum.String()[:8])
			}
		}
		n.w.hash(uint64(r.LSeq)<<8 ^ uint64(n.i)<<4 ^ uint64(r.Job.Rank))
		if n.w.cfg.Trace != nil {
			n.w.tracef("%v: job %d is %v at %d, missing %v, purged %v, retries %d, kept from %v", n, n.w.index(r.Job.ID), r.Job.Rank, r.LSeq,
				r.Job.Missing, r.Job.Purged, r.Job.Retries, r.Job.Key().Sub(base))
		}
	}
	n.eng.Committed(changed)
}

// mayCrash is a crash point: it counts down crashIn, and kills the node when that reaches 0.
func (n *programNode) mayCrash() {
	if n.crashIn > 0 {
		if n.crashIn--; n.crashIn == 0 {
			panic(programNodeKilled{n})
		}
	}
}

func (n *programNode) kill() {
	n.disk.kill()
	n.up, n.eng, n.request, n.waits, n.crashIn = false, nil, 0, nil, 0
}

// call runs f, and kills a node if f reaches the node's fatal crash point.
func (n *programNode) call(f func()) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case programNodeKilled:
			n.w.stats.Faults[faultCrashAtPoint]++
			n.w.tracef("%v crashes during a call", r.programNode)
			r.kill()
		default:
			panic(r)
		}
	}()
	f()
}
