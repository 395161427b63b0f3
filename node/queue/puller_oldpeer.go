package queue

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	peersync "workmanager/sync"
)

// consumePage bounds the results per request to a peer of 0.1.0.
const consumePage = 1000

// consumeLegacy serves pulls while the peer runs 0.1.0, and later any pull that repeats a key from that
// period. Each node marks its own results as pulled before responding, and stores only these results under the key. If the
// peer's response is lost, a client can get the results that the peer marked only by repeating the request with the same key.
func (p *puller) consumeLegacy(ctx context.Context, top int, key string) ([]jobs.Result, jobs.Durability, error) {
	var out []jobs.Result
	hasPeerResults := false
	if key != "" {
		known, err := p.store.ResultQueue.PullKnown(ctx, jobs.ViewOf(ctx), key)
		if err != nil {
			return nil, jobs.Durability{}, err
		}
		// The key is new here, but an earlier request with it may have gone to the peer. Ask the peer to repeat its results.
		if !known && p.pair.Connected() {
			out = p.consumeAtPeer(ctx, top, key, true)
			hasPeerResults = len(out) > 0
		}
	}
	if len(out) < top {
		here, err := p.consumeLocal(ctx, top-len(out), key)
		if err != nil && len(out) == 0 {
			return nil, jobs.Durability{}, err
		}
		out = append(out, here...)
	}
	if len(out) < top && !hasPeerResults {
		out = append(out, p.consumeAtPeer(ctx, top-len(out), key, false)...)
	}
	return out, p.awaitPulled(ctx, out), nil
}

// consumeLocal returns and marks the unpulled results of this node's jobs, and of a dead peer's.
func (p *puller) consumeLocal(ctx context.Context, top int, key string) ([]jobs.Result, error) {
	if from := p.pair.MayTakeOver(); from != "" {
		return p.store.ResultQueue.Consume(ctx, jobs.ViewOf(ctx), top, key, from)
	}
	return p.store.ResultQueue.Consume(ctx, jobs.ViewOf(ctx), top, key)
}

// ConsumeHere delivers results of this node's jobs to the clients of a peer of 0.1.0. With replayOnly set, it only
// repeats the results of a known key.
func (p *puller) ConsumeHere(ctx context.Context, top int, key string, replayOnly bool) ([]jobs.Result, error) {
	if replayOnly {
		known, err := p.store.ResultQueue.PullKnown(ctx, jobs.ViewOf(ctx), key)
		if err != nil || !known {
			return nil, err
		}
	}
	return p.store.ResultQueue.Consume(ctx, jobs.ViewOf(ctx), top, key)
}

func (p *puller) consumeAtPeer(ctx context.Context, top int, key string, replayOnly bool) []jobs.Result {
	var out []jobs.Result
	for len(out) < top && p.pair.Connected() {
		want := min(top-len(out), consumePage)
		if key != "" {
			// The results of a key are stored as one list, so they need a single call.
			want = top
		}
		page, err := p.pair.Consume(ctx, want, key, replayOnly)
		if err != nil {
			break
		}
		out = append(out, page...)
		if key != "" || len(page) < want {
			break
		}
	}
	return out[:min(len(out), top)]
}

// awaitPulled waits until both nodes have the results marked as pulled: the peer confirms this
// node's marks, and the peer's marks must have been replicated here.
func (p *puller) awaitPulled(ctx context.Context, out []jobs.Result) jobs.Durability {
	ids := make([]jobs.ID, len(out))
	for i := range out {
		ids[i] = out[i].ID
	}
	w := p.pair.Expect(ids)
	deadline := time.Now().Add(peersync.AckTimeout)
	reached := jobs.Durability{Both: true}
	for i, id := range ids {
		row, marked := p.awaitMarked(ctx, id, deadline)
		if !marked {
			p.pair.Drop(w, i)
			reached = jobs.Durability{Reason: "peer_timeout: the peer's record of the pull is not replicated yet"}
			continue
		}
		// Make Await, below, wait until the peer has this version of the row.
		p.pair.SetLSeq(w, i, row.LSeq)
	}
	for i, d := range p.pair.Await(ctx, w, jobs.AckDefault) {
		if !d.Both && reached.Both && (len(ids) == 0 || i < len(ids)) {
			return d
		}
	}
	return reached
}

// awaitMarked returns a job's row once it is marked as pulled here, or false after the deadline.
func (p *puller) awaitMarked(ctx context.Context, id jobs.ID, deadline time.Time) (jobs.Row, bool) {
	for {
		row, found, err := p.store.JobTable.Row(ctx, id)
		if err == nil && found && row.Job.Pulled {
			return row, true
		}
		if ctxtime.Sleep(ctx, 2*time.Millisecond) != nil || err != nil || !time.Now().Before(deadline) {
			return jobs.Row{}, false
		}
	}
}
