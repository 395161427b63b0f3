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
	if outlasts(ctx, w, patience) && outlasts(ctx, w, e.blobWait(w)) {
		e.timedOut(w)
	}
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
