package queue

import (
	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// This file keeps the lease table consistent with the jobs' rows in the database. The store reports every commit in
// order, before the write returns. A job that does not enter the table at its commit enters later, in a page read from
// disk. window.moreOnDisk or window.isCatchingUp is set while open jobs may be only on disk.

// host lists the methods that the replication engine calls. The engine finds the last three interfaces by type assertion.
type host interface {
	peersync.Host
	peersync.HashQueue
	peersync.Leaser
	peersync.Quarantiner
}

// Listener passes the store's commits and the engine's calls to a queue that is created after both. It
// ignores the commits before New. The engine must not serve or run before New.
type Listener struct {
	host // nil until New is called

	// Committed, if not nil, is called for every commit, after the queue.
	Committed func(changed []jobs.Changed)

	queue *Queue // nil until New is called
}

// Listen returns a listener, and installs it in the options with which the store will be opened. OnStamp runs just
// before a commit, and OnDisagree when the two nodes' rows of a hash job have conflicting results or checkpoints
// (see jobs.Disagree).
func Listen(o *store.Options) *Listener {
	l := &Listener{}
	o.OnStamp, o.OnCommit, o.OnDisagree = l.beforeCommit, l.committed, l.reportMismatch
	return l
}

func (l *Listener) beforeCommit(changed []jobs.Changed) {
	if l.queue != nil {
		l.queue.pair.Stamped(changed)
	}
}

func (l *Listener) committed(changed []jobs.Changed) {
	if l.queue == nil {
		return
	}
	l.queue.committed(changed)
	l.queue.pair.Committed(changed)
	l.queue.watch.committed(changed)
	if l.Committed != nil {
		l.Committed(changed)
	}
}

func (l *Listener) reportMismatch(here, received, merged jobs.Job) {
	if l.queue != nil {
		l.queue.verifier.Disagreed(here, received, merged)
	}
}

// committed applies a commit to the table and to the cache of results.
func (q *Queue) committed(changed []jobs.Changed) {
	q.mu.Lock()
	defer q.mu.Unlock()
	added := 0
	for i := range changed {
		j := &changed[i].Job
		waits, leftOnDisk := q.applyCommit(j)
		if waits {
			added++
		}
		for r := range q.reads {
			r.recordCommit(j, leftOnDisk)
		}
	}
	q.wakeWorkers(added)
	if open, here := q.store.JobTable.CountsOf(q.node).Open, int64(q.table.Waiting()+q.table.Leased()); !q.window.moreOnDisk && !q.window.isCatchingUp && open > here {
		// The table should hold all open jobs, but the store counts more. No cause for this is known; reloading is a safeguard.
		q.log.Warn("open jobs are missing from the lease table; reloading all", "open", open, "known", here)
		q.window.restart()
		q.requestRefill()
	}
}

// applyCommit updates the table to a job's new row. It reports whether the job now waits for a worker, and whether it
// was left on disk because the table has no room for it (see window.hasRoomFor). q.mu must be held.
func (q *Queue) applyCommit(j *jobs.Job) (waits, leftOnDisk bool) {
	switch {
	case j.Kind != "":
		// Package tasks leases program jobs, but a hash job may have had the same ID.
		q.table.Remove(j.ID)
	case j.Ended():
		q.cache.put(*j)
		q.table.Remove(j.ID)
	case j.Home != q.node:
		// The job belongs to the peer. A lease that is more than half done continues here.
		if worker, done, iterations := q.table.Holder(j.ID); worker == "" || done < iterations/2 || !q.table.SameWork(*j) {
			q.table.Remove(j.ID)
		} else {
			q.table.Detach(j.ID) // the job is removed when its lease ends
		}
	case q.table.SameWork(*j):
		// The job is already in the table, with the same data and iterations.
		return q.table.Add(*j) || q.table.ApplyCheckpoint(*j), false
	default:
		// The job is new, or its Idempotency-Key was reused with other data.
		q.table.Remove(j.ID)
		// A job that was fetched for a worker precedes those on disk.
		isFetched := j.OwnEpoch > 0 && q.fetcher.current != nil
		if !isFetched && !q.window.hasRoomFor(int(j.Priority), q.table.Waiting()) && !q.table.OnCriticalPath(*j) {
			q.window.skip(j)
			return false, true
		}
		return q.table.Add(*j), false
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
func (q *Queue) beginRead() *pageRead {
	r := &pageRead{changed: map[jobs.ID]*jobs.Job{}}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reads[r] = struct{}{}
	return r
}

func (q *Queue) cancelRead(r *pageRead) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.reads, r)
}

// finishRead ends a read, adds the jobs' current state to the table, and returns how many now wait for a worker. q.mu
// must be held.
func (q *Queue) finishRead(r *pageRead, page []jobs.Job) (added int) {
	delete(q.reads, r)
	for i := range page {
		if j, ok := r.newest(page[i]); ok && q.table.Add(j) {
			added++
		}
	}
	return added
}
