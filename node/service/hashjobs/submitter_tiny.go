package hashjobs

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
)

const (
	// maxTinyIterations is the size of the largest tiny job, which takes tens of milliseconds.
	maxTinyIterations = 100_000
	// Tiny jobs get one part in tinyShare of a core's time, and may save up tinyBurst of it.
	tinyShare = 20
	tinyBurst = time.Second
)

// withTinyResult returns j as completed, unless the budget is used up. The cache may make computing unnecessary.
func (s *submitter) withTinyResult(j jobs.Job) jobs.Job {
	prepared := s.withCachedProgress(j)
	if !prepared.Ended() {
		s.tiny.spend(func() {
			prepared = j
			prepared.Rank, prepared.Result = jobs.Completed, hashchain.Value(j.V1[:], j.Iterations-1)
			prepared.Attempts = 1 // a cached result has none
		})
	}
	return prepared
}

// mayCompute reports whether j is tiny, and a built-in worker would be allowed to lease it.
func (s *submitter) mayCompute(ctx context.Context, j jobs.Job) bool {
	isTiny := j.Iterations > 1 && j.Iterations <= maxTinyIterations && j.Keep == 0
	return s.tiny != nil && isTiny && s.isLeasingAllowed(ctx)
}

// tinyBudget limits the time spent on tiny jobs. It is safe for concurrent use.
type tinyBudget struct {
	now func() time.Time

	mu     sync.Mutex // held while computing, so that concurrent requests cannot overdraw the budget
	fullAt time.Time  // when the whole burst is available again
}

// spend calls compute and charges its duration, unless the budget is used up.
func (b *tinyBudget) spend(compute func()) {
	b.mu.Lock()
	defer b.mu.Unlock()

	start := b.now()
	if b.fullAt.Before(start) {
		b.fullAt = start
	}
	if b.fullAt.Sub(start) >= tinyShare*tinyBurst {
		return
	}

	compute()
	b.fullAt = b.fullAt.Add(tinyShare * b.now().Sub(start))
}
