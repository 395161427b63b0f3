package store

import (
	"errors"
	"sync"
	"time"

	"workmanager/jobs"
)

const (
	// stallThreshold is the longest that a healthy writer takes to commit a batch.
	stallThreshold = time.Second
	// stuckThreshold is how long the writer may be on one batch, its checkpoint included, before new writes are refused.
	stuckThreshold = 8 * time.Second
	// UnboundedOutage is the duration of an outage whose start is unknown. It gives each lease its full duration again.
	UnboundedOutage = 100 * 365 * 24 * time.Hour
)

// outages measures the time in which the store could not commit renewals, which must not count
// against a lease. It is safe for concurrent use.
type outages struct {
	mu        sync.Mutex    // guards the rest
	busySince time.Time     // when the writer was locked; zero if it is idle
	lost      time.Duration // total outage since the last TakeOutage
}

// lockWriter locks mu for work that may wait for the disk, such as a batch or a checkpoint, and times that work.
func (s *core) lockWriter() {
	s.mu.Lock()
	s.outages.begin()
}

func (s *core) unlockWriter() {
	s.outages.end()
	s.mu.Unlock()
}

func (o *outages) begin() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.busySince = time.Now()
}

// end counts only the time beyond stallThreshold, so leases still expire if every commit is slow.
func (o *outages) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lost = min(o.lost+o.stalledFor(), UnboundedOutage)
	o.busySince = time.Time{}
}

// stalledFor returns how long the writer has been overdue. o.mu is held.
func (o *outages) stalledFor() time.Duration {
	if o.busySince.IsZero() {
		return 0
	}
	return max(time.Since(o.busySince)-stallThreshold, 0)
}

// BusyFor returns how long the writer has been on its current batch, checkpoint or compaction, or 0 if it is idle.
func (s *core) BusyFor() time.Duration {
	s.outages.mu.Lock()
	defer s.outages.mu.Unlock()
	if s.outages.busySince.IsZero() {
		return 0
	}
	return time.Since(s.outages.busySince)
}

// observe takes the error of a write that renews or expires leases. A full disk, a moved database or an SQLite error
// counts as an unbounded outage. errStuck does not, since end measures that outage. The errors of other writes are
// not observed: a large write may fail for ever while renewals succeed.
func (o *outages) observe(err error) {
	if jobs.CodeOf(err) != jobs.CodeDiskFull && !errors.Is(err, errMoved) && sqliteCode(err) == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lost = UnboundedOutage
}

// pending returns the outage that TakeOutage has yet to report.
func (o *outages) pending() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lost
}

// TakeOutage returns for how long the store could not commit renewals since the last call. The caller
// passes the result to ResumeLeases. Until TakeOutage is called, ExpireLeases postpones each expiry by the outage.
func (s *Leases) TakeOutage() time.Duration {
	s.outages.mu.Lock()
	defer s.outages.mu.Unlock()
	lost := s.outages.lost
	s.outages.lost = 0
	return lost
}

// IsStalled reports whether the writer is overdue, so that all writes wait.
func (s *core) IsStalled() bool { return s.BusyFor() > stallThreshold }
