package sim

import (
	"time"

	"workmanager/jobs"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// keeper is one of its nodes.
type keeper struct {
	w      *kinds
	i      int
	name   string
	on     kindDisk
	backup kindDisk              // nil: none was taken
	shadow map[jobs.ID]*jobs.Row // in effect on its disk, as its last commit told

	up      bool
	starts  int
	rows    kindStore
	eng     *peersync.Engine
	asked   int              // number of the request it waits for, 0: none
	askedAt int64            // when it was sent
	crashIn int              // places where the process may be killed until it is; 0: never
	hurt    int              // damages to its disk
	whole   bool             // since the last it has read all of its peer, and has all contents
	heard   int              // damages to any disk when the last request that it got was sent
	round   *wire.FloorReply // that it has yet to finish
	waits   []*kindWait
}

func (n *keeper) peer() *keeper  { return n.w.nodes[1-n.i] }
func (n *keeper) now() time.Time { return base.Add(time.Duration(n.w.t) * time.Microsecond) }
func (n *keeper) String() string { return "node " + n.name }

// killedKeeper is what a node's process ends with.
type killedKeeper struct{ *keeper }

func (n *keeper) start() {
	n.starts++
	n.shadow, n.rows = map[jobs.ID]*jobs.Row{}, nil
	n.rows = n.on.open(n)
	n.reread()
	n.eng = peersync.New(peersync.Config{Node: n.name, Cluster: "sim", Join: []string{"peer"}, Retention: n.w.retention, Now: n.now}, n.rows, host{})
	n.up, n.crashIn, n.round = true, 0, nil
}

// reread makes the shadow anew: no commit tells of rows that go.
func (n *keeper) reread() {
	n.shadow = make(map[jobs.ID]*jobs.Row, len(n.w.jobs))
	n.dump(func(r *jobs.Row) { n.shadow[r.Job.ID] = r })
}

// check takes an error of a node for a violation.
func (n *keeper) check(invariant string, err error) {
	if err != nil {
		n.w.violate(invariant, nil, "%v: %v", n, err)
	}
}

func (n *keeper) stamped(changed []jobs.Changed) {
	if n.eng != nil {
		n.eng.Stamped(changed)
	}
}

// dump calls f with every row in effect.
func (n *keeper) dump(f func(r *jobs.Row)) {
	q := jobs.FeedQuery{Rows: 1 << 20, Bytes: 1 << 30}
	for {
		c, err := n.rows.Feed(ctx, q)
		if err != nil {
			panic(machineError{err})
		}
		for i := range c.Rows {
			f(&c.Rows[i])
		}
		if q.Cursor = c.Next; !c.More {
			return
		}
	}
}

// row returns the row in effect on its disk, nil if there is none.
func (n *keeper) row(id jobs.ID) *jobs.Row {
	return n.shadow[id]
}

// committed checks a row when it takes effect: what it names is here.
func (n *keeper) committed(changed []jobs.Changed) {
	for i := range changed {
		r := changed[i].Row
		n.shadow[r.Job.ID] = &r
		n.w.noteEnd(&r.Job)
	}
	if n.rows == nil {
		return // it starts
	}
	for i := range changed {
		r := &changed[i].Row
		if n.shadow[r.Job.ID].LSeq != r.LSeq {
			continue // it changed again in the same commit
		}
		for _, c := range r.Contents() {
			if !n.rows.has(c) && !jobs.Broken(jobs.RuleFileThenRow) {
				n.w.violate("content", n.w.job(r.Job.ID), "%v has it %v, and not the content %s", n, r.Job.Rank, c.Sum.String()[:8])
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

// mayCrash is a place where the process may be killed.
func (n *keeper) mayCrash() {
	if n.crashIn > 0 {
		if n.crashIn--; n.crashIn == 0 {
			panic(killedKeeper{n})
		}
	}
}

func (n *keeper) kill() {
	n.on.kill()
	n.up, n.eng, n.asked, n.waits, n.crashIn = false, nil, 0, nil, 0
}

// call runs what may end the node's process.
func (n *keeper) call(f func()) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case killedKeeper:
			n.w.stats.Faults[faultCrashInside]++
			n.w.tracef("%v crashes inside", r.keeper)
			r.kill()
		default:
			panic(r)
		}
	}()
	f()
}
