package hashjobs

import (
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

// loader keeps the lease table consistent with the jobs' rows in the database. The store reports every commit in
// order, before the write returns. A job that does not enter the table at its commit enters later, in a page read from
// disk. window.moreOnDisk or window.isCatchingUp is set while open jobs may be only on disk.
type loader struct {
	*deps
	cache  *cache
	refill chan struct{} // signals that the window needs a page; capacity 1

	mu          *sync.Mutex      // leaser.mu; guards the fields below, and is held during calls of wakeWorkers and isFetching
	table       *hashlease.Table // leaser.table
	window      window
	reads       map[*pageRead]struct{} // reads in progress, whose jobs will enter the table
	wakeWorkers func(n int)            // n more jobs wait for a worker
	isFetching  func() bool            // jobs are being fetched from the peer
}

// committed applies a commit to the table and to the cache of results.
func (l *loader) committed(changed []jobs.Changed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	added := 0
	for i := range changed {
		j := &changed[i].Job
		waits, leftOnDisk := l.applyCommit(j)
		if waits {
			added++
		}
		for r := range l.reads {
			r.recordCommit(j, leftOnDisk)
		}
	}
	l.wakeWorkers(added)

	if open, here := l.store.JobTable.CountsOf(l.node).Open, int64(l.table.Waiting()+l.table.Leased()); !l.window.moreOnDisk && !l.window.isCatchingUp && open > here {
		// The table should hold all open jobs, but the store counts more. No cause for this is known; reloading is a safeguard.
		l.log.Warn("open jobs are missing from the lease table; reloading all", "open", open, "known", here)
		l.window.restart()
		l.requestRefill()
	}
}

// applyCommit updates the table to a job's new row. It reports whether the job now waits for a worker, and whether it
// was left on disk because the table has no room for it (see window.hasRoomFor). l.mu must be held.
func (l *loader) applyCommit(j *jobs.Job) (waits, leftOnDisk bool) {
	switch {
	case j.Kind != "":
		// Package programjobs leases program jobs, but a hash job may have had the same ID.
		l.table.Remove(j.ID)
	case j.Ended():
		l.cache.put(*j)
		l.table.Remove(j.ID)
	case j.Home != l.node:
		// The job belongs to the peer. A lease that is more than half done continues here.
		if worker, done, iterations := l.table.Holder(j.ID); worker == "" || done < iterations/2 || !l.table.SameWork(*j) {
			l.table.Remove(j.ID)
		} else {
			l.table.Detach(j.ID) // the job is removed when its lease ends
		}
	case l.table.SameWork(*j):
		// The job is already in the table, with the same data and iterations.
		return l.table.Add(*j) || l.table.ApplyCheckpoint(*j), false
	default:
		// The job is new, or its Idempotency-Key was reused with other data.
		l.table.Remove(j.ID)

		// A job that was fetched for a worker precedes those on disk.
		isFetched := j.OwnEpoch > 0 && l.isFetching()
		if !isFetched && !l.window.hasRoomFor(int(j.Priority), l.table.Waiting()) && !l.table.OnCriticalPath(*j) {
			l.window.skip(j)
			return false, true
		}
		return l.table.Add(*j), false
	}
	return false, false
}

// pageRead is a read of open jobs that will enter the table. A job that is committed during the read may be outdated
// in the page. Its newer row is then in the lease table or, if the job was left on disk, in pageRead.changed.
type pageRead struct {
	changed    map[jobs.ID]*jobs.Job // jobs committed during the read; nil if the job is in the table or has ended
	overflowed bool                  // more than maxChanged jobs changed, so the page must be read again
}

// maxChanged bounds the jobs recorded for one read, some 300 bytes each.
const maxChanged = 65536

func (r *pageRead) recordCommit(j *jobs.Job, leftOnDisk bool) {
	var row *jobs.Job
	if leftOnDisk {
		c := *j
		row = &c
	}
	if _, isKnown := r.changed[j.ID]; !isKnown && len(r.changed) >= maxChanged {
		r.overflowed = true
		return
	}
	r.changed[j.ID] = row
}

// newest returns the current row of a job from the page, or false if the job must not enter the table.
func (r *pageRead) newest(j jobs.Job) (jobs.Job, bool) {
	row, changed := r.changed[j.ID]
	if row != nil {
		return *row, true
	}
	return j, !changed && !r.overflowed
}

// beginRead begins a read of open jobs; finishRead or cancelRead ends the read.
func (l *loader) beginRead() *pageRead {
	r := &pageRead{changed: map[jobs.ID]*jobs.Job{}}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads[r] = struct{}{}
	return r
}

func (l *loader) cancelRead(r *pageRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.reads, r)
}

// finishRead ends a read, adds the jobs' current state to the table, and returns how many now wait for a worker. l.mu
// must be held.
func (l *loader) finishRead(r *pageRead, page []jobs.Job) (added int) {
	delete(l.reads, r)
	for i := range page {
		if j, ok := r.newest(page[i]); ok && l.table.Add(j) {
			added++
		}
	}
	return added
}
