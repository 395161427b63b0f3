package programjobs

import (
	"context"
	"maps"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
)

// This file isolates suspects, the jobs that may be crashing their workers. A worker gets one suspect at a time, so
// that the next crash does not take the other suspects with it. Many workers may share a name, and a suspect may
// run for hours, so no job waits longer than the jobs.Task.Isolation of the suspect that blocks it.

const (
	// grantDelay is how long a suspect that was chosen for a worker may take to appear as leased in this
	// node's store. The peer may be the one that leases it.
	grantDelay = time.Second
	// maxSuspectWaits bounds suspectTable.waits. Once it is full, further jobs do not wait.
	maxSuspectWaits = 20_000
	// suspectWaitTTL is how long a wait is remembered while no worker asks for the job.
	suspectWaitTTL = time.Hour
)

// heldSuspect is a suspect that a worker holds, or is about to.
type heldSuspect struct {
	since     time.Time
	isolation time.Duration
}

// suspectsByWorker has the suspects of each worker name.
type suspectsByWorker map[string]map[jobs.ID]heldSuspect

func (m suspectsByWorker) add(worker string, id jobs.ID, s heldSuspect) {
	if m[worker] == nil {
		m[worker] = map[jobs.ID]heldSuspect{}
	}
	m[worker][id] = s
}

// suspectWait is when a suspect was first and last kept from a worker.
type suspectWait struct{ first, last time.Time }

// suspectTable decides when a worker may get a suspect. Its times come from TaskTable.LeaseTime. It is safe for
// concurrent use.
type suspectTable struct {
	mu     sync.Mutex       // guards the rest
	leased suspectsByWorker // as read from the store at readAt
	readAt time.Time
	chosen suspectsByWorker // chosen at this node within the last grantDelay
	waits  map[replica.Claim]suspectWait
}

// mustWait reports whether j is a suspect, and the worker has another.
func (c *chooser) mustWait(ctx context.Context, worker string, j *store.ReadyJob) bool {
	if j.Task.Isolation() == 0 {
		return false
	}
	db, table := c.workers.taskTable, &c.workers.suspects
	now := db.LeaseTime()
	isBlocked, age := table.check(worker, j, now)
	if c.hasReadSuspects {
		return isBlocked
	}
	if isBlocked && age < stepInterval { // so a waiting suspect does not cost each round a query
		return true
	}
	leased := suspectsByWorker{}
	err := db.EachLeasedSuspect(ctx, func(id jobs.ID, task *jobs.Task) {
		leased.add(task.Worker, id, heldSuspect{task.Since, task.Isolation()})
	})
	if err != nil { // the store logs it, and the next round tries again
		return true
	}
	c.hasReadSuspects = true
	table.setLeased(leased, now)
	isBlocked, _ = table.check(worker, j, now)
	return isBlocked
}

// admit records that a job is chosen for a worker. It reports false if j is a suspect, and a concurrent
// round has chosen another since mustWait.
func (c *chooser) admit(worker string, j *store.ReadyJob) bool {
	isolation := j.Task.Isolation()
	if isolation == 0 {
		return true
	}
	now, s := c.workers.taskTable.LeaseTime(), &c.workers.suspects
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isBlocked(worker, j, now) {
		return false
	}
	s.chosen.add(worker, j.ID, heldSuspect{now, isolation})
	return true
}

// check returns the result of isBlocked, and the age of s.leased.
func (s *suspectTable) check(worker string, j *store.ReadyJob, now time.Time) (isBlocked bool, age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isBlocked(worker, j, now), now.Sub(s.readAt).Abs()
}

// isBlocked reports whether the worker has a suspect that j must still wait for, and records the wait.
// s.mu is held.
func (s *suspectTable) isBlocked(worker string, j *store.ReadyJob, now time.Time) bool {
	wait, isWaiting := s.waits[claimOf(j)]
	if !isWaiting {
		if len(s.waits) >= maxSuspectWaits {
			return false
		}
		wait.first = now
	}
	waited := now.Sub(wait.first).Abs()
	for _, held := range [...]map[jobs.ID]heldSuspect{s.leased[worker], s.chosen[worker]} {
		for id, other := range held {
			if id != j.ID && max(waited, now.Sub(other.since).Abs()) < other.isolation {
				s.waits[claimOf(j)] = suspectWait{wait.first, now}
				return true
			}
		}
	}
	return false
}

func (s *suspectTable) setLeased(leased suspectsByWorker, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leased, s.readAt = leased, now
}

// prune forgets the old choices and waits.
func (s *suspectTable) prune(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.waits, func(_ replica.Claim, w suspectWait) bool { return now.Sub(w.last).Abs() > suspectWaitTTL })
	for worker, held := range s.chosen {
		maps.DeleteFunc(held, func(_ jobs.ID, h heldSuspect) bool { return now.Sub(h.since).Abs() >= grantDelay })
		if len(held) == 0 {
			delete(s.chosen, worker)
		}
	}
}

// release lets the worker that has reported on a suspect get the next one at once.
func (s *suspectTable) release(id jobs.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, table := range [...]suspectsByWorker{s.leased, s.chosen} {
		for _, held := range table {
			delete(held, id)
		}
	}
}
