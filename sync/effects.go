package sync

import (
	"context"
	"net/http"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A cursor says that rows are on the peer's disk, not that their contents are. So for rows
// that name contents a node tells the peer, with each request, which are in effect here. A
// list that was lost is sent again; one that dies with the node costs a write that answers
// local.

// effects are the rows to tell the peer of, numbered from first. Engine.mu guards it.
type effects struct {
	list  []jobs.Effect
	first uint64
}

// next returns what the next request tells, and the number of its last.
func (f *effects) next() ([]jobs.Effect, uint64) {
	n := min(len(f.list), wire.MaxEffects)
	return f.list[:n:n], f.first + uint64(n)
}

// told removes the rows up to a number: a request that told of them was answered.
func (f *effects) told(to uint64) {
	if to > f.first {
		n := min(int(to-f.first), len(f.list))
		f.list, f.first = f.list[n:], f.first+uint64(n)
	}
}

// tellEffects notes rows of the peer's feed that are in effect here; mu is held.
func (e *Engine) tellEffects(rows []jobs.Row) {
	if e.held == nil {
		return
	}
	for i := range rows {
		r := &rows[i]
		if len(r.Contents()) > 0 && (!e.held.Parked(r.Job.ID) || jobs.Broken(jobs.RuleOnlyEffectsAreTold)) {
			e.effects.list = append(e.effects.list, jobs.Effect{ID: r.Job.ID, Rank: r.Job.Rank})
		}
	}
}

// stillInEffect leaves out the jobs of which a later version has been parked: the peer would
// take the effect for that of this version.
func (e *Engine) stillInEffect(list []jobs.Effect) []jobs.Effect {
	if !e.parking().Any() || jobs.Broken(jobs.RuleEffectStillTrue) || jobs.Broken(jobs.RuleOnlyEffectsAreTold) {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(f jobs.Effect) bool { return e.held.Parked(f.ID) })
}

// TellEffects notes rows that took effect here because a content came.
func (e *Engine) TellEffects(changed []jobs.Changed) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range changed {
		e.tellEffects([]jobs.Row{changed[i].Row})
	}
}

// Whole reports whether this node has read its peer's feed to the end since its start, and has
// the contents of all jobs up to there: then it does not matter to a job on both disks which of
// them is lost.
func (e *Engine) Whole() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.whole()
}

func (e *Engine) whole() bool {
	p := e.parking()
	if !p.Any() || jobs.Broken(jobs.RuleWholeWithContents) {
		return e.state.complete
	}
	lostFile := e.store.Reading().Cursor == jobs.Cursor{} // then the feed is read anew
	return e.state.complete && !lostFile && p.Oldest >= e.refillEnd
}

func (e *Engine) parking() jobs.Parking {
	if e.held == nil {
		return jobs.Parking{}
	}
	return e.held.Parking()
}

// parkedFor returns how many jobs wait here for blobs of the peer, and for how long the oldest
// parked one does.
func (e *Engine) parkedFor() (int64, time.Duration) {
	p, uncached := e.parking(), 0
	if e.inputs != nil {
		_, uncached = e.inputs.UncachedJobs(0)
	}
	if !p.Any() {
		return int64(uncached), 0
	}
	return int64(p.Jobs + uncached), max(e.now().Sub(p.Since), 0)
}

// parkedFrom returns Request.ParkedFrom; mu is held.
func (e *Engine) parkedFrom(c jobs.Cursor) jobs.LSeq {
	switch p := e.parking(); {
	case !p.Any():
		return 0
	case e.whole() && p.Boot == c.Boot: // then they were parked in the order of the feed
		return max(p.From, 1)
	}
	return 1
}

// InEffect is Replicated for a row that names contents.
func (e *Engine) InEffect(l jobs.LSeq) jobs.Durability {
	d := e.Replicated(l)
	e.mu.Lock()
	defer e.mu.Unlock()
	if from := e.peer.parkedFrom; d.Both && from > 0 && l >= from && !jobs.Broken(jobs.RuleParkedIsNotBoth) {
		return jobs.Durability{Reason: reasonContent}
	}
	return d
}

// announceEffects has the peer end this node's parked request when a content has come, until
// ctx ends: the next request tells of it.
func (e *Engine) announceEffects(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.net.fetched:
			_ = e.call(ctx, findTimeout, http.MethodPost, "/peer/wake", e.caller(), &struct{}{}) // else the request ends by itself
		}
	}
}

func (e *Engine) serveWake(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(c *caller) caller { return *c }, func(context.Context, *caller) (any, error) {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.issueToken()
		return struct{}{}, nil
	})
}

// releaseEffects confirms rows that are in effect at the peer, which has read up to c. Before it
// has read a version, an effect is of an earlier one: a retried job is open twice; mu is held.
func (e *Engine) releaseEffects(list []jobs.Effect, c jobs.Cursor) {
	for _, f := range list {
		for it := e.waiters.byID[f.ID]; it != nil; {
			next := it.next
			read := c.Covers(it.lseq) || jobs.Broken(jobs.RuleEffectAfterRow)
			if it.named && read && it.rank <= f.Rank && it.ackToken <= e.ackedToken {
				e.state.timeouts = 0
				e.waiters.end(it, true)
			}
			it = next
		}
	}
}
