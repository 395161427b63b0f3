package sync

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Await returns the durability of each row, when all are confirmed, the session leaves sync, the
// timeout for ack expires, or ctx ends. In any case the rows are committed on this node.
func (e *Engine) Await(ctx context.Context, w *Wait, ack jobs.Ack) []jobs.Durability {
	if w.items != nil {
		patience := e.cfg.AckTimeout
		switch ack {
		case jobs.AckLocal:
			patience = 0
		case jobs.AckBoth:
			patience = e.cfg.StrictTimeout
		}
		e.await(ctx, w, patience)
	}
	return e.settle(w, ack)
}

func (e *Engine) await(ctx context.Context, w *Wait, patience time.Duration) {
	if patience == 0 {
		return
	}
	began := e.now()
	for left := patience; left > 0; left = e.extension(began) {
		if !outlasts(ctx, w, left) {
			return
		}
	}
	if outlasts(ctx, w, e.blobWait(w)) {
		e.timedOut(w)
	}
}

// extension returns how much longer a write that began waiting at the given time waits for a busy
// peer. Slowing the callers lets the peer catch up; answering local would let it fall further behind.
func (e *Engine) extension(began time.Time) time.Duration {
	now := e.now()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.giveUpAt(began, now, e.cfg.AckTimeout).Sub(now)
}

// outlasts reports whether a wait is still open after d.
func outlasts(ctx context.Context, w *Wait, d time.Duration) bool {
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

// blobWait returns how much longer a write waits for blobs: another round, plus the transfer time.
func (e *Engine) blobWait(w *Wait) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	var bytes int64
	for i := range w.items {
		if it := &w.items[i]; !it.ended {
			bytes += it.bytes
		}
	}
	if bytes == 0 {
		return 0
	}
	return min(e.cfg.AckTimeout+transferTime(bytes), maxBlobWait)
}
