package sync

import (
	"context"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// handoverPoll is how often HandOver checks whether the peer has confirmed everything.
const handoverPoll = 5 * time.Millisecond

type handoverState uint8

const (
	handoverNotBegun handoverState = iota
	handoverBegun
	handoverDone // the peer has everything
)

// HandOver returns when the peer has all committed rows and their blobs, when the peer is not alive, or when ctx is
// done. Run must still be running, and Stop must follow.
func (o *outbound) HandOver(ctx context.Context) {
	for !o.tryHandOver() {
		if ctxtime.Sleep(ctx, handoverPoll) != nil {
			return
		}
	}
}

// tryHandOver reports whether the peer has confirmed everything, or is not alive. A peer that is merely out of
// sync is waited for: one slow reply ends sync, and the peer would then repeat this node's last leases.
func (o *outbound) tryHandOver() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.pair.Paired() {
		return true
	}
	o.handover = handoverBegun
	if !o.state.isFeedArriving() {
		return true
	}

	isWriting := len(o.waiters.byID) > 0 || o.leaseCommits > 0
	if isWriting || o.state.peerCursor.At < o.lastToSend || o.peerParkedFrom != 0 {
		return false
	}
	o.handover = handoverDone
	return true
}

// BeginLeases reports whether leases may be committed, which is so until HandOver is called. If they may, the caller must
// call EndLeases after the commit. HandOver waits for that, since AwaitDecisions may have timed out.
func (o *outbound) BeginLeases() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.handover != handoverNotBegun {
		return false
	}
	o.leaseCommits++
	return true
}

// EndLeases ends what BeginLeases has begun.
func (o *outbound) EndLeases() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.leaseCommits--
}

// HasHandedOver reports whether HandOver has found that the peer has everything. This node is then about to stop, so
// the peer would not learn of a further write. A write must call Expect before it checks HasHandedOver: HandOver
// waits for each write that Expect has registered.
func (o *outbound) HasHandedOver() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.handover == handoverDone
}
