package hashlease

import (
	"time"

	"workmanager/jobs"
)

// A worker skips the jobs that recently failed or stalled at that worker (see shouldAvoid).
// If it skips the next maxAvoided jobs, Grant searches the table for a later job,
// in heap order. Each Grant examines maxSearch jobs. After an unsuccessful search the worker's next
// Grant continues, so eventually every job is examined.

// maxSearch bounds how many jobs a Grant examines, while the table's owner holds a lock.
const maxSearch = 256

// searchCursor is where a search resumes: at the index "at" in the heap of the given priority. The jobs before that
// index, and all higher priorities, have been examined.
type searchCursor struct{ priority, at int }

// search is the part of a search that one Grant does.
type search struct {
	t      *Table
	worker string
	searchCursor
	left int // how many more jobs this Grant may examine
}

func (t *Table) search(worker string) *search {
	at, isInProgress := t.searchCursors[worker]
	if !isInProgress {
		at.priority = jobs.MaxPriority
	}
	return &search{t, worker, at, maxSearch}
}

// next returns a job that the worker does not skip, nil if it found
// none so far.
func (s *search) next(now time.Time) *entry {
	for ; s.priority >= 0; s.priority, s.at = s.priority-1, 0 {
		for heapItems := s.t.waiting.queues[s.priority].byDeadline; s.at < len(heapItems); s.at++ {
			if s.left == 0 {
				return nil
			}
			s.left--
			if e := heapItems[s.at].e; !s.t.shouldAvoid(now, e, s.worker) {
				return e
			}
		}
	}
	return nil
}

// saveSearch saves where the worker's next Grant continues, if this one found nothing
// and has not examined every job; s is nil if there is no need to continue.
func (t *Table) saveSearch(worker string, s *search) {
	if s == nil || s.priority < 0 {
		delete(t.searchCursors, worker)
	} else {
		t.searchCursors[worker] = s.searchCursor
	}
}

// Searches reports whether the worker's last Grant returned nothing and has not
// examined all waiting jobs, so that another Grant may still find a job.
func (t *Table) Searches(worker string) bool {
	_, isInProgress := t.searchCursors[worker]
	return isInProgress
}
