package index

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs/store"
	"workmanager/node/runner/journal"
)

// errMoved means that a segment has moved to the history (the directory of finished runs), or was deleted, since it
// was listed.
var errMoved = errors.New("a journal has moved during the import")

// list returns the segments, and updates their locations in x.segments.
func (x *Index) list() ([]*journal.Segment, error) {
	listed, err := journal.Segments(x.state)
	if err != nil {
		return nil, err
	}

	x.cfg.Journals.setSegments(listed)
	for _, now := range listed {
		s := x.segments[now.Name]
		if s == nil {
			s = new(segment)
			x.segments[now.Name] = s
		}

		if s.Segment != nil && s.Scope == now.Scope {
			continue
		}
		copied := *now // reading a segment sets its Invocation, so use a copy: Journals shares the original
		if s.Segment != nil {
			copied.Invocation = s.Invocation
		}
		s.Segment = &copied
	}
	return listed, nil
}

// importSegments imports the changes of the listed segments. hasMoved is set if the list is out of date.
func (x *Index) importSegments(ctx context.Context, listed []*journal.Segment) (hasMoved bool, _ error) {
	p := newPipeline(x.cfg.Store.TaskTable)
	defer p.writing.Wait()

	changed := map[*segment]phase{}
	var errs []error // an unreadable segment does not hide the others
	for _, now := range listed {
		s := x.segments[now.Name]
		reached, err := s.read(ctx, p)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case err == errMoved:
			hasMoved = true
		case err != nil && p.wait() != nil:
			return false, err
		case err != nil:
			errs = append(errs, err)
		case reached != s.Phase:
			changed[s] = reached
		}
	}

	if err := p.flush(ctx); err != nil {
		return false, err
	}
	if err := x.purge(ctx, p.purged); err != nil {
		return false, err
	}

	for s, reached := range changed {
		if err := x.enterPhase(ctx, s, reached); err != nil {
			return false, err
		}
		p.saveCursor(s)
	}
	if err := p.flush(ctx); err != nil {
		return false, err
	}

	return hasMoved, errors.Join(append(errs, x.deleteMissingSegments(ctx, listed))...)
}

// errBatchFull interrupts the reading of a segment.
var errBatchFull = errors.New("the batch is full")

// read adds the new entries of a segment to p, and returns the phase that the invocation has reached.
func (s *segment) read(ctx context.Context, p *pipeline) (phase, error) {
	if s.Phase == closed || s.Phase == remote {
		return s.Phase, nil
	}

	if s.Invocation == nil {
		if err := s.ReadInvocation(); err != nil {
			return s.Phase, fmt.Errorf("read the journal in %s: %w", s.Dir, err)
		}
	}
	inv := s.Invocation
	switch {
	case inv == nil: // the segment is being created
		return s.Phase, s.checkMoved()
	case inv.Node != "":
		return remote, nil
	}

	s.Run, s.IsImported = inv.Tag, inv.IsImported
	// Check for liveness before reading. If the invocation is dead now, the read below sees all of its records.
	isLive := !inv.IsImported && s.IsLive()
	for !inv.IsImported {
		next, err := s.Read(s.Offset, func(e journal.Entry) error { return s.visit(e, &p.batch) })
		if next != s.Offset {
			s.Offset = next
			p.saveCursor(s)
		}
		if err == nil {
			break
		}
		if err != errBatchFull {
			return s.Phase, fmt.Errorf("read the journal in %s: %w", s.Dir, err)
		}
		if err := p.send(ctx); err != nil {
			return s.Phase, err
		}
	}

	switch {
	case isLive:
		return live, s.checkMoved()
	case s.Scope == "" || s.HasEnded:
		return closed, s.checkMoved()
	}
	return stopped, s.checkMoved()
}

func (s *segment) visit(e journal.Entry, b *batch) error {
	switch {
	case b.size >= maxBatchRecords:
		return errBatchFull
	case e.Record != nil:
		b.add(e.Record)
	case e.Event == nil:
	case e.Event.Type == journal.EventProgress:
		s.Progress = e.Event.Progress
	case e.Event.Type == journal.EventFinished || e.Event.Type == journal.EventCancelled:
		s.HasEnded = true
		s.ResumedAll = e.Event.ResumedAll
	}
	return nil
}

func (s *segment) checkMoved() error {
	if !journal.Stat(s.Dir).Exists() {
		return errMoved
	}
	return nil
}

// enterPhase updates the open jobs of an invocation whose phase has changed.
func (x *Index) enterPhase(ctx context.Context, s *segment, reached phase) error {
	wasLive := s.Phase == live
	s.Phase = reached
	if reached == live || reached == remote {
		return nil
	}

	s.running, s.Progress = nil, journal.Progress{}
	if wasLive && s.runningOffset > 0 { // heartbeats were sent, so send a last one that reports the end
		if err := x.sendHeartbeat(ctx, s); err != nil {
			return err
		}
	}

	if s.IsImported && reached == stopped { // a release up to 0.3.0 may be running the jobs
		return nil
	}

	open, err := x.cfg.Store.TaskTable.OpenJobsOf(ctx, s.Run, s.source(s.Name))
	if err == nil && len(open) > 0 {
		at := s.lastWrite()
		err = x.cfg.Store.TaskTable.UpdateIndex(ctx, store.IndexUpdate{IDs: open, Apply: func(_ int, j *store.IndexedJob) bool {
			if reached == closed {
				return cancel(j, at)
			}
			return requeue(j)
		}})
	}
	if err == nil {
		err = x.cancelReplacedFailures(ctx, s)
	}
	if err == nil && s.HasPurges {
		_, err = x.purgeSegment(s, nil)
	}
	return err
}

// cancelReplacedFailures cancels the failed jobs of earlier invocations whose inputs were corrected before s. No
// command would retry them. They stay in the index, so that a purge finds them.
func (x *Index) cancelReplacedFailures(ctx context.Context, s *segment) error {
	var before time.Time
	if s.ResumedAll {
		before = s.Invocation.Time
	}
	ids, err := x.cfg.Store.TaskTable.ReplacedFailuresOf(ctx, s.Run, s.Name, before)
	if err != nil || len(ids) == 0 {
		return err
	}

	return x.cfg.Store.TaskTable.UpdateIndex(ctx, store.IndexUpdate{IDs: ids, Apply: func(_ int, j *store.IndexedJob) bool {
		failedAt := j.Job.DoneAt
		reopen(j)
		source := *j.Task.Source
		source.IsReplaced = true
		j.Task.Source = &source
		return cancel(j, failedAt)
	}})
}

// deleteMissingSegments deletes the jobs of the segments that have disappeared.
func (x *Index) deleteMissingSegments(ctx context.Context, listed []*journal.Segment) error {
	if len(listed) == len(x.segments) {
		return nil
	}

	cursors := map[string][]byte{}
	for name, s := range x.segments {
		if x.cfg.Journals.find(name) != nil {
			continue
		}

		// isReplaced is set if the segment was converted by package legacy, and another such segment has the same run.
		isReplaced := s.IsImported && slices.ContainsFunc(listed, func(other *journal.Segment) bool {
			return x.segments[other.Name].IsImported && x.segments[other.Name].Run == s.Run
		})
		if s.Run != "" && !isReplaced {
			if err := x.cfg.Store.TaskTable.DeleteJobsOf(ctx, s.Run, s.source(name)); err != nil {
				return err
			}
		}

		if s.Phase == live && s.runningOffset > 0 {
			s.Phase = closed
			if err := x.sendHeartbeat(ctx, s); err != nil {
				return err
			}
		}
		cursors[name] = nil
	}

	for name := range cursors {
		delete(x.segments, name)
	}
	return x.cfg.Store.TaskTable.UpdateIndex(ctx, store.IndexUpdate{Cursors: cursors})
}
