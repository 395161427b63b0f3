package tasks

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	peersync "workmanager/sync"
)

// Each process of "workmanager run" (an invocation) sends progress in heartbeats. This file records the
// heartbeats and shares the heartbeats with the other node, the peer, so both nodes can show and cancel a
// run.

// forwardGap is the minimum time between two deliveries of heartbeats to the peer.
const forwardGap = 25 * time.Millisecond

// Heartbeat records a heartbeat, and returns the state of the invocation and the totals of the run.
// v.Foreign becomes the number of the run's started jobs (all but Queued) that v.Done and v.Failed omit.
func (t *Tasks) Heartbeat(ctx context.Context, v jobs.Invocation) (jobs.Invocation, jobs.Totals, error) {
	rows, err := t.cfg.Store.RunTotals(ctx, v.Owner, v.Run)
	if err != nil {
		return v, rows, err
	}
	now := t.cfg.Now()
	v.FirstAt, v.LastAt, v.Foreign = now, now, rows.Of("")-rows.Queued-v.Done-v.Failed
	if v, err = t.cfg.Store.Heartbeats().Put(v); err != nil {
		return v, rows, err
	}
	select {
	case t.newHeartbeat <- struct{}{}:
	default:
	}
	if v.Ended { // a private node may stop before the periodic save
		t.saveLaunches(ctx)
	}
	return v, rows, nil
}

func (t *Tasks) saveLaunches(ctx context.Context) {
	if err := t.cfg.Store.SaveLaunches(ctx); err != nil {
		t.cfg.Log.Debug("command of a run not stored", "err", err)
	}
}

// CancelRuns marks the matching invocations as cancelled at both nodes. An unreachable peer gets the
// marks after reconnecting.
func (t *Tasks) CancelRuns(ctx context.Context, f jobs.Filter) {
	t.cfg.Store.Heartbeats().Cancel(&f)
	if t.cfg.OnCancelRuns != nil {
		t.cfg.OnCancelRuns(ctx)
	}
	t.SyncRuns(ctx)
}

// SyncRuns exchanges heartbeats with the peer, if the peer is connected and supports them.
func (t *Tasks) SyncRuns(ctx context.Context) {
	if !t.pair.Connected() || !t.peerTakesRuns(ctx) {
		return
	}
	theirs, err := t.pair.ExchangeRuns(ctx, t.exportRuns())
	if err != nil {
		t.cfg.Log.Debug("heartbeats not exchanged with the peer", "err", err)
		return
	}
	t.importRuns(theirs)
}

// peerTakesRuns reports whether the peer's status report, valid for dispatchTTL, announces support for
// heartbeats. A stale report is fetched again if the peer's release has program jobs (KeepsContents).
func (t *Tasks) peerTakesRuns(ctx context.Context) bool {
	announced := func() (takes, isFresh bool) {
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.peer.TakesRuns, t.cfg.Now().Sub(t.peerAt).Abs() <= dispatchTTL
	}
	takes, isFresh := announced()
	if keeps, _ := t.pair.KeepsContents(); !isFresh && keeps && t.exchange(ctx) == nil {
		takes, isFresh = announced()
	}
	return takes && isFresh
}

func (t *Tasks) forwardHeartbeats(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.newHeartbeat:
		}
		t.SyncRuns(ctx)
		_ = ctxtime.Sleep(ctx, forwardGap)
	}
}

func (t *Tasks) ExchangeRuns(theirs peersync.Runs) peersync.Runs {
	t.importRuns(theirs)
	return t.exportRuns()
}

func (t *Tasks) exportRuns() peersync.Runs {
	r := peersync.Runs{Now: t.cfg.Now()}
	r.Recent, r.Cancelled = t.cfg.Store.Heartbeats().Export(r.Now)
	return r
}

func (t *Tasks) importRuns(r peersync.Runs) {
	t.cfg.Store.Heartbeats().Import(r.Recent, r.Cancelled, r.Now, t.cfg.Now())
}
