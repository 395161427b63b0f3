package status

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/keys"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

// oldestCacheTTL is how long the oldest queued job is cached, since finding it takes a query.
const oldestCacheTTL = time.Second

// shownDecisions is the number of recent scheduler decisions in a status.
const shownDecisions = 5

type Config struct {
	Node, Version string
	Release       string
	Cluster       string
	ReceiptKey    ed25519.PublicKey
	StartedAt     time.Time
	Retention     time.Duration
	MaxOpenJobs   int64
	MaxClientJobs int64
	MaxStoreBytes int64
	IsPrivate     bool // see api.Status.Private
	Now           func() time.Time
	Log           *slog.Logger
	Queue         *hashjobs.Queue
	Store         store.Parts
	Pair          *peersync.Engine
	// MaxContentBytes is the value of --max-content-bytes.
	MaxContentBytes int64
	// PeerRoom returns the bytes that the peer has left for blobs, if they are known. It may be nil.
	PeerRoom func() (left int64, ok bool)
	// Expiry returns the expiry dates of the node's certificates. It is nil without TLS.
	Expiry func() keys.Expiry
	// Fleet returns the fleet status with the given number of recent decisions.
	Fleet func(decisions int) api.FleetStatus
	// Unfit returns why the fleet cannot run a job with the given needs, or "". handler is the program that
	// serves the job's kind, or nil for a sandboxed program.
	Unfit func(handler *registry.Program, n jobs.Needs) string
	// Stall returns why the fleet launches nothing for due jobs. It may be nil.
	Stall func() ec2.Stall
	// Kinds returns the counts of program jobs per kind, the name by which workers ask for jobs.
	Kinds func(context.Context) ([]jobs.KindCount, error)
	// Offers returns the resources of each worker that requests jobs of j's kind and owner. Here and below, the parameter
	// registered says whether j's kind is a registered program.
	Offers func(j jobs.Job, run string, registered bool) []jobs.Needs
	// OtherOwners returns the clients whose workers request j's kind but may not lease j. It may be nil.
	OtherOwners func(j jobs.Job, run string, registered bool) []string
	// Exclusions explains why some of the workers that request jobs like j will not get j. It may be nil.
	Exclusions func(ctx context.Context, j jobs.Job, t *jobs.Task, registered bool) []string
	// Reservation returns an idle worker that leaves the retry of j to others, or "", and for how long. It may be nil.
	Reservation func(ctx context.Context, j jobs.Job, t *jobs.Task, registered bool) (worker string, left time.Duration)
	// SetAside maps the workers that keep failing while others succeed to their last errors. It may be nil.
	SetAside func(context.Context) map[string]string
	// FleetUnconfined is why the workers of this node's process fleet have no sandbox, or "".
	FleetUnconfined string
	// ProgramWorkers returns the names of the workers that request program jobs.
	ProgramWorkers func() map[string]bool
	// FailingSchedules returns the schedules for which cron.Status.IsFailing holds. It may be nil.
	FailingSchedules func() []cron.Schedule
}

// Reader builds the snapshot that the API, the dashboard, the CLI and the metrics show, from the store, the queue
// of hash jobs, the link to the peer, and the fleet.
type Reader struct {
	cfg     Config
	queue   *hashjobs.Queue
	store   store.Parts
	pair    *peersync.Engine
	history *history

	unservedSince atomic.Pointer[time.Time] // see api.KindTotals
	noWorkerSince atomic.Pointer[time.Time] // see api.Status.NoHashWorkerSince
	warnedAt      time.Time                 // when Run last logged a lack of space

	pinnedMu sync.Mutex // guards pinned and pinnedAt, also during their query, so that only one runs
	pinned   store.Pinned
	pinnedAt time.Time

	mu            sync.Mutex // guards the rest
	oldest        *time.Time // the cached result of oldestQueued
	oldestAt      time.Time  // when oldest was read
	oldestTask    oldestTask
	failures      api.Failures
	failuresCount int64     // failed jobs at failuresAt
	failuresPurge int64     // the store's LastPurge at failuresAt
	failuresAt    time.Time // zero until the failures are first read
	programRate   rateMeter // completion rate of program jobs
	sizes         sizes
	sizedAt       time.Time // when sizes[0] was read
}

func New(cfg Config) *Reader {
	return &Reader{cfg: cfg, queue: cfg.Queue, store: cfg.Store, pair: cfg.Pair, history: newHistory()}
}

// WriteError returns why the store cannot commit now, or nil.
func (r *Reader) WriteError() error { return r.store.JobTable.WriteError() }

// Readiness returns the part of the snapshot that a readiness probe needs: State, Writable and Peer.
// It reads no jobs, so Peer.UnderReplicated is a looser bound than in Status. It fails while the store cannot commit,
// or the node leaves its work to the peer because that is too old, or because this node cannot write blob files.
func (r *Reader) Readiness() (api.Status, error) {
	if err := r.WriteError(); err != nil {
		return api.Status{}, err
	}
	if err := r.pair.PeerTooOld(); err != nil {
		return api.Status{}, err
	}
	if r.pair.BlobFailure() != nil { // the error has a path, and the route needs no token
		return api.Status{}, jobs.Errorf(jobs.CodeUnavailable, "this node cannot write blob files; 'workmanager status' has the details")
	}

	st := api.Status{Now: r.cfg.Now().UTC(), Peer: r.peer()}
	r.addReadiness(&st, nil, r.store.JobTable.Disk())
	return st, nil
}

// addReadiness adds the node's state, whether it accepts jobs, and whether it is in sync with st.Peer.
func (r *Reader) addReadiness(st *api.Status, commitErr error, disk store.Disk) {
	st.State = r.pair.State().String()
	st.Peer.NotInStep = strings.Join(Apart(st, InFlight), "; ")
	st.Peer.InStep = st.Peer.Session != api.SessionNone && st.Peer.NotInStep == ""
	st.WriteProblemCode, st.WriteProblem = r.writeProblem(commitErr, disk)
	st.Writable = st.WriteProblemCode == ""
}

// writeProblem returns why the node refuses jobs, or two empty strings. commitErr is the result of WriteError.
func (r *Reader) writeProblem(commitErr error, disk store.Disk) (code, text string) {
	if reason := r.pair.ExclusionReason(); reason != "" {
		return writeDuplicateName, reason
	}
	if err := r.pair.PeerTooOld(); err != nil {
		return writePeerTooOld, err.Error()
	}

	switch err := cmp.Or(commitErr, disk.Full, r.store.Blobs.Files().WriteError()); {
	case err == nil:
		return "", ""
	case jobs.CodeOf(err) != jobs.CodeDiskFull:
		return writeStorageFails, err.Error()
	case disk.IsAtLimit:
		return writeDatabaseFull, err.Error()
	default:
		return writeDiskFull, err.Error()
	}
}

// Status returns the snapshot. The cost does not depend on the number of jobs.
func (r *Reader) Status(ctx context.Context) (api.Status, error) {
	now := r.cfg.Now()
	c, disk := r.store.JobTable.Counts(), r.store.JobTable.Disk()
	q := r.queue.Stats(now)
	peer := r.peer()
	var peerLoad peersync.Load
	if peer.Heard {
		peerLoad = r.pair.Peer().Load
	}
	peer.Counters.TakenOver = q.TakenOver
	if err := r.countUnreplicated(ctx, &peer); err != nil {
		return api.Status{}, err
	}
	oldest, err := r.oldestQueued(ctx, now, c, peer)
	if err != nil {
		return api.Status{}, err
	}

	failed := c.Failed
	for _, k := range r.store.JobTable.Kinds() {
		failed += k.Failed
	}
	failures, err := r.recentFailures(ctx, now, failed)
	if err != nil {
		return api.Status{}, err
	}

	// Both nodes have all rows and each reports its own lease count, so a pair in sync shows
	// the same figures at either node.
	localOpen := max(c.Open-r.store.JobTable.CountsOf(peer.Node).Open, 0)
	localLeased := min(int64(q.Leased), localOpen)
	st := api.Status{
		Jobs: localOpen - localLeased + peer.Waiting,
		Node: r.cfg.Node, Private: r.cfg.IsPrivate, Version: r.cfg.Version, Release: r.cfg.Release,
		Boot: r.store.JobTable.Boot().String(), StartedAt: r.cfg.StartedAt.UTC(), Now: now.UTC(),
		ReceiptKey: hex.EncodeToString(r.cfg.ReceiptKey), KeyScope: api.KeyScope{Cluster: r.cfg.Cluster},
		Leased: localLeased + peer.Leased, Completed: c.Completed, Failed: c.Failed, Cancelled: c.Cancelled, Pulled: c.Pulled,
		OpenJobs: r.store.JobTable.OpenJobs(), MaxOpenJobs: r.cfg.MaxOpenJobs,
		RemainingIterations: max(c.Remaining.Float()-q.Unsaved.Add(peerLoad.Unsaved).Float(), 0), OldestQueuedAt: oldest,
		RateIterations: q.PerSecond.Iterations, RateCompleted: q.PerSecond.Completed, RateEnqueued: q.PerSecond.Enqueued,
		Retention: r.cfg.Retention.String(), RetentionSecs: r.cfg.Retention.Seconds(),
		StoreBytes: disk.StoreBytes, WALBytes: disk.WALBytes, DiskFreeBytes: disk.FreeBytes,
		SlowDisk:     r.store.JobTable.IsDiskSlow(),
		LastBackupAt: api.Instant(r.store.JobTable.LastBackup()),
		Alarms:       q.Alarms + r.store.Replica.Disagreements(),
		WorkerList:   q.Workers,
		Audit:        q.Audit,
		Fleet:        r.cfg.Fleet(shownDecisions),
		Clients:      r.clients(),
		Cache:        q.Cache,
		Failures:     failures,
		Peer:         peer,
		SinceStart:   r.sinceStart(&q),
	}
	if r.cfg.Expiry != nil {
		e := r.cfg.Expiry()
		st.Certificate = &api.CertificateStatus{
			ExpiresAt: e.Node, DaysLeft: keys.DaysLeft(e.Node, now), CAExpiresAt: e.CA, CADaysLeft: keys.DaysLeft(e.CA, now),
			APIExpiresAt: e.API,
		}
	}
	r.addReadiness(&st, r.WriteError(), disk)

	st.Queued, st.Workers, st.LaneRate = st.Jobs, peer.Workers, laneRate(q.Workers)
	for _, w := range q.Workers {
		if w.Node != "" && w.Node == peer.Node {
			continue
		}
		if !slices.Contains(peerLoad.WorkerHashes, hashjobs.WorkerHash(w.Name, w.Instance)) { // a worker may call both nodes
			st.Workers += w.Cores
		}
	}
	st.NoHashWorkerSince = trackSince(&r.noWorkerSince, lacksHashWorker(&st), st.Now)
	if cause := r.cfg.FleetUnconfined; cause != "" {
		st.Unconfined = []api.Unconfined{{Cause: cause, Fleet: true}}
	}
	st.FailingSchedules = r.failingSchedules()
	if err := r.addFailingKinds(ctx, &st); err != nil {
		return api.Status{}, err
	}

	var kinds []jobs.KindCount
	if r.cfg.Kinds != nil {
		if kinds, err = r.cfg.Kinds(ctx); err != nil {
			return api.Status{}, err
		}
	}

	o := r.forecastInput(now, &q, &st)
	o.hasPrograms = len(r.store.JobTable.Kinds()) > 0
	o.hasProgramWorkers = r.cfg.ProgramWorkers != nil && len(r.cfg.ProgramWorkers()) > 0
	st.Forecast = forecast(&st, o)
	clientView := st
	clientView.Fleet = redactFleet(st.Fleet)
	st.Plain = forecast(&clientView, o) // the clients' forecast omits the scheduler's decisions
	// This must follow the calls of forecast, which expect OldestQueuedAt to cover only hash jobs.
	if err := r.addKinds(ctx, &st, kinds); err != nil {
		return api.Status{}, err
	}
	if err := r.addHungJobs(ctx, &st); err != nil {
		return api.Status{}, err
	}

	if st.ProgramConflicts, err = r.store.Registry.ProgramConflicts(ctx); err != nil {
		return api.Status{}, err
	}
	st.Alarms += int64(len(st.ProgramConflicts))
	if err := r.addPauses(ctx, &st); err != nil {
		return st, err
	}
	forecastWaitForPeer(&st)
	st.AllKinds = r.kindTotals(&st)
	r.addSetAside(ctx, &st.AllKinds)
	if r.cfg.Stall != nil {
		st.Stranded = findStranded(&st, r.cfg.Stall())
	}
	err = r.addSpace(ctx, &st)
	return st, err
}

// trackSince records when a condition began to hold, and returns that time. It returns nil if it does not hold now.
func trackSince(since *atomic.Pointer[time.Time], holds bool, now time.Time) *time.Time {
	if !holds {
		since.Store(nil)
		return nil
	}
	since.CompareAndSwap(nil, &now)
	return cmp.Or(since.Load(), &now) // a concurrent call may have cleared it
}

// laneRate returns the average speed of one hash job on the workers, in iterations per second. Each core of a worker
// computes WorkerStatus.Lanes jobs at once.
func laneRate(workers []api.WorkerStatus) float64 {
	lanes, sum := 0, 0.0
	for _, w := range workers {
		if w.Rate > 0 {
			lanes, sum = lanes+max(w.Cores, 1)*max(w.Lanes, 1), sum+w.Rate
		}
	}
	return sum / float64(max(lanes, 1))
}

// sinceStart returns this node's counters since startup. Package server adds the rejected requests.
func (r *Reader) sinceStart(q *hashjobs.Stats) api.SinceStart {
	c := r.store.JobTable.Commits()
	since := api.SinceStart{
		Enqueued: q.Enqueued, Completed: q.Completed, Iterations: float64(q.Iterations),
		LeasesLost: q.LeasesLost, LeasesStalled: q.LeasesStalled, ProgramLeasesLost: r.store.TaskTable.LostAttempts(),
		Commits: api.CommitStatus{Count: c.Count, Rows: c.Rows, Seconds: c.Sum.Seconds(), Buckets: make([]api.CommitBucket, len(c.Bounds))},
	}
	for i, d := range c.Bounds {
		since.Commits.Buckets[i] = api.CommitBucket{Seconds: d.Seconds(), Count: c.AtMost[i]}
	}
	return since
}

// clients returns the open job counts of clients. Package server adds the caller's own count.
func (r *Reader) clients() api.ClientsStatus {
	c := api.ClientsStatus{MaxOpenJobs: r.cfg.MaxClientJobs}
	c.WithOpenJobs, c.MostOpenJobs, c.RefusedJobs = r.store.JobTable.Shares()
	return c
}

func (r *Reader) peer() api.PeerStatus {
	if !r.pair.Paired() {
		return api.PeerStatus{Session: api.SessionNone}
	}

	p := r.pair.Peer()
	n := p.Counters
	st := api.PeerStatus{
		Node: p.Node, Session: p.Session.String(), Since: api.Instant(p.Since), Reason: p.Reason, Refused: p.Refused,
		API: p.API, Gossip: p.Gossip, Alive: p.Alive, Gone: p.Gone, HeardAt: api.Instant(p.HeardAt), Heard: p.LoadFresh,
		// UnderReplicated bounds the jobs that the peer may lack. Parked jobs wait for their inputs or
		// outputs to arrive. Jobs that ended before Floor are dropped.
		UnderReplicated: min(max(p.UnderReplicated, 0), r.jobCount()), LagSeconds: p.Lag.Seconds(),
		Behind: max(p.Behind, 0), BehindSeconds: p.BehindFor.Seconds(),
		Refilling: p.Refilling, Complete: p.Complete, PeerComplete: p.PeerComplete, SkewSeconds: p.Skew.Seconds(),
		Arriving: p.Parked, ArrivingSeconds: p.ParkedFor.Seconds(), ArrivingError: p.ParkedWhy,
		PeerArriving: p.Load.Parked, PeerArrivingSeconds: p.Load.ParkedFor.Seconds(),
		Floor: api.Instant(p.Floor),
		Compare: api.CompareStatus{
			At: api.Instant(p.Compare.At), TookSeconds: p.Compare.Took.Seconds(), Rows: p.Compare.Rows, Running: p.Compare.Running, Error: p.Compare.Err,
			Ranges: n.Compared, Differed: n.Differed, Repaired: n.Repaired, Alarms: n.Alarms,
		},
		Counters: api.PeerCounters{
			RowsIn: n.RowsIn, RowsOut: n.RowsOut, CopiesIn: n.CopiesIn, CopiesOut: n.CopiesOut, CopiesDropped: n.CopiesDropped,
			AckTimeouts: n.AckTimeouts, Refusals: n.Refusals, BadFrames: n.BadFrames, Strangers: n.Strangers,
			Resets: n.Resets, FloorRounds: n.FloorRounds, Stolen: n.Stolen,
			Conflicts: r.store.Replica.Conflicts(),
		},
	}

	if err := r.pair.Behind(); err != nil {
		st.Stale = err.Error()
		st.Awaited = st.Session == "down" && st.Refused == "" && r.pair.IsAwaitingPeer() && r.pair.PeerTooOld() == nil
	}

	open := r.store.JobTable.CountsOf(p.Node).Open
	if p.LoadFresh {
		if p.Refilling || !p.Complete { // the peer has jobs that are not replicated here yet
			open = p.Load.Waiting + p.Load.Leased
		}
		st.Leased, st.Workers = min(p.Load.Leased, open), int(p.Load.Workers)
		st.SlowDisk = p.Load.IsDiskSlow
	}
	st.Waiting = open - st.Leased
	return st
}

// maxUnreplicated is the number of unreplicated jobs that a status counts one by one.
const maxUnreplicated = 20_000

// countUnreplicated makes p.UnderReplicated exact. On entry it counts the changes that the peer has not read, including
// every renewal of a lease. It is lowered to the number of jobs that the peer lacks in their current state.
// With maxUnreplicated or more such jobs, it remains an upper bound.
func (r *Reader) countUnreplicated(ctx context.Context, p *api.PeerStatus) error {
	if p.UnderReplicated == 0 {
		return nil
	}
	n, err := r.store.Replica.CountUnread(ctx, r.pair.PeerCursor(), maxUnreplicated)
	if err == nil && n < maxUnreplicated {
		p.UnderReplicated = min(p.UnderReplicated, n)
	}
	return err
}

func (r *Reader) jobCount() int64 {
	n := r.store.JobTable.Counts().Total()
	for _, k := range r.store.JobTable.Kinds() {
		n += k.Queued + k.Completed + k.Failed + k.Cancelled
	}
	return n
}

func (r *Reader) forecastInput(now time.Time, q *hashjobs.Stats, st *api.Status) forecastInput {
	o := forecastInput{local: q.Flow, longestRemaining: float64(q.LongestLeft), jobRate: q.JobRate}
	if p := r.pair.Peer(); st.Peer.Heard { // the peer's Load is recent; Done and Arriving are jobs per 1,000 s
		o.peer = hashjobs.Flow{
			Iterations: float64(p.Load.Rate), Completed: float64(p.Load.Done) / 1000,
			Arriving: float64(p.Load.Arriving) / 1000, Incoming: float64(p.Load.Incoming),
		}
		if p.Load.LongestLeft > q.LongestLeft {
			o.longestRemaining, o.jobRate = float64(p.Load.LongestLeft), float64(p.Load.JobRate)
		}
		o.jobRate = cmp.Or(o.jobRate, q.JobRate, float64(p.Load.JobRate)) // the longest job's node may be running none
	}
	if st.Peer.Since != nil {
		o.unreachableFor = now.Sub(*st.Peer.Since)
	}
	return o
}

// Run records the history until ctx is done.
func (r *Reader) Run(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			if now := r.cfg.Now(); r.history.isDue(now) {
				r.sample(ctx, now)
			}
		}
	}
}

func (r *Reader) sample(ctx context.Context, now time.Time) {
	st, err := r.Status(ctx)
	if err != nil { // the store logs its own errors
		return
	}
	r.watchSpace(&st)
	r.mu.Lock()
	rate := r.programRate.add(now, st.AllKinds.Jobs.Completed, st.Peer.Refilling)
	r.mu.Unlock()
	all, workers := st.AllJobs(), st.AllWorkers()
	r.history.add(point{
		at: now.Unix(), queued: all.Queued, leased: all.Leased, workers: int32(min(workers, 1<<30)),
		completedRate: float32(st.Forecast.RateCompleted + rate), iterations: st.Forecast.RateIterations,
	})
}

// History returns the recorded states of the queue. See server.Insight.
func (r *Reader) History(day bool) api.History { return r.history.snapshot(day) }

const (
	// Grouping maxFailures jobs takes a few milliseconds, so the result is cached: for
	// failuresInterval if the failure count has changed, for failuresMaxAge otherwise.
	maxFailures      = 1000
	failuresInterval = 2 * time.Second
	failuresMaxAge   = time.Minute
	failureGroups    = 20 // the most groups of failures that a status lists
)

// recentFailures returns the newest failures, grouped by error.
func (r *Reader) recentFailures(ctx context.Context, now time.Time, count int64) (api.Failures, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if count == 0 {
		r.failures, r.failuresAt = api.Failures{Groups: []api.FailureGroup{}}, time.Time{}
		return r.failures, nil
	}

	age, lastPurge := now.Sub(r.failuresAt), r.store.JobTable.LastPurge()
	isUnchanged := age < failuresMaxAge && count == r.failuresCount
	isFresh := age < failuresInterval || isUnchanged
	if !r.failuresAt.IsZero() && age >= 0 && isFresh && lastPurge == r.failuresPurge {
		return r.failures, nil
	}

	groups, looked, err := r.store.JobTable.Failures(ctx, maxFailures)
	if err != nil {
		return api.Failures{}, err
	}

	f := api.Failures{Groups: []api.FailureGroup{}, Looked: looked}
	for _, g := range jobs.SelectCauses(groups, failureGroups, func(g store.FailureGroup) time.Time { return g.FirstAt }) {
		f.Groups = append(f.Groups, api.FailureGroup{Error: g.Error, Jobs: g.Jobs, LastAt: g.LastAt, Example: g.Example.String()})
	}

	r.failures, r.failuresCount, r.failuresAt = f, count, now
	r.failuresPurge = lastPurge
	return f, nil
}

// oldestQueued returns the submission time of the oldest queued hash job, or nil. The peer's
// rows show which of its jobs wait only while it has no leases, because leases of hash jobs are not replicated.
func (r *Reader) oldestQueued(ctx context.Context, now time.Time, c jobs.Counts, peer api.PeerStatus) (*time.Time, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.Open == 0 {
		r.oldest, r.oldestAt = nil, time.Time{}
		return nil, nil
	}
	if age := now.Sub(r.oldestAt); age >= 0 && age < oldestCacheTTL {
		return r.oldest, nil
	}

	at, err := r.queue.OldestWaiting(ctx)
	if err != nil {
		return nil, err
	}

	if peer.Waiting > 0 {
		peerOldest := r.queue.OldestWaitingAtPeer()
		if peer.Leased == 0 {
			if peerOldest, err = r.store.JobTable.Oldest(ctx, peer.Node); err != nil {
				return nil, err
			}
		}
		if at.IsZero() || !peerOldest.IsZero() && peerOldest.Before(at) {
			at = peerOldest
		}
	}

	r.oldest, r.oldestAt = nil, now
	if !at.IsZero() {
		r.oldest = &at
	}
	return r.oldest, nil
}
