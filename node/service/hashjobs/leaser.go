package hashjobs

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/node/service/commit"
	"workmanager/node/service/verify"
)

const (
	// workerTimeout is how long a worker counts as connected after the last request.
	workerTimeout = 15 * time.Second
	// drainedTimeout replaces workerTimeout after an instruction to drain, upon which a worker exits.
	drainedTimeout = 2 * time.Second
	// leaseTTL is how long a remote worker's lease lasts without renewal, which is a few heartbeats. Leases of a
	// worker in this process do not expire.
	leaseTTL = 7 * time.Second
	// maxWorkers bounds the connected workers, about 300 bytes each.
	maxWorkers = 10_000
	// suspensionThreshold is the gap between two calls of leaser.step above which this process counts as having been
	// suspended, and so unable to receive renewals.
	suspensionThreshold = 2 * time.Second
)

// leaser leases hash jobs to workers, and applies their reports. A grant, report, expiry, rollback or move changes the
// lease table and the workers in one locked step, so they are all one part.
type leaser struct {
	*deps
	checkpoint  time.Duration // see Config.CheckpointInterval
	fleetState  func() []byte // see Config.Fleet
	meter       *meter
	roster      *commit.Workers
	verifier    *verify.Verifier
	peerSummary *peerSummary
	loader      loader  // shares mu and table
	fetcher     fetcher // shares mu

	wantsTakeover   chan struct{} // signals that a worker has found no job while the peer is dead; capacity 1
	savingRollbacks sync.Mutex    // allows one commit of rollbacks at a time
	losses          []loss        // expired leases, not committed yet; used only by Queue.Run

	mu             sync.Mutex // guards the fields below; never held while waiting for the store
	table          *hashlease.Table
	workers        map[string]*workerInfo // keyed by jobs.Worker.Key
	lastDetails    loadDetails
	rollbacks      []rollback    // rollbacks that are not committed yet
	paused         bool          // an operator has paused hash jobs
	leasingBlocked bool          // the state of replication forbids new leases; see sync.Engine.MayLease
	wake           chan struct{} // closed when a job becomes available; nil if no worker waits
	waiters        int           // long polls waiting on wake
	lastStep       time.Time
	hadOutage      bool      // workers could not renew their leases since the last step, so the next step extends them all
	stallCheckedAt time.Time // when leases were last checked for progress
}

// workerInfo is a worker's self-description and the time of the last request.
type workerInfo struct {
	worker   jobs.Worker
	at       time.Time
	leasedAt time.Time // time of the first lease at this node
}

// wakeWorkers wakes the waiting workers if n, the number of newly available jobs, is positive. l.mu must be held.
func (l *leaser) wakeWorkers(n int) {
	if n > 0 && l.wake != nil {
		close(l.wake)
		l.wake = nil
	}
}

func (l *leaser) wakeAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakeWorkers(1)
}

// recordWorker records a request of w. l.mu must be held.
func (l *leaser) recordWorker(now time.Time, w jobs.Worker) {
	if s := l.workers[w.Key()]; s != nil {
		s.worker, s.at = w, now
		return
	}
	l.table.WorkerJoined(w.Key())
	l.workers[w.Key()] = &workerInfo{worker: w, at: now}
}

// cores counts the cores of this node's workers. l.mu must be held.
func (l *leaser) cores() (n int) {
	for _, s := range l.workers {
		n += max(s.worker.Cores, 1)
	}
	return n
}

func (l *leaser) checkWorkerLimit(w jobs.Worker) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.workers[w.Key()]; !known && len(l.workers) >= maxWorkers {
		return jobs.Errorf(jobs.CodeBusy, "%d workers are connected, which is the limit", maxWorkers).Retry(time.Second)
	}
	return nil
}

// FollowPauses stops or resumes the leasing of hash jobs to match the stored state of "queue pause".
func (l *leaser) FollowPauses(ctx context.Context) error {
	pauses, err := l.store.Registry.Pauses(ctx)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.paused
	if l.paused = pauses.Of(jobs.ChainKind) != nil; was && !l.paused {
		l.wakeWorkers(1)
	}
	return nil
}

// isLeasingAllowed reports whether a built-in worker would be allowed to lease.
func (l *leaser) isLeasingAllowed(ctx context.Context) bool {
	if l.verifier.QuarantineReason(jobs.Worker{Name: l.node}) != "" || l.FollowPauses(ctx) != nil {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.paused && !l.leasingBlocked
}

// updateLeasingBlocked updates leasingBlocked, and wakes the waiting workers if it has changed. l.mu must be held.
func (l *leaser) updateLeasingBlocked() {
	if isBlocked := !l.pair.MayLease(); isBlocked != l.leasingBlocked {
		l.leasingBlocked = isBlocked
		l.wakeWorkers(1)
	}
}
