package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"workmanager/jobs"
	"workmanager/node/service/pull"
	peersync "workmanager/sync"
)

// pulls simulates the clients of consuming pulls (requests for undelivered results), which must get every result of a
// hash job (invariant I18), and the same results for a repeated key (I19). It has its own random source, so that older
// seeds still produce the same events elsewhere. Times are in microseconds.
type pulls struct {
	rng      *rand.Rand
	keys     []*pullKey
	late     []latePull
	noFaults bool // calls to the peer no longer get random faults; set for the final drain
}

// pullKey is an idempotency key with the results acknowledged as durable on both nodes.
type pullKey struct {
	key         string
	isAckedBoth bool
	results     []jobs.Result
	at          [2]int64 // when the key was first used, by each node's clock; a repetition does not extend its retention
	diskFaults  int      // the number of disk faults at the acknowledgment
}

// latePull is a call to a frozen node, which executes it when it resumes, after the caller has timed out.
type latePull struct {
	due  int64
	to   *node
	call peersync.PullCall
}

// pullPeer implements pull.Peer.
type pullPeer struct{ n *node }

func (l pullPeer) Unsynced() string    { return l.n.eng.Unsynced() }
func (l pullPeer) MayTakeOver() string { return l.n.eng.MayTakeOver() }
func (l pullPeer) First() bool         { return l.n.i == 0 }
func (l pullPeer) Connected() bool     { return l.n.eng.Peer().Session != peersync.SessionDown }

func (l pullPeer) HoldingPeer() string {
	if !l.Connected() {
		return ""
	}
	return l.n.eng.Peer().Node
}

// Pull calls the peer. The request or response may be lost, the peer may crash, and a
// frozen peer executes the call after the caller has timed out.
func (l pullPeer) Pull(_ context.Context, c peersync.PullCall) (r peersync.PullReply, err error) {
	w, to := l.n.w, l.n.peer()
	rng := w.pulls.rng
	fault := rng.IntN(20)
	if w.pulls.noFaults {
		fault = 19
	}

	switch {
	case !w.link[l.n.i] || !to.up || fault == 0:
		return r, peersync.ErrNoPeer
	case fault == 1 || fault == 2:
		w.pulls.late = append(w.pulls.late, latePull{w.t + 1 + rng.Int64N(8_000_000), to, c})
		return r, peersync.ErrNoPeer
	}

	was := to.crashIn
	if fault == 3 {
		to.crashIn = 1 + rng.IntN(3)
	}
	answered := false
	to.call(func() { // the injected crash applies to this call only
		if r, err = to.pulls().Serve(ctx, c); err != nil {
			w.violate("I18", nil, "%v failed the peer's %s call: %v", to, c.Do, err)
		}
		answered = true
		to.crashIn = was
	})

	if !answered || !w.link[to.i] || fault == 4 {
		return peersync.PullReply{}, peersync.ErrNoPeer
	}
	return r, nil
}

// HasRow lets the peer read the feed, if connected, and reports whether the peer then has the row.
func (l pullPeer) HasRow(_ context.Context, id jobs.ID, at jobs.LSeq) jobs.Durability {
	w, to := l.n.w, l.n.peer()
	wait := l.n.eng.Expect([]jobs.ID{id})
	l.n.eng.SetLSeq(wait, 0, at)
	for range 3 {
		if to.up && w.link == [2]bool{true, true} {
			to.call(func() { w.exchange(to, 1000) })
		}
	}
	both, _ := l.n.eng.Confirmed(wait)
	if !both {
		l.n.eng.Drop(wait, 0)
		return jobs.Durability{Reason: "peer_timeout"}
	}
	return jobs.Durability{Both: true}
}

func (l pullPeer) ReadTo(_ context.Context, at jobs.LSeq) bool {
	c, to := l.n.rows.Reading().Cursor, l.n.peer()
	return to.up && c.Boot == to.rows.Boot() && c.Covers(at)
}

// crashingStore implements pull.Store, with a crash point before and after each commit.
type crashingStore struct {
	nodeStore
	g engineStore
}

func (c crashingStore) MarkPulled(ctx context.Context, ids []jobs.ID) ([]jobs.ID, error) {
	c.g.mayCrash()
	defer c.g.mayCrash()
	return c.nodeStore.MarkPulled(ctx, ids)
}

func (n *node) pulls() *pull.Node {
	return &pull.Node{Store: crashingStore{n.rows, engineStore{n.rows, n}}, Peer: pullPeer{n}}
}

// stepPulls executes the due late calls, and may consume results at a random node, with or without
// a key.
func (w *world) stepPulls() {
	p := &w.pulls
	for i := 0; i < len(p.late); i++ {
		if l := p.late[i]; l.due <= w.t && l.to.up {
			p.late = slices.Delete(p.late, i, i+1)
			i--
			l.to.call(func() { _, _ = l.to.pulls().Serve(ctx, l.call) }) // the caller has timed out
		}
	}

	n := w.nodes[p.rng.IntN(2)]
	if w.step%4 > 0 || !n.up {
		return
	}

	var k *pullKey
	switch x := p.rng.IntN(10); {
	case x < 3 && len(p.keys) > 0: // repeat a recent key
		k = p.keys[max(len(p.keys)-1-p.rng.IntN(5), 0)]
	case x < 6:
		k = &pullKey{key: fmt.Sprint("key ", len(p.keys))}
		for i, x := range w.nodes {
			k.at[i] = micros(x.now())
		}
		p.keys = append(p.keys, k)
	}

	n.call(func() {
		was := n.crashIn
		if p.rng.IntN(20) == 0 {
			n.crashIn = 1 + p.rng.IntN(3)
		}
		w.consume(n, 1+p.rng.IntN(6), k, p.rng.IntN(30))
		n.crashIn = was
	})
}

// consume performs one consuming pull. fault selects what goes wrong: 0 kills the node before the response is
// written, 1 interrupts the response, and 2 kills the node after the response.
func (w *world) consume(n *node, top int, k *pullKey, fault int) (got int) {
	key := ""
	if k != nil {
		key = k.key
	}

	a, err := n.pulls().Begin(ctx, top, key)
	if err != nil {
		w.violate("I18", nil, "pull failed at %v: %v", n, err)
	}

	w.stats.Handed += len(a.Results)
	if w.cfg.Trace != nil {
		w.tracef("%d %.2fs %s pulls %d at %s: %d results, %+v, fate %d", w.step, float64(w.t)/1e6, key, top, n.name, len(a.Results), a.Durability, fault)
		for _, r := range a.Results {
			w.tracef("    delivered %d", w.job(r.ID).i)
		}
	}

	if k != nil {
		w.checkKey(n, k, a)
	}

	switch fault {
	case 0:
		panic(nodeKilled{n})
	case 1:
		if err := a.Settle(ctx, false); err != nil {
			w.violate("I18", nil, "%v: %v", n, err)
		}
		return 0
	}

	for i := range a.Results {
		w.job(a.Results[i].ID).isDelivered = true
	}
	if fault == 2 {
		panic(nodeKilled{n})
	}

	if err := a.Settle(ctx, true); err != nil {
		w.violate("I18", nil, "%v cannot mark delivered results: %v", n, err)
	}
	return len(a.Results)
}

// checkKey checks that a repeated key gets the results acknowledged as durable on both nodes, and
// records any new acknowledgment.
func (w *world) checkKey(n *node, k *pullKey, a *pull.Answer) {
	mayBeLost := k.diskFaults != w.totalDiskFaults()
	for i, x := range w.nodes {
		mayBeLost = mayBeLost || micros(x.floor) >= k.at[i] // retention drops a key that is older than the floor
	}

	purged := func(j *job) bool { return w.nodes[0].shadow[j.i].job.Purged || w.nodes[1].shadow[j.i].job.Purged }
	if k.isAckedBoth && !mayBeLost {
		for _, r := range k.results {
			if j := w.job(r.ID); !hasResult(a.Results, r.ID) && !w.isResultDeleted(r) && !purged(j) {
				w.violate("I19", j, "%v omits the result when %s is repeated: %+v", n, k.key, n.shadow[j.i])
			}
		}
		for _, r := range a.Results {
			if j := w.job(r.ID); !hasResult(k.results, r.ID) && !purged(j) {
				w.violate("I19", j, "%v adds the result when %s is repeated", n, k.key)
			}
		}
	}

	if a.Durability.Both && (!k.isAckedBoth || mayBeLost) {
		k.isAckedBoth = true
		k.results = slices.Clone(a.Results)
		k.diskFaults = w.totalDiskFaults()
	}
}

func hasResult(results []jobs.Result, id jobs.ID) bool {
	return slices.ContainsFunc(results, func(r jobs.Result) bool { return r.ID == id })
}

// isResultDeleted reports whether either node may have deleted r, although a pull's key still lists its job.
func (w *world) isResultDeleted(r jobs.Result) bool {
	j := w.job(r.ID)
	for i, n := range w.nodes {
		// Submitting a dropped job again clears isDropped, but does not restore its old result.
		wasDropped := j.isRecreated && r.DoneAt.Before(n.floor)
		if j.isDropped[i] || wasDropped {
			return true
		}

		// If the nodes have accepted different inputs for the job, the merge discards one with its result.
		if p := &n.shadow[j.i]; p.exists && (jobInput{p.job.V1, p.job.Iterations}).value() != r.Value {
			return true
		}
	}
	return false
}

// drainResults pulls until nothing is left, and checks that every result has reached a client.
func (w *world) drainResults() {
	w.t += 10_000_000 // let every reservation of results for an unfinished response expire
	w.pulls.late, w.pulls.noFaults = nil, true
	for _, n := range w.nodes {
		for n.eng.Step(); w.consume(n, 1000, nil, 9) > 0; {
		}
	}
	for i, j := range w.jobs {
		for _, n := range w.nodes {
			if p := &n.shadow[i]; p.exists && p.job.Rank == jobs.Completed && !p.job.Purged && !j.isDelivered {
				w.violate("I18", j, "the result was never delivered and cannot be pulled; %v has %+v", n, p.job)
			}
		}
	}
}
