package programjobs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/service/commit"
	peersync "workmanager/sync"
)

// Dispatcher accepts program jobs, leases them to workers, and commits the reports. It agrees with the peer
// on each lease. It is safe for concurrent use.
type Dispatcher struct {
	catalog *Catalog
	workers *Workers
	peer    *peerView

	taskTable *store.TaskTable
	leases    *store.Leases
	blobs     *store.Blobs
	replica   *store.Replica
	registry  *store.Registry
	commit    *commit.Committer
	pair      *peersync.Engine
	roster    *commit.Workers // tracks the quarantined and draining workers

	maxBytes  int64
	isPrivate bool // the node lists one user's local runs (--node @own)
	now       func() time.Time
	log       *slog.Logger

	stopping chan struct{}
	stopOnce sync.Once

	queues     waitQueues
	turns      turnTable
	limiters   limiters
	disputes   disputeTable
	peerStarts peerStarts

	claimsMu sync.Mutex        // guards claims
	claims   map[jobs.ID]claim // reservations that keep both nodes from leasing the same job
}

func newDispatcher(cfg *Config, catalog *Catalog, workers *Workers, peer *peerView) *Dispatcher {
	d := &Dispatcher{
		catalog:   catalog,
		workers:   workers,
		peer:      peer,
		taskTable: cfg.Store.TaskTable,
		leases:    cfg.Store.Leases,
		blobs:     cfg.Store.Blobs,
		replica:   cfg.Store.Replica,
		registry:  cfg.Store.Registry,
		commit:    cfg.Commit,
		pair:      cfg.Commit.Pair,
		roster:    cfg.Workers,
		maxBytes:  cfg.Max,
		isPrivate: cfg.IsPrivate,
		now:       cfg.Now,
		log:       cfg.Log,
		stopping:  make(chan struct{}),
		queues:    waitQueues{of: map[jobFilter]*waitQueue{}, byKind: map[jobFilter]map[*waitQueue]bool{}},
		turns:     turnTable{taskTable: cfg.Store.TaskTable, lists: map[turnList]*store.Turns{}},
		disputes:  disputeTable{of: map[groupKey]dispute{}},
		claims:    map[jobs.ID]claim{},
	}
	d.limiters = limiters{registry: d.registry, taskTable: d.taskTable, leases: d.leases, now: d.now, wake: d.queues.notifyVersions}
	return d
}

// Submit applies the defaults of their kinds to the jobs, and makes them durable. See server.Tasks.
func (d *Dispatcher) Submit(ctx context.Context, batch []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error) {
	settings, err := d.registry.LimitSettings(ctx)
	if err != nil {
		return nil, err
	}
	for i := range batch {
		jobs.DefaultsOf(settings, batch[i].Action.Kind).Apply(&batch[i])
	}

	if err := d.checkPeerSpace(ctx, batch); err != nil {
		return nil, err
	}
	ids := make([]jobs.ID, len(batch))
	for i := range batch {
		if ids[i] = batch[i].ID; batch[i].TTL > 0 {
			batch[i].TTL = clampTTL(batch[i].TTL)
		}
	}
	out, err := d.commitWithSubmitterLeases(ctx, batch, func() ([]jobs.Outcome, error) {
		return d.commit.Write(ctx, ids, ack, func() ([]jobs.Outcome, error) { return d.commitSpecs(ctx, batch) })
	})
	for i := range out {
		out[i].Defaults = jobs.DefaultsOf(settings, batch[i].Action.Kind)
		d.retryDispute(&out[i], batch[i].Group)
	}
	d.replaceAfterSubmit(ctx, batch, out)
	return out, err
}

// Ready offers a job of the kind and owner to the waiting workers, without blocking. An empty kind stands
// for all jobs: a new program or the end of a pause may concern any worker.
func (d *Dispatcher) Ready(kind, owner string) { d.queues.notify(kind, owner) }

func (d *Dispatcher) isStopping() bool {
	select {
	case <-d.stopping:
		return true
	default:
		return false
	}
}

func (d *Dispatcher) stop() { d.stopOnce.Do(func() { close(d.stopping) }) }

// prune deletes the old disputes (the peer's refusals to start a group's job), peerStarts entries and claims.
func (d *Dispatcher) prune() {
	d.disputes.prune(d.now())
	d.peerStarts.prune(d.pair.Peer().BehindFor)
	d.expireClaims()
}

// step replaces the unique jobs that MayReplace has deferred, expires the peer's permits, fails the jobs
// whose outputs were refused too long for lack of disk space, and samples the blocked kinds.
func (d *Dispatcher) step(ctx context.Context) error {
	return errors.Join(d.taskTable.ReplaceDeferred(ctx), d.limiters.step(ctx), d.leases.CheckRefusals(ctx), d.taskTable.ObserveBlockages(ctx))
}
