package programjobs

import (
	"context"
	"log/slog"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// minForwardInterval is the minimum time between two deliveries of heartbeats to the peer.
const minForwardInterval = 25 * time.Millisecond

// Runs records the heartbeats in which each process of "workmanager run" reports its progress. It shares
// them with the peer, so that both nodes can show and cancel a run. It is safe for concurrent use.
type Runs struct {
	browser  *store.Browser
	pair     *peersync.Engine
	onCancel func(context.Context) // may be nil
	now      func() time.Time
	log      *slog.Logger

	newHeartbeat chan struct{} // signals forwardHeartbeats that there is a heartbeat to send to the peer
}

func newRuns(cfg *Config) *Runs {
	// A private node lives inside a command's process, so the runs that held leases before its start may have ended. Those
	// leases count as abandoned unless their run still sends heartbeats.
	if cfg.IsPrivate {
		cfg.Store.Browser.Heartbeats().AbandonBefore(cfg.Now())
	}
	return &Runs{
		browser:      cfg.Store.Browser,
		pair:         cfg.Commit.Pair,
		onCancel:     cfg.OnCancelRuns,
		now:          cfg.Now,
		log:          cfg.Log,
		newHeartbeat: make(chan struct{}, 1),
	}
}

// Heartbeat records a heartbeat, and returns the state of the invocation and the totals of the run.
// It sets v.Foreign to the number of the run's jobs that are no longer queued, but that the invocation has not counted
// in v.Done or v.Failed.
func (rs *Runs) Heartbeat(ctx context.Context, v jobs.Invocation) (jobs.Invocation, jobs.Totals, error) {
	rows, err := rs.browser.RunTotals(ctx, v.Owner, v.Run)
	if err != nil {
		return v, rows, err
	}
	now := rs.now()
	v.FirstAt, v.LastAt, v.Foreign = now, now, rows.Of("")-rows.Queued-v.Done-v.Failed
	if v, err = rs.browser.Heartbeats().Put(v); err != nil {
		return v, rows, err
	}
	select {
	case rs.newHeartbeat <- struct{}{}:
	default:
	}
	if v.Ended { // a private node may stop before the periodic save
		rs.saveLaunches(ctx)
	}
	return v, rows, nil
}

// saveLaunches stores how each "workmanager run" started its programs.
func (rs *Runs) saveLaunches(ctx context.Context) {
	if err := rs.browser.SaveLaunches(ctx); err != nil {
		rs.log.Debug("command of a run not stored", "err", err)
	}
}

// CancelRuns marks the matching invocations as cancelled at both nodes. An unreachable peer gets the
// marks after reconnecting.
func (rs *Runs) CancelRuns(ctx context.Context, f jobs.Filter) {
	rs.browser.Heartbeats().Cancel(&f)
	if rs.onCancel != nil {
		rs.onCancel(ctx)
	}
	rs.SyncRuns(ctx)
}

// SyncRuns exchanges heartbeats with the peer, if the peer is connected.
func (rs *Runs) SyncRuns(ctx context.Context) {
	if !rs.pair.Connected() {
		return
	}
	theirs, err := rs.pair.ExchangeRuns(ctx, rs.exportRuns())
	if err != nil {
		rs.log.Debug("heartbeats not exchanged with the peer", "err", err)
		return
	}
	rs.importRuns(theirs)
}

func (rs *Runs) forwardHeartbeats(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-rs.newHeartbeat:
		}
		rs.SyncRuns(ctx)
		_ = ctxtime.Sleep(ctx, minForwardInterval)
	}
}

// ExchangeRuns implements sync.Dispatcher.
func (rs *Runs) ExchangeRuns(theirs peersync.Runs) peersync.Runs {
	rs.importRuns(theirs)
	return rs.exportRuns()
}

func (rs *Runs) exportRuns() peersync.Runs {
	r := peersync.Runs{Now: rs.now()}
	r.Recent, r.Cancelled = rs.browser.Heartbeats().Export(r.Now)
	return r
}

func (rs *Runs) importRuns(r peersync.Runs) {
	rs.browser.Heartbeats().Import(r.Recent, r.Cancelled, r.Now, rs.now())
}
