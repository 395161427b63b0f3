package sync

import (
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// outbound tracks this node's rows from their commit until the peer confirms them. It wakes the peer's
// long poll, and the writes that wait for the confirmation.
type outbound struct {
	ackTimeout    time.Duration
	strictTimeout time.Duration
	pair          *pairing
	mon           *monitor
	now           func() time.Time

	mu             *sync.Mutex // core.mu; guards the rest
	state          *state
	waiters        waiters
	tail           tail
	lastToSend     jobs.LSeq // lseq of the newest committed row that did not come from requesterBoot
	lastUrgent     jobs.LSeq // like lastToSend, but ignores rows that only report a lease
	requesterBoot  jobs.ID   // the peer's boot in its last request
	peerParkedFrom jobs.LSeq // ParkedFrom in the peer's last request
	hasSentEnd     bool      // the latest reply to the peer ends the feed
	ackToken       uint64    // the newest ack token issued (see effects.go); a write waits until the peer echoes it
	dueToken       uint64    // the newest token that ends a long poll even without rows
	ackedToken     uint64    // the newest token that the peer has returned
	wake           chan struct{}
	leaseCommits   int // see BeginLeases
	handover       handoverState
}

// confirm records a request of the peer, and completes the waits for the rows that the request confirms. The argument
// validCursor is the peer's validated cursor; mu is held.
func (o *outbound) confirm(now time.Time, req *wire.Request, validCursor jobs.Cursor) {
	o.peerParkedFrom = req.ParkedFrom
	if o.requesterBoot != req.Boot { // a restarted peer may lack the rows that came from its previous boot
		o.requesterBoot = req.Boot
		o.lastToSend = o.tail.last
		o.lastUrgent = o.tail.last
	}
	if req.AckTokenBoot == o.pair.me.Boot {
		o.ackedToken = req.AckToken
	}
	o.state.recordPeerRequest(now, validCursor, o.tail.last, req.Complete)
	o.tail.trim(validCursor.At)
	o.release(validCursor)
	o.releaseEffects(req.Effects, validCursor)
}

// endLongPoll makes the peer send its next request now.
func (o *outbound) endLongPoll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.issueToken()
}

// head returns the newest lseq committed; mu is held.
func (o *outbound) head() jobs.LSeq { return o.tail.last }

// publish adds committed rows to the tail. It reports whether the peer lacks any of them and is out of sync.
func (o *outbound) publish(changed []jobs.Changed) bool {
	paired := o.pair.Paired()
	o.mu.Lock()
	defer o.mu.Unlock()
	if paired {
		o.tail.add(changed)
	} else {
		o.tail.skip(changed)
	}
	hasNewRows := false
	for i := range changed {
		c := &changed[i]
		if c.Via != (jobs.ID{}) && c.Via == o.requesterBoot {
			continue
		}
		o.lastToSend, hasNewRows = c.LSeq, true
		if !o.isUnawaitedLease(c) {
			o.lastUrgent = c.LSeq
		}
	}
	if hasNewRows || o.dueToken < o.ackToken {
		o.dueToken = o.ackToken
		o.wakeRequests()
	}
	return paired && hasNewRows && o.state.session != SessionSync
}

// isUnawaitedLease reports whether c is a leased program job for which no write waits; mu is held.
func (o *outbound) isUnawaitedLease(c *jobs.Changed) bool {
	return c.Brief != nil && c.Brief.Run.Phase == jobs.Leased && o.waiters.byID[c.Job.ID] == nil
}

// issueToken issues a new ack token, and ends the peer's long poll, so that the next request returns
// the token; mu is held.
func (o *outbound) issueToken() uint64 {
	o.ackToken++
	o.dueToken = o.ackToken
	o.wakeRequests()
	return o.ackToken
}

// wakeRequests wakes the requests that wait for new rows; mu is held.
func (o *outbound) wakeRequests() {
	if o.wake != nil {
		close(o.wake)
		o.wake = nil
	}
}

// shouldReply reports whether a request that has waited for age should get its reply now, and returns a channel that is closed at
// the next change.
func (o *outbound) shouldReply(req wire.Request, age time.Duration) (bool, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.wake == nil {
		o.wake = make(chan struct{})
	}
	hasNewRows := o.lastToSend // the reply is due if the cursor is below this lseq
	if age < leaseDelay {
		hasNewRows = o.lastUrgent
	}
	validCursor := o.state.peerCursor == req.Cursor && req.Cursor.Boot != (jobs.ID{})
	return !validCursor || o.dueToken > o.ackedToken || req.Cursor.Refilling() || o.requesterBoot != req.Boot || hasNewRows > req.Cursor.At, o.wake
}

// canAdvance reports whether the feed has rows beyond the requester's cursor. That includes rows that came from the
// requester: they are not sent back, but the cursor can move past them.
func (o *outbound) canAdvance(req wire.Request) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.tail.last > req.Cursor.At
}

// newestToSend returns the lseq of the newest row that did not come from the peer.
func (o *outbound) newestToSend() jobs.LSeq {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lastToSend
}

// countRequest adds n to the number of the peer's open requests.
func (o *outbound) countRequest(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.state.openRequests += n
	if n < 0 {
		o.state.peerRequestAt = o.now()
	}
}

// PeerCursor returns how far the peer is known to have read this node's feed.
func (o *outbound) PeerCursor() jobs.Cursor {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.peerCursor
}

// Unsynced returns why a write would not wait for the peer, "" if it would.
func (o *outbound) Unsynced() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reason()
}

// Replicated returns whether the peer has the row with lseq l, and why not.
func (o *outbound) Replicated(l jobs.LSeq) jobs.Durability {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case !o.pair.Paired():
		return jobs.Durability{Reason: reasonNone}
	case o.state.peerCursor.Boot != (jobs.ID{}) && o.state.peerCursor.Covers(l):
		return jobs.Durability{Both: true}
	}
	d := jobs.Durability{Reason: o.state.reason()}
	if d.Reason == "" {
		d.Reason = reasonTimeout
	}
	return d
}

// ReplicatedWithBlobs is like Replicated, but also requires the peer to have the row's blobs.
func (o *outbound) ReplicatedWithBlobs(l jobs.LSeq) jobs.Durability {
	d := o.Replicated(l)
	o.mu.Lock()
	defer o.mu.Unlock()
	if from := o.peerParkedFrom; d.Both && from > 0 && l >= from {
		return jobs.Durability{Reason: reasonContent}
	}
	return d
}
