package hashlease

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// Claim is a segment of a chain that a worker reported to have computed, from
// the position Start to the position At.
type Claim struct {
	Worker    string // "" if the checkpoint was read from the job's row, rather than reported to this node
	Start, At jobs.Progress
	Adopted   bool // the lease came from Table.Adopt, so the worker may not have begun at Start
}

// leaseHistory is the history of a job's earlier leases, nil if there is nothing to
// remember: most jobs have one lease and no history.
type leaseHistory struct {
	trail          []Claim   // the claims that led to the job's start position, oldest first; at most maxTrail
	droppedWorkers []string  // workers whose older claims were dropped
	originUnknown  bool      // some progress has an unknown author, so any quarantine restarts the chain
	failedBy       []string  // workers that reported a failure of the job, one element per report
	stalledBy      string    // the last holder that made no progress
	stalls         uint32    // how many leases ended without progress
	triedAt        time.Time // when a holder last stalled or failed
	lostBy         []string  // names of the workers that vanished holding the job since the last progress
	soloLosses     int       // how often one of those workers vanished again while holding only this job
	blamed         bool      // the latest crash of a holder counts toward failing the job
	rolledBack     bool      // a checkpoint was untrusted, so the job resumes from an earlier position
	// peerCheckpoint is the row's checkpoint, if further than the holder's last report. The checkpoint
	// was reported to the other node, perhaps by the holder. Since another worker may have reported it,
	// it is not evidence against the holder.
	peerCheckpoint jobs.Progress
}

// avoidPeriod is how long a job that failed or stalled at a worker is left to other workers. The limit
// exists because the other workers may be busy for days.
const avoidPeriod = time.Minute

// maxTrail bounds the claims kept per job, 160 bytes each.
const maxTrail = 8

// ensureHistory returns the history of a job, creating it if there is none.
func (e *entry) ensureHistory() *leaseHistory {
	if e.leaseHistory == nil {
		e.leaseHistory = &leaseHistory{}
	}
	return e.leaseHistory
}

// recordClaim records the progress that the holder has made on the job.
func (e *entry) recordClaim() {
	if e.progress.Done <= e.start.Done {
		return
	}
	e.ensureHistory().add(Claim{Worker: e.holder, Start: e.start, At: e.progress, Adopted: e.adopted})
}

// add appends a claim to the trail, and drops the oldest one if the trail is full.
func (p *leaseHistory) add(c Claim) {
	if len(p.trail) == maxTrail {
		if w := p.trail[0].Worker; !slices.Contains(p.droppedWorkers, w) {
			p.droppedWorkers = append(p.droppedWorkers, w)
		}
		p.trail = slices.Delete(p.trail, 0, 1)
	}
	p.trail = append(p.trail, c)
}

// peerDone returns the iterations of peerCheckpoint if it is ahead of the holder's last report, and otherwise 0.
func (e *entry) peerDone() uint64 {
	if e.leaseHistory == nil || e.leaseHistory.peerCheckpoint.Done <= e.progress.Done {
		return 0
	}
	return e.leaseHistory.peerCheckpoint.Done
}

// usePeerCheckpoint makes a job resume from peerCheckpoint, if that is ahead of the last report. It is called
// after the lease has ended.
func (e *entry) usePeerCheckpoint() {
	if e.peerDone() > 0 {
		e.leaseHistory.add(Claim{Start: e.start, At: e.leaseHistory.peerCheckpoint})
		e.start = e.leaseHistory.peerCheckpoint
	}
	if e.leaseHistory != nil {
		e.leaseHistory.peerCheckpoint = jobs.Progress{}
	}
}

// Failed records that the holder cannot compute the job. If the job has now failed fewer than maxFailures
// times, it is queued again, for another worker if there is one, and Failed returns true. Otherwise the
// lease remains, and the job should fail.
func (t *Table) Failed(now time.Time, ref jobs.LeaseRef, maxFailures int) bool {
	e := t.held(ref)
	if e == nil || e.leaseHistory != nil && len(e.leaseHistory.failedBy)+1 >= maxFailures || maxFailures <= 1 {
		return false
	}
	p := e.ensureHistory()
	p.failedBy, p.triedAt = append(p.failedBy, e.holder), now
	t.releaseAndRequeue(e)
	return true
}

// shouldAvoid reports whether the worker should leave the job to others: the job failed or stalled there
// recently, and there is a live worker at which it has neither failed nor stalled.
func (t *Table) shouldAvoid(now time.Time, e *entry, worker string) bool {
	if e.leaseHistory == nil || now.Sub(e.leaseHistory.triedAt) >= avoidPeriod || !e.leaseHistory.triedBy(worker) {
		return false
	}
	for name := range t.live {
		if !e.leaseHistory.triedBy(name) {
			return true
		}
	}
	return false
}

// triedBy reports whether the job failed or stalled at a worker.
func (p *leaseHistory) triedBy(worker string) bool {
	return p.stalledBy == worker || slices.Contains(p.failedBy, worker)
}

// Work returns what a job's present or next lease computes, and from where, or zero for an unknown
// job.
func (t *Table) Work(id jobs.ID) jobs.Lease {
	e := t.entries[id]
	if e == nil {
		return jobs.Lease{}
	}
	return jobs.Lease{ID: id, V1: e.v1, Iterations: e.iterations, Start: e.start, Keep: e.keep}
}

// WorkerJoined adds a live worker. A job that failed at a worker
// is left to other workers only while one of them is live.
func (t *Table) WorkerJoined(worker string) { t.live[worker] = struct{}{} }

// WorkerLeft undoes WorkerJoined.
func (t *Table) WorkerLeft(worker string) {
	delete(t.live, worker)
	delete(t.searchCursors, worker)
}

// Reached returns the progress last reported by the holder of a valid lease.
// Its Done is 0 if the lease was adopted and has had no progress since.
func (t *Table) Reached(ref jobs.LeaseRef) (jobs.Progress, bool) {
	e := t.held(ref)
	switch {
	case e == nil:
		return jobs.Progress{}, false
	case e.adopted && e.progress.Done == e.start.Done:
		return jobs.Progress{}, true
	}
	return e.progress, true
}

// Trail returns the chain segments that were reported before a worker's lease, and the lease's
// start position, whose Done is 0 if the position is unknown or no longer recorded.
func (t *Table) Trail(ref jobs.LeaseRef, worker string) ([]Claim, jobs.Progress) {
	e := t.entries[ref.ID]
	if e == nil {
		return nil, jobs.Progress{}
	}
	var trail []Claim
	if e.leaseHistory != nil {
		trail = slices.Clone(e.leaseHistory.trail)
	}
	if t.held(ref) != nil {
		return trail, knownStart(e.start, e.adopted)
	}
	for i, t := range slices.Backward(trail) {
		if t.Worker == worker {
			return trail[:i], knownStart(t.Start, t.Adopted)
		}
	}
	if len(trail) == 0 && e.start.Done == 1 {
		return nil, e.start
	}
	return trail, jobs.Progress{}
}

// knownStart returns the position at which a lease began, or zero for an adopted lease, whose start is unknown.
func knownStart(start jobs.Progress, adopted bool) jobs.Progress {
	if adopted {
		return jobs.Progress{}
	}
	return start
}

// RolledBack reports whether a job was rolled back below its checkpoint: then a
// value is accepted only under a lease granted since.
func (t *Table) RolledBack(id jobs.ID) bool {
	e := t.entries[id]
	return e != nil && e.isRolledBack()
}

func (e *entry) isRolledBack() bool { return e.leaseHistory != nil && e.leaseHistory.rolledBack }

// Restarts returns how often a job of the table was rolled back, false if it is
// not in the table.
func (t *Table) Restarts(id jobs.ID) (uint32, bool) {
	if e := t.entries[id]; e != nil {
		return e.restarts, true
	}
	return 0, false
}

// Retries returns how often a job of the table was retried, as far as the table
// knows.
func (t *Table) Retries(id jobs.ID) uint32 {
	if e := t.entries[id]; e != nil {
		return e.retries
	}
	return 0
}

// hasSeen reports whether the table has already accounted for the checkpoint of the job's row.
func (e *entry) hasSeen(p jobs.Progress) bool {
	if p.Done <= e.savedDone || p == e.progress {
		return true
	}
	return e.leaseHistory != nil && slices.ContainsFunc(e.leaseHistory.trail, func(c Claim) bool { return c.At == p })
}

// KnowsAuthors reports whether the table knows every worker that contributed to the checkpoint of a row.
func (t *Table) KnowsAuthors(j jobs.Job) bool {
	e := t.entries[j.ID]
	if e == nil || !e.hasSeen(j.Checkpoint) {
		return false
	}
	return e.leaseHistory == nil || !e.leaseHistory.originUnknown
}

// HasUnknownAuthor reports whether the trail fails to name the worker of some segment before Start. o may be nil.
func (o *Origin) HasUnknownAuthor() bool {
	if o == nil {
		return false
	}
	done := uint64(1)
	for _, c := range o.Trail {
		if c.Worker == "" || c.Adopted || c.Start.Done != done {
			return true
		}
		done = c.At.Done
	}
	return o.Start.Done != done
}

// Rollback describes a rolled-back job, for updating the row: the new position, and the number of
// earlier rollbacks.
type Rollback struct {
	ID         jobs.ID
	V1         jobs.Value
	Iterations uint64
	From       uint64 // the iterations done before the rollback
	To         jobs.Progress
	Seen       uint32
}

// RollbackToStart rolls a job with an untrusted checkpoint back to v1. The lease ends, and no worker
// is counted as lost. The caller must update the row. The result is false for an unknown job.
func (t *Table) RollbackToStart(id jobs.ID) (Rollback, bool) {
	e := t.entries[id]
	if e == nil {
		return Rollback{}, false
	}
	return t.recordRollback(e, 0, jobs.Progress{Done: 1, Value: e.v1}), true
}

// Revoke is RevokeAll for one worker.
func (t *Table) Revoke(worker string) (waiting int, rollbacks []Rollback) {
	return t.RevokeAll(func(w string) bool { return w == worker })
}

// RevokeAll ends every lease of the matching workers and undoes their progress on every job: back to
// the start of their first claim, or to v1 if older claims were dropped or an author is unknown. The results
// are how many jobs are queued again, and the rollbacks to apply to the rows. RevokeAll scans the whole table.
func (t *Table) RevokeAll(matches func(worker string) bool) (waiting int, rollbacks []Rollback) {
	for _, e := range t.entries {
		at := -1
		if e.leaseHistory != nil {
			at = slices.IndexFunc(e.leaseHistory.trail, func(c Claim) bool { return matches(c.Worker) })
		}
		holds := e.holder != "" && matches(e.holder)
		switch {
		case e.leaseHistory != nil && (e.leaseHistory.originUnknown || slices.ContainsFunc(e.leaseHistory.droppedWorkers, matches)):
			rollbacks = append(rollbacks, t.recordRollback(e, 0, jobs.Progress{Done: 1, Value: e.v1}))
		case at >= 0:
			rollbacks = append(rollbacks, t.recordRollback(e, at, e.leaseHistory.trail[at].Start))
		case holds && (e.savedDone > e.start.Done || e.progress.Done > e.start.Done):
			rollbacks = append(rollbacks, t.recordRollback(e, len(e.ensureHistory().trail), e.start))
		case holds:
			t.release(e)
			t.requeue(e)
		default:
			continue
		}
		waiting++
	}
	return waiting, rollbacks
}

// recordRollback rolls a job back and returns the rollback for its row.
func (t *Table) recordRollback(e *entry, trail int, to jobs.Progress) Rollback {
	b := Rollback{e.id, e.v1, e.iterations, max(t.Done(e.id), e.savedDone), to, e.restarts}
	e.restarts++
	t.rollback(e, trail, to)
	return b
}

// rollback queues a job again at a position below its reported progress, and
// drops the checkpoints reported beyond that. trail is the number of claims to keep.
func (t *Table) rollback(e *entry, trail int, to jobs.Progress) {
	p := e.ensureHistory()
	p.trail, p.peerCheckpoint, p.rolledBack = p.trail[:trail], jobs.Progress{}, true
	if to.Done == 1 {
		p.droppedWorkers, p.originUnknown = nil, false
	}
	if e.holder == "" {
		t.waiting.remove(e)
	} else {
		t.release(e)
	}
	e.start, e.savedDone = to, min(e.savedDone, to.Done)
	e.kept = e.kept.First(jobs.RungsBy(e.iterations, int(e.keep), to.Done) - e.keptFrom)
	t.requeue(e)
}
