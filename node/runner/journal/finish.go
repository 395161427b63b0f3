package journal

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"workmanager/jobs"
)

// forgetBatch is the number of Forgotten records in one write.
const forgetBatch = 4096

// Forget makes the given jobs run again, in this and in later invocations.
func (j *Journal) Forget(jobs []Hash) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.forget(jobs); err != nil {
		return err
	}
	return j.Writer.Sync()
}

// forget writes a Forgotten record for each job that another invocation has recorded. j.mu is held.
func (j *Journal) forget(jobs []Hash) error {
	for batch := range slices.Chunk(jobs, forgetBatch) {
		var records []Record
		for _, job := range batch {
			at := j.view.latest.find(job)
			if at == nil || j.view.stateAt(*at) == Forgotten {
				continue
			}
			// Reuse the old record's revision. The new record then supersedes that one, but not a record with a higher
			// revision that this invocation has written since.
			records = append(records, Record{Job: job, State: Forgotten, Revision: at.revision, Generation: j.readLatest(*at).Generation})
			at.state = Forgotten
		}
		if err := j.Writer.Append(records...); err != nil {
			return err
		}
	}
	return nil
}

// Discard retires all earlier segments and gives the run a new name. It must precede Begin, and reports false
// if another invocation is live.
func (j *Journal) Discard(how Disposal) (bool, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	v := j.view
	if err := v.refresh(); err != nil || v.hasLivePeer() {
		return false, err
	}
	if err := Retire(v.endedSegments(), how); err != nil {
		return false, err
	}
	fresh, err := Open(v.state, v.scope, v.run)
	if err != nil {
		return false, err
	}
	fresh.view.fences = append(fresh.view.fences, v.fences...)
	j.Name, j.view = fresh.Name, fresh.view
	return true, nil
}

func (v *view) endedSegments() (segments []*Segment) {
	for _, p := range v.peers {
		if p.hasEnded() {
			segments = append(segments, p.Segment)
		}
	}
	return segments
}

// FinishOptions describes how an invocation that has delivered all outputs leaves its run.
type FinishOptions struct {
	Disposal Disposal
	// ForgetsAll also forgets the jobs of other invocations that this one has not taken over with Journal.Take.
	ForgetsAll bool
}

// Finish ends an invocation after all outputs are delivered. Without --key, its jobs and all jobs whose input file
// is gone are forgotten, and so run again next time. isRetired is set if no job remained, so that the run is over.
func (j *Journal) Finish(opts FinishOptions) (isRetired bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	w, v := j.Writer, j.view
	defer w.Close()
	if w.Invocation.Key != "" {
		return false, j.finishKeyed()
	}
	if err := v.refresh(); err != nil {
		return false, err
	}
	v.forgetFinishedJobs()
	finished := Event{Type: EventFinished, ResumedAll: v.hasResumedAll()}
	if v.hasLivePeer() || j.hasOtherJobs(opts) {
		if err := j.forget(v.takenJobs()); err != nil {
			return false, err
		}
	}
	markErr := w.AppendEvent(finished) // reported later: a full disk must not prevent retiring the run

	// Remove the file "live" before looking at the peers. Of two invocations that finish together, at least one then sees
	// that the other has ended, and can retire the run.
	_ = os.Remove(w.path(liveName))
	if err := v.refresh(); err != nil {
		return false, err
	}
	if v.hasLivePeer() {
		return false, errors.Join(markErr, w.Sync())
	}
	v.forgetFinishedJobs()
	if opts.Disposal == KeepNothing {
		w.RemoveOutputs()
	}
	w.removeFiles(outputPrefix)
	if j.hasOtherJobs(opts) {
		return false, errors.Join(markErr, j.forget(v.takenJobs()), w.Sync())
	}
	if opts.Disposal != KeepNothing {
		_ = w.Sync() // at worst the history lacks the last jobs
	}
	return true, Retire(append(v.endedSegments(), w.Segment), opts.Disposal)
}

// finishKeyed marks a run with --key as finished. An invocation that made no progress leaves no segment, since cron may
// start one every minute.
func (j *Journal) finishKeyed() error {
	w := j.Writer
	wasFinished := false
	for p := range j.invocations() {
		wasFinished = p.events[EventFinished]
	}
	if wasFinished && !w.hasProgress.Load() {
		return w.Remove()
	}
	return errors.Join(w.AppendEvent(Event{Type: EventFinished}), w.Sync())
}

// takenJobs returns the jobs that this invocation has taken over from others, and that no other has
// claimed since.
func (v *view) takenJobs() (own []Hash) {
	for _, at := range v.latest.all {
		if at.isTaken && v.holder(at.job, jobs.ID{}) == nil {
			own = append(own, at.job)
		}
	}
	return own
}

// hasResumedAll reports whether this invocation has taken over completed jobs, and left none to another.
func (v *view) hasResumedAll() (hasResumed bool) {
	for _, at := range v.latest.all {
		if v.stateAt(at) != Done {
			continue
		}
		if !at.isTaken {
			return false
		}
		hasResumed = true
	}
	return hasResumed && !v.hasLivePeer()
}

// hasOtherJobs reports whether a job of another invocation keeps the run unfinished. j.mu is held.
func (j *Journal) hasOtherJobs(opts FinishOptions) bool {
	for _, at := range j.view.latest.all {
		if opts.ForgetsAll || at.isTaken || j.view.stateAt(at) == Forgotten {
			continue
		}
		r := j.readLatest(at)
		if _, err := os.Lstat(r.Name); !r.IsFile || !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}

// Close leaves the run for a later invocation to resume. A segment that records no progress is retired.
func (j *Journal) Close(how Disposal) error {
	w := j.Writer
	if w == nil {
		return nil
	}
	defer w.Close()
	if w.hasProgress.Load() {
		return w.Sync()
	}
	if !w.hasJobs.Load() {
		how = KeepNothing
	}
	_ = os.Remove(w.path(liveName))
	return Retire([]*Segment{w.Segment}, how)
}
