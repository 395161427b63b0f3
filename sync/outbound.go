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
	news           jobs.LSeq // newest committed that did not come from newsFor
	urgent         jobs.LSeq // likewise, without the rows that only report a lease
	newsFor        jobs.ID   // the peer's boot in its last request
	peerParkedFrom jobs.LSeq // ParkedFrom of that request
	ackToken       uint64    // the newest token issued: a write waits until the peer returns the token
	ackedToken     uint64    // the newest that the peer has returned
	wake           chan struct{}
}

// confirm records a request of the peer, which has read up to good, and ends the waits that the request
// confirms; mu is held.
func (o *outbound) confirm(now time.Time, req *wire.Request, good jobs.Cursor) {
	o.peerParkedFrom = req.ParkedFrom
	if o.newsFor != req.Boot { // a restarted peer may lack the rows that came from its previous boot
		o.newsFor, o.news, o.urgent = req.Boot, o.tail.last, o.tail.last
	}
	if req.AckTokenBoot == o.pair.me.Boot {
		o.ackedToken = req.AckToken
	}
	o.state.asked(now, good, o.tail.last, req.Complete)
	o.tail.trim(good.At)
	o.release(good)
	o.releaseEffects(req.Effects, good)
}

// endLongPoll makes the peer send its next request now.
func (o *outbound) endLongPoll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.issueToken()
}
