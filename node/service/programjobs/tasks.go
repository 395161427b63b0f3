package programjobs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"workmanager/jobs/registry"
	"workmanager/jobs/store"
	"workmanager/node/service/commit"
	peersync "workmanager/sync"
)

// stepInterval is how often leases are checked for expiry.
const stepInterval = 200 * time.Millisecond

// Config has the dependencies and settings of all parts.
type Config struct {
	Store   store.Parts
	Commit  *commit.Committer // must use the same store
	Workers *commit.Workers
	// OnPause is called after a pause has begun or ended. Pauses apply to hash jobs too.
	OnPause func(context.Context) error
	// OnCancelRuns, if not nil, is called after invocations were marked as cancelled.
	OnCancelRuns func(context.Context)
	Max          int64 // size limit of one input or output, in bytes
	// IsPrivate marks a private node, whose every caller is the node's own user.
	IsPrivate bool
	// FleetRuns is what the fleet's workers may lease. If that includes handlers, HasClient must report
	// whether a client has a valid token.
	FleetRuns registry.FleetRuns
	HasClient func(name string) bool
	// IsRevoked, unless nil, reports whether a client has no token left, which stops its schedules.
	IsRevoked func(client string) bool
	// Cluster is the cluster's name, from which the IDs of schedules' jobs are derived. Retention is how long ended jobs
	// are kept, which bounds how late a missed slot of a schedule may still fire.
	Cluster   string
	Retention time.Duration
	// FreezeThreshold, if not zero, replaces freezeThreshold. It is for tests whose clock advances in larger steps.
	FreezeThreshold time.Duration

	MinWorkers int // the fleet's workers that stay even without jobs

	Now func() time.Time
	Log *slog.Logger
}

// Tasks builds the parts, and runs their periodic work. Callers use the parts directly. A part refers only to those
// listed above it, and never to Tasks.
type Tasks struct {
	Catalog    *Catalog
	Blobs      *Blobs
	Workers    *Workers
	Dispatcher *Dispatcher
	Registrar  *Registrar
	Runs       *Runs
	Cron       *Cron

	expirer *expirer
	cfg     Config
}

// New builds the parts, and binds h to them.
func New(cfg Config, h *Hooks) *Tasks {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	peer := newPeerView(&cfg)
	t := &Tasks{cfg: cfg, expirer: newExpirer(&cfg)}
	t.Catalog = newCatalog(&cfg)
	t.Blobs = newBlobs(&cfg)
	t.Workers = newWorkers(&cfg, t.Catalog, peer)
	t.Dispatcher = newDispatcher(&cfg, t.Catalog, t.Workers, peer)
	t.Registrar = newRegistrar(&cfg, t.Catalog, t.Dispatcher.Submit)
	t.Runs = newRuns(&cfg)
	t.Cron = newCron(&cfg, t.Catalog, t.Blobs, t.Dispatcher.Submit, t.Registrar.withdraw)

	h.dispatcher = t.Dispatcher
	h.peerCalls = struct {
		*Dispatcher
		*Runs
	}{t.Dispatcher, t.Runs}
	return t
}

// Queries returns the handlers of the peer's queries, by topic.
func (t *Tasks) Queries() map[string]peersync.QueryHandler {
	return map[string]peersync.QueryHandler{
		uploadTopic:   t.Blobs.openUpload,
		scheduleTopic: peersync.JSONHandler(t.Cron.serveVersion),
		holdersTopic:  peersync.JSONHandler(t.Dispatcher.serveHolders),
	}
}

// Run calls Step periodically and exchanges state with the peer, until ctx is done.
func (t *Tasks) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { runEvery(ctx, stepInterval/2, func() { t.Dispatcher.exchangeIfDue(ctx) }) })
	wg.Go(func() { t.Runs.forwardHeartbeats(ctx) })
	wg.Go(func() { t.Cron.fireSlots(ctx) })
	wg.Go(func() { t.Cron.watchFailing(ctx) })
	wg.Go(func() { runEvery(ctx, stepInterval, func() { t.sortFair(ctx) }) })
	wg.Go(func() { runEvery(ctx, stepInterval, func() { t.expireBlobs(ctx) }) })
	// Reading the clock separately keeps a slow Step from looking like a frozen process.
	wg.Go(func() { runEvery(ctx, stepInterval, func() { t.expirer.freezes.observe(t.cfg.Now) }) })
	runEvery(ctx, stepInterval, func() {
		if err := t.stepLeases(ctx); err != nil && ctx.Err() == nil && t.cfg.Store.Leases.Err() == nil {
			t.cfg.Log.Warn("cannot check the leases of program jobs; will retry", "err", err)
		}
	})
	return nil
}

// sortFair is not part of Step, because sorting a large backlog takes seconds.
func (t *Tasks) sortFair(ctx context.Context) {
	table := t.cfg.Store.TaskTable
	if err := table.SortFair(ctx); err != nil && ctx.Err() == nil && table.Err() == nil {
		t.cfg.Log.Warn("cannot sort the jobs of a fair kind; will retry", "err", err)
	}
}

// expireBlobs runs apart from stepLeases, so that many old outputs do not delay the expiry of a lease.
func (t *Tasks) expireBlobs(ctx context.Context) {
	if err := t.Blobs.expire(ctx); err != nil && ctx.Err() == nil && t.cfg.Store.Leases.Err() == nil {
		t.cfg.Log.Warn("cannot delete expired outputs; will retry", "err", err)
	}
}

// Step does the periodic work of the parts once. Above all, it expires leases, retry delays, blobs and
// unused uploads.
func (t *Tasks) Step(ctx context.Context) error {
	return errors.Join(t.stepLeases(ctx), t.Blobs.expire(ctx))
}

// stepLeases is Step without the expiry of blobs.
func (t *Tasks) stepLeases(ctx context.Context) error {
	t.cfg.Store.Blobs.ExpireUploads()
	t.Workers.prune()
	t.Dispatcher.prune()
	t.Runs.saveLaunches(ctx) // stores how each "workmanager run" started its programs
	pair := t.cfg.Commit.Pair
	if pair.Behind() != nil {
		return t.stepWhileBehind(ctx)
	}
	if !pair.MayLease() { // another node has this node's name
		return nil
	}
	return errors.Join(t.Dispatcher.step(ctx), t.Workers.step(ctx), t.expirer.expireLeases(ctx))
}

// stepWhileBehind is stepLeases for a node that is behind, and so may not know of the renewals and reports that the peer has
// received. It ends no lease and fails no job.
func (t *Tasks) stepWhileBehind(ctx context.Context) error {
	t.Dispatcher.Ready("", "") // ends the long polls, so that the workers switch to the peer
	if t.cfg.Commit.Pair.IsRecovering() {
		t.expirer.recordOutage()
	} else {
		t.expirer.freezes.recordCatchUp()
	}
	return t.Dispatcher.limiters.step(ctx)
}

// Stop ends all long polls, and refuses new rounds of leases. Those that have begun continue.
func (t *Tasks) Stop() { t.Dispatcher.stop() }

// runEvery calls f at each interval until ctx is done.
func runEvery(ctx context.Context, interval time.Duration, f func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			f()
		}
	}
}
