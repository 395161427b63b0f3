package store

import (
	"context"
	"sync"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// sizeTracker tracks the open jobs of both homes by their remaining iterations, and
// the total iterations ever enqueued, for callers that need the amount of work. It starts
// with the first call of Size.
type sizeTracker struct {
	on      atomic.Bool  // changes are tracked; set with core.mu held
	changes []sizeChange // changes made by the open transaction; used by the writer only

	scanMu sync.Mutex // serializes the scans of Size

	mu      sync.Mutex  // guards the rest; never held over I/O
	open    *jobs.Sizes // nil until the first scan has finished
	next    *jobs.Sizes // changes since a scan began, nil if none is running
	arrived jobs.Work   // the iterations of all jobs enqueued since tracking began
}

// sizeChange is the effect of one change of a row on the sizes.
type sizeChange struct {
	from, to uint64 // iterations left; 0 if the row was not, or is not, open
	isNew    bool   // the row is new
}

// count records the effect of a change in the open transaction on the sizes.
func (z *sizeTracker) count(old, updated *jobs.Job) {
	if !z.on.Load() {
		return
	}
	m := sizeChange{from: old.Remaining(), to: updated.Remaining(), isNew: old.Home == ""}
	if old.Home == "" {
		m.from = 0
	}
	if updated.Home == "" {
		m.to = 0
	}
	if m.from != m.to {
		z.changes = append(z.changes, m)
	}
}

// commit applies the changes of a transaction.
func (z *sizeTracker) commit() {
	if len(z.changes) == 0 {
		return
	}

	z.mu.Lock()
	defer z.mu.Unlock()
	for _, m := range z.changes {
		for _, s := range []*jobs.Sizes{z.open, z.next} {
			if s == nil {
				continue
			}
			if m.from > 0 {
				s.Sub(m.from)
			}
			if m.to > 0 {
				s.Add(m.to)
			}
		}
		if m.isNew {
			z.arrived = z.arrived.Add(m.to)
		}
	}

	z.changes = z.changes[:0]
}

func (z *sizeTracker) rollback() { z.changes = z.changes[:0] }

// sizesSQL selects the size of each open hash job, that is, its remaining iterations.
const sizesSQL = "SELECT iterations - max(ck_done, 1) FROM jobs WHERE " + inOpenIndex + " AND kind IS NULL"

// Size reads the remaining iterations of every open job, of both homes; each later commit updates the
// totals, so that Sizes has a constant cost. Size blocks only the caller.
func (s *JobTable) Size(ctx context.Context) error {
	z := &s.sizeTracker
	z.scanMu.Lock()
	defer z.scanMu.Unlock()
	fail := func(err error) error {
		z.mu.Lock()
		z.next = nil
		z.mu.Unlock()
		return s.readError("read the sizes of open jobs", err)
	}

	conn, err := s.read.Conn(ctx) // get the connection first, because snapshot blocks commits
	if err != nil {
		return fail(err)
	}
	defer conn.Close() //nolint:errcheck // back to the pool

	tx, err := s.snapshot(ctx, conn, z.trackLaterCommits)
	if err != nil {
		return fail(err)
	}
	defer tx.Rollback() //nolint:errcheck // read-only

	var read jobs.Sizes
	err = sqlrows.Each(ctx, tx.QueryContext, sizesSQL, func(r scanner) error {
		left, err := sqlrows.Column[uint64](r)
		if left > 0 {
			read.Add(left)
		}
		return err
	})
	if err != nil {
		return fail(err)
	}

	z.mu.Lock()
	defer z.mu.Unlock()
	z.next.Plus(&read)
	z.open, z.next = z.next, nil
	return nil
}

// trackLaterCommits starts to collect in z.next the changes committed after the snapshot that Size reads.
func (z *sizeTracker) trackLaterCommits() {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.next = &jobs.Sizes{}
	z.on.Store(true)
}

// Sizes returns the open jobs of both nodes by their remaining iterations, counting only durable progress.
// arrived is the iterations of all jobs enqueued since the first call of Size; only its growth is
// meaningful. known is false until Size has completed.
func (s *JobTable) Sizes() (open *jobs.Sizes, arrived jobs.Work, known bool) {
	z := &s.sizeTracker
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.open == nil {
		return nil, jobs.Work{}, false
	}
	clone := *z.open
	return &clone, z.arrived, true
}
