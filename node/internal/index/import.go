package index

import (
	"context"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/run/journal"
	"workmanager/web/api"
)

// maxBatchRecords bounds the records of one transaction. A job whose records are all in one batch is
// written only once.
const maxBatchRecords = 48_000

// errMoved means that a segment has moved to the history, or was deleted, since it was listed.
var errMoved = errors.New("a journal has moved during the import")

// batch is the records and cursors of one transaction.
type batch struct {
	ids      []jobs.ID // in the order of their first records
	records  map[jobs.ID][]*journal.Record
	size     int
	cursors  map[string][]byte
	launches map[string]jobs.Launch
	outputs  journal.Journal // only caches the file that it reads
}

func newBatch() *batch {
	return &batch{records: map[jobs.ID][]*journal.Record{}, cursors: map[string][]byte{}, launches: map[string]jobs.Launch{}}
}

func (b *batch) add(r *journal.Record) {
	if !isListed(r) {
		return
	}
	if r.State == journal.Done && r.Sum == (jobs.Value{}) {
		r.Sum = b.hashOutput(r)
	}
	if r.State == journal.Claimed || r.State == journal.Started {
		b.launches[r.Source.Invocation.Tag] = launchOf(r)
	}
	if b.records[r.ID] == nil {
		b.ids = append(b.ids, r.ID)
	}
	b.records[r.ID] = append(b.records[r.ID], r)
	b.size++
}

// isListed reports whether a record describes a job of its own run.
func isListed(r *journal.Record) bool { return r.ID != (jobs.ID{}) && r.Origin != journal.Adopted }

// hashOutput returns the SHA-512 of a small output, and otherwise zero.
func (b *batch) hashOutput(r *journal.Record) jobs.Value {
	if r.Output.Size == 0 {
		return jobs.EmptyContent.Sum
	}
	if r.Output.Location != journal.InOutputs {
		return jobs.Value{}
	}
	data, err := b.outputs.ReadSmall(r.Source, r.Output)
	if err != nil { // a request for the output reports it
		return jobs.Value{}
	}
	return sha512.Sum512(data)
}

func launchOf(r *journal.Record) jobs.Launch {
	inv := r.Source.Invocation
	l := jobs.Launch{Dir: string(inv.Dir)}
	if len(inv.Command) > 0 {
		l.Program = string(inv.Command[0])
	}
	switch {
	case !inv.HasStdin:
	case r.IsFile:
		l.Stdin = api.StdinFile
	default:
		l.Stdin = api.StdinLine
	}
	return l
}

func (b *batch) saveCursor(s *segment) {
	b.cursors[s.Name], _ = json.Marshal(&s.cursor) // numbers and strings never fail
}

// commit writes a batch and empties it. New records of purged jobs are erased.
func (x *Index) commit(ctx context.Context, b *batch) error {
	if len(b.ids) == 0 && len(b.cursors) == 0 {
		return nil
	}
	purged := selection{}
	err := x.cfg.Store.UpdateIndex(ctx, store.IndexUpdate{
		IDs: b.ids, Cursors: b.cursors, Launches: b.launches,
		Apply: func(i int, j *store.IndexedJob) (isChanged bool) {
			for _, r := range b.records[b.ids[i]] {
				if j.Job.Purged && r.State != journal.Purged {
					purged.add(r.Source.Invocation.Tag, r.ID)
				}
				isChanged = apply(j, r) || isChanged
			}
			return isChanged
		},
	})
	if err != nil {
		return err
	}
	*b = *newBatch()
	return x.purge(ctx, purged)
}

// list returns the segments, and updates their places in x.segments.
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
		place := *now // reading changes Invocation, and Journals shares now
		if s.Segment != nil {
			place.Invocation = s.Invocation
		}
		s.Segment = &place
	}
	return listed, nil
}

// importSegments imports the changes of the listed segments. hasMoved is set if the list is out of date.
func (x *Index) importSegments(ctx context.Context, listed []*journal.Segment) (hasMoved bool, _ error) {
	b := newBatch()
	ended := map[*segment]phase{}
	var errs []error // an unreadable segment does not hide the others
	for _, now := range listed {
		s := x.segments[now.Name]
		reached, err := x.read(ctx, s, b)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case errors.As(err, new(commitError)):
			return false, err
		case err == errMoved:
			hasMoved = true
		case err != nil:
			errs = append(errs, err)
		case reached != s.Phase:
			ended[s] = reached
		}
	}
	if err := x.commit(ctx, b); err != nil {
		return false, err
	}
	for s, reached := range ended {
		if err := x.enterPhase(ctx, s, reached, b); err != nil {
			return false, err
		}
	}
	if err := x.commit(ctx, b); err != nil {
		return false, err
	}
	return hasMoved, errors.Join(append(errs, x.forgetMissing(ctx, listed))...)
}

// commitError is an error of the store, which ends the import.
type commitError struct{ error }

func (e commitError) Unwrap() error { return e.error }

// errBatchFull interrupts the reading of a segment.
var errBatchFull = errors.New("the batch is full")

// read adds the new entries of a segment to b, and returns the phase that the invocation has reached.
func (x *Index) read(ctx context.Context, s *segment, b *batch) (phase, error) {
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
	isLive := !inv.IsImported && s.IsLive() // first, so that no record of a dead invocation is missed
	for !inv.IsImported {
		next, err := s.Read(s.Offset, func(e journal.Entry) error { return s.visit(e, b) })
		if next != s.Offset {
			s.Offset = next
			b.saveCursor(s)
		}
		if err == nil {
			break
		}
		if err != errBatchFull {
			return s.Phase, fmt.Errorf("read the journal in %s: %w", s.Dir, err)
		}
		if err := x.commit(ctx, b); err != nil {
			return s.Phase, commitError{err}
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
	}
	return nil
}

func (s *segment) checkMoved() error {
	if !journal.Stat(s.Dir).Exists() {
		return errMoved
	}
	return nil
}

// enterPhase updates the open jobs of an invocation whose phase has changed, and adds the cursor to b.
func (x *Index) enterPhase(ctx context.Context, s *segment, reached phase, b *batch) error {
	wasLive := s.Phase == live
	s.Phase = reached
	if reached == live || reached == remote {
		b.saveCursor(s)
		return nil
	}
	s.running, s.Progress = nil, journal.Progress{}
	b.saveCursor(s)
	if wasLive && s.runningAt > 0 { // heartbeats were sent
		if err := x.sendHeartbeat(ctx, s); err != nil {
			return err
		}
	}
	if s.IsImported && reached == stopped { // a release may be running the jobs
		return nil
	}
	open, err := x.cfg.Store.OpenJobsOf(ctx, s.Run, s.source(s.Name))
	if err == nil && len(open) > 0 {
		at := s.lastWrite()
		err = x.cfg.Store.UpdateIndex(ctx, store.IndexUpdate{IDs: open, Apply: func(_ int, j *store.IndexedJob) bool {
			if reached == closed {
				return cancel(j, at)
			}
			return requeue(j)
		}})
	}
	if err == nil && s.HasPurges {
		_, err = x.purgeSegment(s, nil)
	}
	return err
}

// forgetMissing deletes the jobs of the segments that have disappeared.
func (x *Index) forgetMissing(ctx context.Context, listed []*journal.Segment) error {
	if len(listed) == len(x.segments) {
		return nil
	}
	cursors := map[string][]byte{}
	for name, s := range x.segments {
		if x.cfg.Journals.find(name) != nil {
			continue
		}
		isReplaced := s.IsImported && slices.ContainsFunc(listed, func(other *journal.Segment) bool {
			return x.segments[other.Name].IsImported && x.segments[other.Name].Run == s.Run
		})
		if s.Run != "" && !isReplaced {
			if err := x.cfg.Store.DeleteJobsOf(ctx, s.Run, s.source(name)); err != nil {
				return err
			}
		}
		if s.Phase == live && s.runningAt > 0 {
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
	return x.cfg.Store.UpdateIndex(ctx, store.IndexUpdate{Cursors: cursors})
}
