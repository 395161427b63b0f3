package hashjobs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/store"
	"workmanager/node/service/commit"
	"workmanager/node/service/pull"
	"workmanager/node/service/verify"
	peersync "workmanager/sync"
)

// Queue is this node's queue of jobs. It embeds the parts that the package comment describes, and their exported
// methods are its API. It is safe for concurrent use.
type Queue struct {
	*deps
	submitter
	leaser
	reader
	puller
	canceller
	retainer
	auditor
	rebalancer
	peerSummary

	// These are shared among the parts, or with node/service/programjobs. Each synchronizes itself.
	cache    *cache
	meter    meter
	roster   *commit.Workers // the scheduler's instructions for workers, and their quarantines
	verifier *verify.Verifier

	advertise     string // API address as host:port; empty or without a host if unknown
	scheme        string // URL scheme of both nodes, http:// or https://
	closeStopping func()
	steppedAt     atomic.Int64 // time of Run's last step, in Unix microseconds
}

var _ ec2.Backlog = (*Queue)(nil)

// deps is what every part may use. The parts share one, which does not change after New.
type deps struct {
	node     string
	now      func() time.Time
	log      *slog.Logger
	store    store.Parts
	pair     *peersync.Engine
	commit   *commit.Committer
	stopping <-chan struct{} // closed by Queue.Stop, which ends long polls
}

func (d *deps) isStopping() bool {
	select {
	case <-d.stopping:
		return true
	default:
		return false
	}
}

type Config struct {
	Node string
	// API is the host:port at which the peer and the workers reach this node.
	API       string
	Retention time.Duration
	// MinRetention, if not zero, is the age from which an ended job may be deleted to make room.
	MinRetention time.Duration
	Store        store.Parts
	// Commit must write to the same store as Store.
	Commit *commit.Committer
	Now    func() time.Time
	Log    *slog.Logger
	// TLS is set if both nodes use HTTPS.
	TLS bool
	// CheckpointInterval is the minimum time between two durable checkpoints of one job. AuditRate is the share of the
	// workers' computation to recompute. CacheEntries is how many results are cached. With CacheApart, clients do not
	// share cached results.
	CheckpointInterval time.Duration
	AuditRate          float64
	CacheEntries       int
	CacheApart         bool
	// ComputeTiny lets EnqueueOne compute tiny jobs, which then need no worker.
	ComputeTiny bool
	// Fleet returns the state to send to the peer's scheduler. It may be nil.
	Fleet func() []byte
	// BeforeCancel, if not nil, is called before jobs are cancelled or purged. It must spare those that guard refuses.
	// Its result done is called afterwards.
	BeforeCancel func(ctx context.Context, ids []jobs.ID, purge bool, guard store.Guard) (done func(), _ error)
}

// New returns a queue, and binds h to it. The first steps of Run fill the window.
func New(cfg Config, h *Hooks) (*Queue, error) {
	s, pair, stopping := cfg.Store, cfg.Commit.Pair, make(chan struct{})
	d := &deps{node: cfg.Node, now: cfg.Now, log: cfg.Log, store: s, pair: pair, commit: cfg.Commit, stopping: stopping}
	q := &Queue{deps: d, advertise: cfg.API, scheme: "http://", closeStopping: sync.OnceFunc(func() { close(stopping) })}
	if cfg.TLS {
		q.scheme = "https://"
	}

	// The verifier and the leaser need each other. The verifier calls the leaser only from Restore on.
	leases := &q.leaser
	q.verifier = verify.New(verify.Config{Node: d.node, Rate: cfg.AuditRate, Now: d.now, Log: d.log}, s.JobTable, s.Replica, leases, pair)
	q.cache = newCache(cfg.CacheEntries, cfg.CacheApart, q.verifier.PredatesQuarantine)
	q.roster = &commit.Workers{QuarantineList: q.verifier}

	q.leaser = leaser{
		deps: d, checkpoint: cfg.CheckpointInterval, fleetState: cfg.Fleet,
		meter: &q.meter, roster: q.roster, verifier: q.verifier, peerSummary: &q.peerSummary, wantsTakeover: make(chan struct{}, 1),
		table: hashlease.New(s.JobTable.Boot()), workers: map[string]*workerInfo{}, leasingBlocked: !pair.MayLease(),
	}
	leases.fetcher = fetcher{call: pair.Fetch, now: d.now, mu: &leases.mu}
	leases.loader = loader{
		deps: d, cache: q.cache, refill: make(chan struct{}, 1), mu: &leases.mu, table: leases.table,
		window: newWindow(maxWindow, windowPage), reads: map[*pageRead]struct{}{},
		wakeWorkers: leases.wakeWorkers, isFetching: func() bool { return leases.fetcher.current != nil },
	}

	q.submitter = submitter{deps: d, cache: q.cache, meter: &q.meter, isLeasingAllowed: leases.isLeasingAllowed}
	if cfg.ComputeTiny {
		q.submitter.tiny = &tinyBudget{now: d.now}
	}
	q.reader = reader{deps: d, leases: leases}
	q.puller = puller{deps: d, pulls: pull.Node{
		Store: s.ResultQueue, Peer: pair, Now: d.now,
		StandIn: s.ResultQueue, IsBehind: func() bool { return pair.Behind() != nil },
	}}
	q.canceller = canceller{
		deps: d, cache: q.cache, beforeCancel: cfg.BeforeCancel,
		attemptsOf: leases.attemptsOf, predatesQuarantine: q.verifier.PredatesQuarantine,
	}
	q.retainer = retainer{deps: d, retention: cfg.Retention, minRetention: cfg.MinRetention, cache: q.cache}
	q.auditor = auditor{deps: d, verifier: q.verifier}
	q.rebalancer = rebalancer{deps: d, leases: leases, requests: leases.wantsTakeover}
	q.peerSummary = peerSummary{deps: d}

	h.queue, h.host = q, q
	return q, errors.Join(q.verifier.Restore(context.Background()), leases.FollowPauses(context.Background()))
}

// Queries returns the handlers of the peer's queries, by topic.
func (q *Queue) Queries() map[string]peersync.QueryHandler {
	return map[string]peersync.QueryHandler{
		completedTopic:     peersync.JSONHandler(q.canceller.serveCompleted),
		sweptTopic:         peersync.JSONHandler(q.auditor.serveSwept),
		peersync.PullTopic: peersync.JSONHandler(q.puller.servePull),
		summaryTopic:       peersync.JSONHandler(q.leaser.summarize),
		placeTopic:         peersync.JSONHandler(q.leaser.placeHere),
	}
}

// Shared returns the parts shared with program jobs.
func (q *Queue) Shared() (*commit.Committer, *commit.Workers) { return q.commit, q.roster }

func (q *Queue) Write(ctx context.Context, ids []jobs.ID, ack jobs.Ack, write func() ([]jobs.Outcome, error)) ([]jobs.Outcome, error) {
	return q.commit.Write(ctx, ids, ack, write)
}

// Instructions returns the instructions to send in the response to a worker. See server.Leaser.
func (q *Queue) Instructions(w jobs.Worker) jobs.Instructions { return q.roster.TakeInstructions(w) }

// Barred reports whether a remote worker is draining or quarantined.
func (q *Queue) Barred(name string) bool { return q.roster.IsBarred(name) }

func (q *Queue) IsQuarantined(name string) bool { return q.roster.IsQuarantined(name) }

// Nodes returns the known API addresses of both nodes, and whether the two are
// disconnected. See server.Leaser.
func (q *Queue) Nodes() (urls []string, apart bool) {
	for _, addr := range []string{q.advertise, q.pair.Peer().API} {
		if addr != "" && addr[0] != ':' {
			urls = append(urls, q.scheme+addr)
		}
	}
	return urls, q.pair.Paired() && !q.pair.Connected()
}

// Arrived is called after rows of the peer were committed. See sync.Host.
func (q *Queue) Arrived(changed []jobs.Changed) {
	if slices.ContainsFunc(changed, func(c jobs.Changed) bool { return c.Job.Purged }) {
		// Purging erases the data's hash, which is the key of the job's cached result. That entry can no longer be found,
		// so clear the whole cache.
		q.cache.clear()
	}
}
