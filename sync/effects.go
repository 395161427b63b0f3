package sync

import (
	"context"
	"net/http"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// A row from the peer is parked until its blobs have arrived. The feed cursor confirms only that rows were read,
// so each request for the feed also lists "effects": acknowledgements of the rows with blobs that the sender has
// applied. A lost list is sent again. If a crash loses the list, the waiting write is acknowledged as stored on one disk. An
// ack token is a counter that the peer echoes, proving that the peer's request is newer than a write.

// effectQueue holds the effects to send to the peer, which are numbered consecutively. The field "first" counts
// those already acknowledged and removed. core.mu guards the queue.
type effectQueue struct {
	list  []replica.Effect
	first uint64
}

// next returns the effects for the next request, and the number of the last effect.
func (f *effectQueue) next() ([]replica.Effect, uint64) {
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
func (co *core) effectsDelivered(req wire.Request) {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.effects.ack(req.EffectsTo)
}

// queueEffects queues an effect for each applied row with blobs; mu is held.
func (co *core) queueEffects(rows []jobs.Row) {
	if co.blobs == nil {
		return
	}
	for i := range rows {
		r := &rows[i]
		if len(r.Contents()) == 0 {
			continue
		}
		if !co.blobs.Parked(r.Job.ID) {
			co.effects.list = append(co.effects.list, replica.Effect{ID: r.Job.ID, Rank: r.Job.Rank})
		}
	}
}

// withoutParked omits a job's effect if a later version of the job was parked after the effect was queued. The peer would
// mistake the effect for a confirmation of the later version.
func (co *core) withoutParked(list []replica.Effect) []replica.Effect {
	if !co.parking().Any() {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(f replica.Effect) bool { return co.blobs.Parked(f.ID) })
}

// AcknowledgeApplied queues the effects of rows whose last missing blob has arrived.
func (co *core) AcknowledgeApplied(changed []jobs.Changed) {
	co.mu.Lock()
	defer co.mu.Unlock()
	for i := range changed {
		co.queueEffects([]jobs.Row{changed[i].Row})
	}
}

// HasCaughtUp reports whether this node has read the peer's feed to the end since starting, and has the
// blobs of all jobs read. A job on both disks then survives the loss of either.
func (co *core) HasCaughtUp() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.hasCaughtUp()
}

func (co *core) hasCaughtUp() bool {
	p := co.parking()
	if !p.Any() {
		return co.state.complete
	}
	lostFile := co.store.Reading().Cursor == jobs.Cursor{}                   // a lost blob file has reset the cursor
	return co.state.complete && !lostFile && p.Oldest >= co.initialParkedEnd // all parked rows came after the first full read
}

func (co *core) parking() replica.Parking {
	if co.blobs == nil {
		return replica.Parking{}
	}
	return co.blobs.Parking()
}

// parkedStats returns how many jobs are waiting for blobs from the peer, and the age of the oldest
// parked job.
func (co *core) parkedStats() (int64, time.Duration) {
	p, uncached := co.parking(), 0
	if co.inputs != nil {
		_, uncached = co.inputs.UncachedJobs(0)
	}
	if !p.Any() {
		return int64(uncached), 0
	}
	return int64(p.Jobs + uncached), max(co.now().Sub(p.Since), 0)
}

// parkedFrom returns a lower bound of the feed positions of parked rows, or 0 for none; mu is held.
func (co *core) parkedFrom(c jobs.Cursor) jobs.LSeq {
	switch p := co.parking(); {
	case !p.Any():
		return 0
	case co.hasCaughtUp() && p.Boot == c.Boot: // the rows were parked in feed order
		return max(p.From, 1)
	}
	return 1
}

// announceEffects makes the peer end this node's long poll after each fetched blob, so that the next
// request delivers the effect without delay. The loop ends with ctx.
func (b *blobFetcher) announceEffects(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.fetched:
			_ = b.net.call(ctx, findTimeout, http.MethodPost, "/peer/wake", b.net.caller, &struct{}{}) // on failure the long poll times out
		}
	}
}

func (s *server) serveWake(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(context.Context, *caller) (any, error) {
		s.out.endLongPoll()
		return struct{}{}, nil
	})
}

// releaseEffects confirms the writes whose rows the peer has applied. The peer has read up to c. An effect counts only
// if c covers the awaited version; otherwise it is about an earlier version. The rank alone cannot tell the two apart,
// because a job has the same rank before a failure and after the retry. mu is held.
func (o *outbound) releaseEffects(list []replica.Effect, c jobs.Cursor) {
	for _, f := range list {
		for it := o.waiters.byID[f.ID]; it != nil; {
			next := it.next
			hasPeerRead := c.Covers(it.lseq)
			if it.hasBlobs && hasPeerRead && it.rank <= f.Rank && it.ackToken <= o.ackedToken {
				o.state.timeouts = 0
				o.waiters.end(it, true)
			}
			it = next
		}
	}
}
