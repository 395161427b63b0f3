package sync

import (
	"context"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// A decision is an operation that the peer would repeat unless it reads the outcome first: a round of leases, a
// consuming pull or a takeover. A node finishes its open decisions before it stops, and before a returning peer serves.

// decisions counts the open decisions. core.mu guards it.
type decisions struct {
	epoch   int // counts the peer's rejoins
	recent  int // open decisions that began in this epoch
	earlier int // open decisions that began before it

	rejoinBegan time.Time // zero unless the peer is rejoining
}

// observePeer begins an epoch when the peer begins to rejoin.
func (d *decisions) observePeer(now time.Time, isBehindAtEnd bool) {
	switch {
	case !isBehindAtEnd:
		d.rejoinBegan = time.Time{}
	case d.rejoinBegan.IsZero():
		*d = decisions{epoch: d.epoch + 1, earlier: d.earlier + d.recent, rejoinBegan: now}
	}
}

// isPeerRejoining reports whether the peer is about to serve; see rejoin. A peer that is still behind after
// maxRejoinWait has another reason.
func (d *decisions) isPeerRejoining(now time.Time) bool {
	return !d.rejoinBegan.IsZero() && now.Sub(d.rejoinBegan).Abs() < maxRejoinWait
}

// mayEcho reports whether this node may echo the peer's ack token, which lets a rejoining peer serve; mu is held. The
// peer's writes with blobs wait for the same echo.
func (co *core) mayEcho(now time.Time) bool {
	if co.feedReader.isBehind() { // the open decisions may be waiting for the peer to serve
		return true
	}
	return co.decisions.earlier == 0 || !co.decisions.isPeerRejoining(now)
}

// BeginDecision records the start of a decision, and returns the function that ends it, after its last commit. The
// caller must check the state of the pair, and whether this node is stopping, only after BeginDecision.
func (co *core) BeginDecision() (end func()) {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.decisions.recent++
	epoch := co.decisions.epoch

	return func() {
		co.mu.Lock()
		defer co.mu.Unlock()
		if epoch == co.decisions.epoch {
			co.decisions.recent--
		} else {
			co.decisions.earlier--
		}
	}
}

// AwaitDecisions returns when no decision is open, or when ctx is done.
func (co *core) AwaitDecisions(ctx context.Context) {
	for co.hasOpenDecisions() {
		if ctxtime.Sleep(ctx, handoverPoll) != nil {
			return
		}
	}
}

func (co *core) hasOpenDecisions() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.decisions.recent+co.decisions.earlier > 0
}
