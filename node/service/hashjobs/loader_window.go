package hashjobs

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

const (
	// maxWindow bounds the queued jobs in memory, about 300 bytes each; the others wait on disk and
	// follow in pages. More urgent jobs have more room, up to double for the most urgent.
	maxWindow  = 32768
	windowPage = 4096
	// noPriority is below every priority.
	noPriority = -1
)

// window bounds the part of the hash job queue that is in memory. The lease table holds the first jobs in lease order,
// and window tracks whether more wait on disk, and where. Further jobs are read page by page, starting after readTo.
// leaser.mu guards the window.
type window struct {
	size, page int // limits on the queued jobs in memory, and on the jobs per read

	readTo            store.Place // sort position at which the last page ended
	moreOnDisk        bool        // open jobs may be only on disk: those after readTo, and skipped ones (see skip)
	skippedAbove      int         // highest priority of the skipped jobs that sort before readTo; noPriority if none
	skipCount         uint64      // jobs left on disk so far
	skippedDuringRead int         // highest priority skipped while a page is read
	isCatchingUp      bool        // new jobs enter the table directly while older jobs are still read from disk
}

func newWindow(size, page int) window {
	return window{size: size, page: page, moreOnDisk: true, skippedAbove: noPriority, skippedDuringRead: noPriority}
}

// hasRoomFor reports whether a new job enters the table at once. The table must have free space, and no job of the same
// or a higher priority may be waiting on disk, since that job is older and must be leased first.
func (w *window) hasRoomFor(priority, waiting int) bool {
	if waiting >= w.size+w.size*priority/jobs.MaxPriority {
		return false
	}
	return !w.moreOnDisk || priority > max(w.readTo.Priority(), w.skippedAbove)
}

// skip records an open job left on disk. If the job sorts before readTo, the next read must start
// from the head of the queue.
func (w *window) skip(j *jobs.Job) {
	priority := int(j.Priority)
	w.moreOnDisk = true
	w.skipCount++
	w.skippedDuringRead = max(w.skippedDuringRead, priority)
	if !w.readTo.Precedes(j) {
		w.skippedAbove = max(w.skippedAbove, priority)
	}
}

// restart schedules a new read of all open jobs.
func (w *window) restart() {
	w.moreOnDisk, w.skippedAbove = true, jobs.MaxPriority
	w.skipCount++
}

// nextReadPosition returns where the next read starts: at readTo, or at the head of the queue if a skipped job
// sorts before readTo.
func (w *window) nextReadPosition() store.Place {
	if w.skippedAbove > noPriority {
		w.readTo, w.skippedAbove = store.Place{}, noPriority
	}
	return w.readTo
}

// advance records that a page was read up to end. A job that was skipped during the read is missing from the page.
// If its priority is higher than that of end, it sorts before the new readTo, so skippedAbove must cover it.
func (w *window) advance(end store.Place) {
	w.readTo = end
	if w.skippedDuringRead > end.Priority() {
		w.skippedAbove = max(w.skippedAbove, w.skippedDuringRead)
	}
}

// fillWindow reads pages of queued jobs until the window is full or none is left on disk. If jobs arrive faster than
// the reads reach the end, it sets isCatchingUp, so that new jobs enter at once while all earlier jobs are read. Only
// Queue.Run calls fillWindow.
func (l *loader) fillWindow(ctx context.Context) error {
	w := &l.window
	l.mu.Lock()
	defer l.mu.Unlock()
	defer func() { w.isCatchingUp = false }()

	for {
		if full := l.table.Waiting() >= w.size; full || !w.moreOnDisk && !w.isCatchingUp {
			// If the window filled up while isCatchingUp was set, the older jobs that were not read yet are still on disk.
			w.moreOnDisk = w.moreOnDisk || w.isCatchingUp
			return nil
		}

		w.moreOnDisk, w.skippedDuringRead = !w.isCatchingUp, noPriority
		place, missed := w.nextReadPosition(), w.skipCount
		l.mu.Unlock()
		r := l.beginRead()
		page, end, err := l.store.JobTable.Open(ctx, l.node, place, w.page)
		l.mu.Lock()
		l.wakeWorkers(l.finishRead(r, page))

		// The read failed, or too many jobs changed during it. Leave readTo as it is, so that the page is read again later.
		if err != nil || r.overflowed {
			w.moreOnDisk = true
			if err != nil {
				return fmt.Errorf("read waiting jobs: %w", err)
			}
			return nil
		}

		w.advance(end)
		// This was the last page, except for jobs that were skipped meanwhile.
		if len(page) < w.page {
			w.isCatchingUp = missed != w.skipCount || w.skippedAbove > noPriority
			w.moreOnDisk = false
		}
	}
}

// requestRefill signals Queue.Run to fill the window.
func (l *loader) requestRefill() {
	select {
	case l.refill <- struct{}{}:
	default:
		// A refill is already requested.
	}
}

// refillIfLow requests a refill if the window is less than half full. l.mu must be held.
func (l *loader) refillIfLow() {
	if l.window.moreOnDisk && l.table.Waiting() < l.window.size/2 {
		l.requestRefill()
	}
}

// lowPriorityPageSize is how many hash jobs of each lower priority are kept in the lease table while more urgent jobs fill it.
const lowPriorityPageSize = 16

// loadLowerPriorities reads the oldest few jobs of each lower priority into the table while urgent jobs keep it full.
// Otherwise these priorities would not get their share of the workers. A higher number is more urgent. Only Queue.Run calls
// loadLowerPriorities.
func (l *loader) loadLowerPriorities(ctx context.Context) error {
	l.mu.Lock()
	top, waiting := l.table.WaitingBy()
	if !l.window.moreOnDisk || top <= 0 {
		l.mu.Unlock()
		return nil
	}
	l.mu.Unlock()
	r := l.beginRead()

	var page []jobs.Job
	var err error
	for p := top - 1; p >= 0 && err == nil; p-- {
		if waiting[p] >= lowPriorityPageSize/2 {
			continue
		}
		var some []jobs.Job
		some, _, err = l.store.JobTable.Open(ctx, l.node, store.PlaceOf(p), lowPriorityPageSize)
		// A page may continue into lower priorities.
		for _, j := range some {
			waiting[j.Priority]++
		}
		page = append(page, some...)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	// No worker needs to be woken, because more urgent jobs are already waiting.
	l.finishRead(r, page)
	if err != nil {
		return fmt.Errorf("read jobs of lower priorities: %w", err)
	}
	return nil
}
