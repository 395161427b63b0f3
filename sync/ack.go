package sync

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Await returns the durability of each row. It blocks until the peer has confirmed all rows, the session leaves
// SessionSync, the timeout for the ack mode expires, or ctx ends. In any case the rows are committed on this node.
func (o *outbound) Await(ctx context.Context, w *Wait, ack jobs.Ack) []jobs.Durability {
	if w.items != nil {
		timeout := o.ackTimeout
		switch ack {
		case jobs.AckLocal:
			timeout = 0
		case jobs.AckBoth:
			timeout = o.strictTimeout
		}
		o.await(ctx, w, timeout)
	}
	return o.finishWait(w, ack)
}

func (o *outbound) await(ctx context.Context, w *Wait, timeout time.Duration) {
	if timeout == 0 {
		return
	}
	began := o.now()
	for left := timeout; left > 0; left = o.extraWait(began) {
		if !isPendingAfter(ctx, w, left) {
			return
		}
	}
	if isPendingAfter(ctx, w, o.blobWait(w)) {
		o.timedOut(w)
	}
}

// extraWait returns how much longer a write that began waiting at the given time waits for a busy peer. Slowing the callers
// lets the peer catch up; acknowledging writes as local would let it fall further behind.
func (o *outbound) extraWait(began time.Time) time.Duration {
	now := o.now()
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.giveUpAt(began, now, o.ackTimeout).Sub(now)
}

// isPendingAfter waits up to d, and reports whether w is still undecided then.
func isPendingAfter(ctx context.Context, w *Wait, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-w.done:
	case <-timer.C:
		return true
	case <-ctx.Done():
	}
	return false
}

// blobWait returns how much longer a write waits for blobs: another ackTimeout, plus the transfer time.
func (o *outbound) blobWait(w *Wait) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	var bytes int64
	for i := range w.items {
		if it := &w.items[i]; !it.ended {
			bytes += it.bytes
		}
	}
	if bytes == 0 {
		return 0
	}
	return min(o.ackTimeout+transferTime(bytes), maxBlobWait)
}

// HasRow waits, like a write, until the peer has the row with lseq l, and returns the row's durability.
func (o *outbound) HasRow(ctx context.Context, id jobs.ID, l jobs.LSeq) jobs.Durability {
	if c := o.PeerCursor(); l <= c.BackTo && !c.Covers(l) { // the backfill may need minutes to get there
		return jobs.Durability{Reason: reasonCatchup}
	}

	w := o.Expect([]jobs.ID{id})
	o.SetLSeq(w, 0, l)
	return o.Await(ctx, w, jobs.AckDefault)[0]
}
