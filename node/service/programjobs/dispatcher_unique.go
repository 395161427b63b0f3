package programjobs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// MayReplace reports whether a unique job may replace earlier ones now. It is the store's Options.MayReplace.
//
// Replacing a job cancels it, and that cancellation reaches the peer before the successor's large input does. If the
// successor were then lost with this disk, neither job would run. So while the peer replicates, the successor must be
// on both disks first.
func (d *Dispatcher) MayReplace(s store.Successor) bool {
	state := d.pair.State()
	if state == peersync.StateAlone || !d.pair.Paired() {
		return true
	}
	if state == peersync.StateBehind || s.IsGroupOutdated {
		return false
	}
	if d.peerStarts.hasAny(s.Replaced) {
		return false
	}
	peer := d.pair.Peer()
	isReplicating := peer.Session >= peersync.SessionCatchup && peer.Load.Storage != wire.StorageFails
	return !isReplicating || s.Origin == peer.Node || d.pair.ReplicatedWithBlobs(s.LSeq).Both
}

// replaceAfterSubmit lets the unique jobs of a batch replace their predecessors before Submit returns, so that the
// client finds the predecessors already replaced.
func (d *Dispatcher) replaceAfterSubmit(ctx context.Context, batch []jobs.TaskSpec, out []jobs.Outcome) {
	_ = d.taskTable.ReplaceDeferredBy(ctx, batch, out) // the jobs are committed; Step tries again, and logs a failure
}

// peerStarts holds the unique jobs that this node has let its peer start. Until the lease is replicated, such a
// job may look held or scheduled here, and must not be replaced. It is safe for concurrent use.
type peerStarts struct {
	mu       sync.Mutex            // guards agreedAt
	agreedAt map[jobs.ID]time.Time // by the monotonic clock
}

// record notes an agreement to q, if its job could be replaced.
func (ps *peerStarts) record(q *replica.OrderQuestion) {
	if q.Group.Mode != jobs.Unique || q.Attempt != 1 {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.agreedAt == nil {
		ps.agreedAt = map[jobs.ID]time.Time{}
	}
	ps.agreedAt[q.ID] = time.Now()
}

func (ps *peerStarts) hasAny(ids []jobs.ID) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.ContainsFunc(ids, func(id jobs.ID) bool { return !ps.agreedAt[id].IsZero() })
}

// prune forgets the agreements whose leases would have arrived by now, given the lag of the peer's feed.
func (ps *peerStarts) prune(lag time.Duration) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.agreedAt, func(_ jobs.ID, at time.Time) bool { return time.Since(at) > lag+claimTTL })
}
