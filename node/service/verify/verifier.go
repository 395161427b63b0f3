package verify

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

const (
	// The first initialChecks reports of a worker are always checked, if they cover at most
	// initialCheckIterations (about ten seconds of work).
	initialChecks          = 10
	initialCheckIterations = 1 << 25
	// maxSampleBudget caps the unused sampling budget, in iterations. It is a few minutes of work for one core.
	maxSampleBudget = 1 << 30

	maxSamples, maxSuspects, maxDisputes = 256, 4096, 1024 // queue lengths
	maxAlarms                            = 16              // number of alarms listed in the status
	retryAfter                           = time.Second
)

// reason is why a job is recomputed.
type reason uint8

const (
	sampled   reason = iota // a randomly selected report
	suspected               // a worker that contributed to the result was wrong about another job
	disputed                // the job has conflicting values
)

// Verifier recomputes the values that workers report for hash jobs, and quarantines faulty workers. Verifier is
// safe for concurrent use. Lock order: the queue's mutex, then mu.
type Verifier struct {
	node     string // also the name of the built-in worker
	jobTable *store.JobTable
	replica  *store.Replica
	host     Host
	peer     Peer
	now      func() time.Time
	log      *slog.Logger

	rate     float64
	seed     maphash.Seed
	wake     chan struct{} // capacity 1; signals a new check
	selfTest func() bool   // reports whether this machine's SHA-512 routines are correct

	exec      *hashchain.Executor[*check] // used by Check only
	toConfirm []*check                    // checks waiting for the reference computation; used by Check only

	rechecks      int  // running checks that are not samples; used by Check only
	isSamplesTurn bool // see pop; used by Check only

	saveMu sync.Mutex // serializes the commits of quarantines and of sweeps

	mu           sync.Mutex // guards the rest
	rand         *rand.Rand
	disputes     []*check                 // oldest first
	suspects     []*check                 // newest last, and taken first
	samples      []*check                 // oldest first
	byJob        map[jobs.ID]*check       // queued or running disputes and suspects
	sampleBudget float64                  // iterations that may still be recomputed; a report of n iterations adds rate*n
	workers      map[string]*workerRecord // by jobs.Worker.Key
	history      history
	alarms       []alarm // the latest maxAlarms alarms, oldest first
	moreInStore  bool    // the store has jobs to recompute that are not in memory
	durable

	// These count the finished checks, the wrong values found, the jobs whose value was decided by recomputation,
	// and the checks dropped for lack of capacity.
	checked, wrong, settled, skipped atomic.Int64
	running, alarmCount              atomic.Int64 // checks in progress; calls of Alarm
}

type alarm struct {
	job  jobs.ID
	at   time.Time
	text string
}

// claim records that a worker computed a chain from iteration start to iteration at. The two values
// are kept as keyed fingerprints to save memory. start is 1 if the worker began at v1, the chain's
// first hash, and 0 if the start is unknown.
type claim struct {
	worker                   string
	start, at                uint64
	startFingerprint, result uint64           // fingerprints of the values at "start" and at "at"
	displayFingerprint       quarantine.Print // fingerprint of the result that is shown to operators
	uncertain                bool             // the result is wrong, but the start value may have been wrong too
}

// Host is the queue, which leases the jobs.
type Host interface {
	// Rollbacks returns a job's rollback count and whether the job is leased here.
	Rollbacks(jobs.ID) (uint32, bool)
	// Rollback rolls a job back to v1.
	Rollback(context.Context, jobs.ID)
	// Revoke ends the leases of the matching workers, rolls back their progress and returns the number
	// of requeued jobs. locked is called under the queue's mutex, before any of the jobs can be leased
	// again.
	Revoke(match func(worker string) bool, locked func()) int
	// Sweep commits the rollbacks of Revoke, and restarts the matching stored chains whose author is unknown.
	Sweep(ctx context.Context, match func(jobs.Job) bool) error
}

// Peer is the other node. It is implemented by *peersync.Engine.
type Peer interface {
	Paired() bool
	Peer() peersync.Peer
	// ShareQuarantines reports whether both nodes have the same quarantines.
	ShareQuarantines(context.Context) (bool, error)
}

type Config struct {
	Node string
	Rate float64 // fraction of the workers' iterations to recompute
	Now  func() time.Time
	Log  *slog.Logger
}

// New returns a verifier for the workers of host. Nothing runs before Run.
func New(cfg Config, jobTable *store.JobTable, replica *store.Replica, host Host, peer Peer) *Verifier {
	boot := replica.Boot()
	seed := binary.BigEndian.Uint64(boot[8:])
	v := &Verifier{
		node: cfg.Node, jobTable: jobTable, replica: replica, host: host, peer: peer, now: cfg.Now, log: cfg.Log,
		rate: cfg.Rate, seed: maphash.MakeSeed(), wake: make(chan struct{}, 1), selfTest: areKernelsCorrect,
		exec: hashchain.NewExecutor[*check](0), rand: rand.New(rand.NewPCG(seed, 0)),
		byJob: map[jobs.ID]*check{}, workers: map[string]*workerRecord{}, sampleBudget: maxSampleBudget / 64,
	}
	v.history.seed = v.seed
	v.durable.init()
	return v
}

func (v *Verifier) fingerprint(value jobs.Value) uint64 { return maphash.Bytes(v.seed, value[:]) }

func (v *Verifier) claimOf(c hashlease.Claim) claim {
	if c.Adopted { // the worker began the job elsewhere, perhaps not at Start
		c.Start = jobs.Progress{} // unknown
	}
	return claim{worker: c.Worker, start: c.Start.Done, at: c.At.Done, startFingerprint: v.fingerprint(c.Start.Value), result: v.fingerprint(c.At.Value), displayFingerprint: quarantine.PrintOf(c.At.Value)}
}

// Sample randomly selects a report for checking. The check covers the segment since the previous report,
// which ended at the progress "from", and the rungs (kept checkpoints) in that segment. The argument keep is the job's
// total number of rungs. The worker's lease must be valid.
func (v *Verifier) Sample(worker string, r *jobs.Report, from jobs.Progress, keep uint16) {
	to := r.Progress
	if r.Kind == jobs.ReportValue {
		to.Done = r.Iterations
	}
	if v.rate <= 0 || to.Done <= from.Done || to.Done > r.Iterations || from.Done < 1 {
		return
	}

	n := to.Done - from.Done
	v.mu.Lock()
	defer v.mu.Unlock()
	v.sampleBudget = min(v.sampleBudget+v.rate*float64(n), maxSampleBudget)
	rec := v.worker(worker)

	switch {
	case rec.checks < initialChecks && n <= initialCheckIterations:
		rec.checks++
	case v.rand.Float64() >= v.rate:
		return
	case float64(n) > v.sampleBudget:
		v.skipped.Add(1)
		return
	default:
		v.sampleBudget -= float64(n)
	}
	if len(v.samples) >= maxSamples {
		v.skipped.Add(1)
		return
	}

	c := &check{reason: sampled, id: r.ID, v1: r.V1, iterations: r.Iterations, from: from, claims: []claim{v.claimOf(hashlease.Claim{Worker: worker, Start: from, At: to})}}
	for i := range min(r.Rungs.Len(), int(keep)-r.RungsFrom) {
		at := jobs.Progress{Done: jobs.RungAt(r.Iterations, int(keep), r.RungsFrom+i), Value: r.Rungs.At(i)}
		c.claims = append(c.claims, v.claimOf(hashlease.Claim{Worker: worker, Start: from, At: at}))
	}

	v.samples = append(v.samples, c)
	v.signal()
}

func (v *Verifier) signal() {
	select {
	case v.wake <- struct{}{}:
	default: // already signalled
	}
}

// Alarm counts an error and lists the error in the status. The caller must log the error.
func (v *Verifier) Alarm(id jobs.ID, text string) {
	v.alarmCount.Add(1)
	v.addAlarm(id, text)
}

func (v *Verifier) Alarms() int64 { return v.alarmCount.Load() }

// addAlarm lists an error in the status without counting it.
func (v *Verifier) addAlarm(id jobs.ID, text string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.alarms) == maxAlarms {
		v.alarms = slices.Delete(v.alarms, 0, 1)
	}
	v.alarms = append(v.alarms, alarm{id, v.now(), text})
}

// Dispute queues a job with conflicting values for recomputation from v1, and records the claims.
func (v *Verifier) Dispute(id jobs.ID, claims ...claim) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if c := v.byJob[id]; c != nil && (c.reason == disputed || len(c.stops) > 0) { // stops are set once a check has begun
		c.claims = append(c.claims, claims[:min(len(claims), max(maxClaims-len(c.claims), 0))]...)
		return
	}
	v.mark(store.Doubt{ID: id, Disputed: true})
	if len(v.disputes) >= maxDisputes {
		v.moreInStore = true // loaded later, when the queue has room
		return
	}
	c := &check{reason: disputed, id: id, claims: claims}
	v.disputes, v.byJob[id] = append(v.disputes, c), c
	v.signal()
}

// maxClaims bounds the claims recorded for one dispute.
const maxClaims = 64

// Disagreed is called by the store's writer when a replicated row's value differs from the
// local value. It does not block.
func (v *Verifier) Disagreed(local, remote, merged jobs.Job) {
	id := merged.ID
	if !merged.Ended() { // the merge rolls the row back, and the commit updates the lease table
		v.addAlarm(id, "two values at one checkpoint: the job is rolled back to v1")
		return
	}

	v.addAlarm(id, "the two nodes had different values")
	// There is nothing to recompute if one of the two values is already verified and no local worker can be at fault.
	if local.Verified != remote.Verified && local.Rungs == remote.Rungs && !v.wasReportedHere(id) {
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.byJob[id] == nil {
			v.unmark(id)
		}
		return
	}

	v.Dispute(id)
}
