package sync

import (
	"context"
	"net/http"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// stealCall moves waiting hash jobs beside a peer of 0.9.0 or older, which neither sends nor serves fetches.
type stealCall struct {
	caller
	Max int `json:"max"`
}

type stealReply struct {
	IDs []jobs.ID `json:"ids"`
}

// Steal requests up to max waiting jobs from the peer, and returns how many it moved. The rows arrive through the feed.
func (cl *client) Steal(ctx context.Context, max int) (int, error) {
	var out stealReply
	if err := cl.net.call(ctx, stealTimeout, http.MethodPost, "/peer/steal", stealCall{cl.net.caller, max}, &out); err != nil {
		return 0, err
	}
	cl.mon.count.stolen.Add(int64(len(out.IDs)))
	return len(out.IDs), nil
}

func (s *server) serveSteal(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *stealCall) (any, error) {
		ids, err := s.host.GiveAway(ctx, c.Node, min(max(c.Max, 0), maxSteal))
		if err != nil {
			return nil, err
		}
		return stealReply{IDs: ids}, nil
	})
}

// isPeerSilentlyStale reports whether the peer cannot store rows, and runs 0.4.0 or older, which does not report that.
func (co *core) isPeerSilentlyStale() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.peer.load.Storage == wire.StorageUnknown && co.state.isStalled(now) && co.feedReader.progress != readingAfterFailure
}

// recordRoom records the free space of the peer, by which canPeerStore judges one of 0.4.0 or older.
func (v *peerView) recordRoom(room int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hasNoRoom = room == 0
}

// refuseOldProtocol refuses a node of 0.4.0 or older that would ignore the delays, limits or groups of stored jobs.
func (p *pairing) refuseOldProtocol(id wire.Identity) *wire.Refusal {
	return wire.Refusef(wire.RefusedKinds, "node %s needs %s, which the release of node %s does not support; upgrade %[3]s",
		p.me.Node, jobs.ProtocolFeatures(p.neededProtocol()), id.Node)
}

// KeepsSchedules is like KeepsRetries for the jobs that need jobs.ProtoSchedules, which 0.3.0 and older lack.
func (v *peerView) KeepsSchedules() (keeps, isKnown bool) {
	id := v.identity()
	return id.ProtoMax >= jobs.ProtoSchedules, id.ProtoMax > 0
}

// KeepsContents is like KeepsRetries for program jobs, which 0.2.0 and older lack.
func (v *peerView) KeepsContents() (keeps, isKnown bool) {
	id := v.identity()
	return id.ProtoMax >= jobs.ProtoPrograms, id.ProtoMax > 0
}

// lacksPrograms reports whether a node runs 0.2.0 or older, which predates program jobs.
func lacksPrograms(id wire.Identity) bool {
	return id.ProtoMax < jobs.ProtoPrograms
}

// refuseWithoutPrograms refuses a node of 0.2.0 or older, which would mistake program jobs for hash jobs.
func (p *pairing) refuseWithoutPrograms(id wire.Identity) *wire.Refusal {
	return wire.Refusef(wire.RefusedKinds, "node %s has program jobs, which the release of node %s does not support; upgrade %[2]s", p.me.Node, id.Node)
}

// KeepsRetries reports whether the peer's release supports retries of failed jobs, and whether the
// peer has reported its release since this node started. A peer of 0.1.0 would revert a retried job to
// failed, on both nodes.
func (v *peerView) KeepsRetries() (keeps, isKnown bool) {
	id := v.identity()
	return id.Schema >= wire.SchemaRetries, id.Schema > 0
}

// Holds reports whether the peer can reserve results for a response of this node.
// Release 0.1.0 marks results as delivered immediately.
func (v *peerView) Holds() bool {
	return v.identity().Schema >= wire.SchemaHold
}

// consumeCall fetches the peer's results and marks them as delivered in the same step, as in release 0.1.0:
// a lost response loses the results. With Again, only results already recorded for the key are returned.
type consumeCall struct {
	caller
	Top   int    `json:"top"`
	Key   string `json:"key,omitempty"`
	Again bool   `json:"again,omitempty"`
	Owner string `json:"owner,omitempty"` // restricts the results to this owner's jobs
}

type consumeReply struct {
	Results []resultBody `json:"results"`
}

// Consume fetches results from a peer of 0.1.0, which cannot reserve them and so marks them as
// delivered at once. The error wraps ErrNoPeer if the peer is unreachable; any marked results are then
// available only under the same key. If ctx is restricted to an owner, so are the results, and a peer
// without support for owners is not called.
func (cl *client) Consume(ctx context.Context, top int, key string, again bool) ([]jobs.Result, error) {
	var out consumeReply
	owner := jobs.ViewOf(ctx)
	if owner != "" && cl.peer.identity().Schema < wire.SchemaOwner {
		return nil, ErrNoPeer
	}
	if err := cl.net.call(ctx, consumeTimeout, http.MethodPost, "/peer/consume", consumeCall{cl.net.caller, top, key, again, owner}, &out); err != nil {
		return nil, err
	}
	return decodeResults(out.Results)
}

func (s *server) serveConsume(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *consumeCall) (any, error) {
		if c.Owner != "" {
			ctx = jobs.WithView(ctx, c.Owner)
		}
		found, err := s.host.ConsumeHere(ctx, max(c.Top, 0), c.Key, c.Again)
		if err != nil {
			return nil, err
		}
		return consumeReply{Results: encodeResults(found)}, nil
	})
}
