package hashlease

import (
	"math/bits"
	"time"
)

// stallTimeout is how long a worker may hold a job without progress: a running
// job advances within milliseconds, and a job that a worker leased in advance is started within
// seconds.
const stallTimeout = time.Minute

// Stalls counts the jobs of one worker whose leases ended for lack of progress.
type Stalls struct {
	Jobs int
	News int // stalls worth logging: a job's first, second, fourth, eighth and so on
}

// Stall ends the leases that workers renew without progress, because the reports are false, the
// computation has stopped, or other jobs occupy the lanes. No work is lost, so the workers do not
// count as lost. The jobs are queued again, for other workers if possible. Stall returns the stalls
// per worker.
func (t *Table) Stall(now time.Time) map[string]Stalls {
	var stalled []*entry
	for _, held := range t.holders {
		for _, e := range held {
			if e.ttl > 0 && now.Sub(e.advancedAt) >= stallTimeout {
				stalled = append(stalled, e)
			}
		}
	}
	if len(stalled) == 0 {
		return nil
	}
	by := map[string]Stalls{}
	for _, e := range stalled {
		p := e.ensureHistory()
		p.stalledBy, p.triedAt = e.holder, now
		p.stalls++
		s := by[e.holder]
		s.Jobs++
		if bits.OnesCount32(p.stalls) == 1 {
			s.News++
		}
		by[e.holder] = s
		t.releaseAndRequeue(e)
	}
	return by
}
