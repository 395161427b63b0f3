package sync

import (
	"context"
	"net/http"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A row from the peer is "parked" (stored, but not applied) until the job's input or output files, the
// blobs, have arrived. The feed cursor confirms only that rows were read, so each request for the feed
// also lists "effects": acknowledgements of the rows with blobs that the sender has applied. A lost
// list is sent again. If a crash loses the list, the waiting write is acknowledged as stored on one
// disk. A feed is a node's stream of changed rows. jobs.Broken is true only in mutation tests.
// An ack token is a counter that the peer echoes, proving that the peer's request is newer than a write.
// Rank orders a job's states: open, failed, cancelled, completed.

// effectQueue holds the effects to send to the peer, numbered from first. Engine.mu guards it.
type effectQueue struct {
	list  []jobs.Effect
	first uint64
}

// next returns the effects for the next request, and the number of the last effect.
func (f *effectQueue) next() ([]jobs.Effect, uint64) {
	n := min(len(f.list), wire.MaxEffects)
	return f.list[:n:n], f.first + uint64(n)
}

// ack removes the effects up to the given number, after their request has succeeded.
func (f *effectQueue) ack(to uint64) {
	if to > f.first {
		n := min(int(to-f.first), len(f.list))
		f.list, f.first = f.list[n:], f.first+uint64(n)
	}
}

// effectsDelivered removes the effects of a request that the peer has answered.
func (e *Engine) effectsDelivered(req wire.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.effects.ack(req.EffectsTo)
}

// queueEffects queues an effect for each applied row with blobs; mu is held.
func (e *Engine) queueEffects(rows []jobs.Row) {
	if e.blobs == nil {
		return
	}
	for i := range rows {
		r := &rows[i]
		if len(r.Contents()) > 0 && (!e.blobs.Parked(r.Job.ID) || jobs.Broken(jobs.RuleOnlyEffectsAreTold)) {
			e.effects.list = append(e.effects.list, jobs.Effect{ID: r.Job.ID, Rank: r.Job.Rank})
		}
	}
}

// withoutParked omits the jobs for which a later version has been parked since. The peer would
// mistake the effect for a confirmation of the later version.
func (e *Engine) withoutParked(list []jobs.Effect) []jobs.Effect {
	if !e.parking().Any() || jobs.Broken(jobs.RuleEffectStillTrue) || jobs.Broken(jobs.RuleOnlyEffectsAreTold) {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(f jobs.Effect) bool { return e.blobs.Parked(f.ID) })
}

// AcknowledgeApplied queues the effects of rows whose last missing blob has arrived.
func (e *Engine) AcknowledgeApplied(changed []jobs.Changed) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range changed {
		e.queueEffects([]jobs.Row{changed[i].Row})
	}
}

// HasCaughtUp reports whether this node has read the peer's feed to the end since starting, and has the
// blobs of all jobs read. A job on both disks then survives the loss of either.
func (e *Engine) HasCaughtUp() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.hasCaughtUp()
}

func (e *Engine) hasCaughtUp() bool {
	p := e.parking()
	if !p.Any() || jobs.Broken(jobs.RuleWholeWithContents) {
		return e.state.complete
	}
	lostFile := e.store.Reading().Cursor == jobs.Cursor{}           // a lost blob file has reset the cursor
	return e.state.complete && !lostFile && p.Oldest >= e.refillEnd // no parked row predates the end of that read
}

func (e *Engine) parking() jobs.Parking {
	if e.blobs == nil {
		return jobs.Parking{}
	}
	return e.blobs.Parking()
}

// parkedFor returns how many jobs are waiting for blobs from the peer, and the age of the oldest
// parked job.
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

// parkedFrom returns a lower bound of the feed positions of parked rows, or 0 for none; mu is held.
func (e *Engine) parkedFrom(c jobs.Cursor) jobs.LSeq {
	switch p := e.parking(); {
	case !p.Any():
		return 0
	case e.hasCaughtUp() && p.Boot == c.Boot: // the rows were parked in feed order
		return max(p.From, 1)
	}
	return 1
}

// ReplicatedWithBlobs is like Replicated, but also requires the peer to have the row's blobs.
func (e *Engine) ReplicatedWithBlobs(l jobs.LSeq) jobs.Durability {
	d := e.Replicated(l)
	e.mu.Lock()
	defer e.mu.Unlock()
	if from := e.peer.parkedFrom; d.Both && from > 0 && l >= from && !jobs.Broken(jobs.RuleParkedIsNotBoth) {
		return jobs.Durability{Reason: reasonContent}
	}
	return d
}

// announceEffects asks the peer to end this node's long poll after each fetched blob, so that the next
// request delivers the effect without delay. The loop ends with ctx.
func (e *Engine) announceEffects(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.net.fetched:
			_ = e.call(ctx, findTimeout, http.MethodPost, "/peer/wake", e.caller(), &struct{}{}) // on failure the long poll times out
		}
	}
}

func (e *Engine) serveWake(w http.ResponseWriter, r *http.Request) {
	serveCall(e, w, r, func(context.Context, *caller) (any, error) {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.issueToken()
		return struct{}{}, nil
	})
}

// releaseEffects confirms the writes whose rows the peer has applied. The peer has read up to c. An
// effect that precedes the peer's read of a version belongs to an earlier version: a job has the same
// state before a failure and after the retry. mu is held.
func (e *Engine) releaseEffects(list []jobs.Effect, c jobs.Cursor) {
	for _, f := range list {
		for it := e.waiters.byID[f.ID]; it != nil; {
			next := it.next
			read := c.Covers(it.lseq) || jobs.Broken(jobs.RuleEffectAfterRow)
			if it.hasBlobs && read && it.rank <= f.Rank && it.ackToken <= e.ackedToken {
				e.state.timeouts = 0
				e.waiters.end(it, true)
			}
			it = next
		}
	}
}
