package index

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/runner/journal"
)

// This file passes cancellations, purges and pauses to the journals.

// jobsByRun is a set of jobs for each run.
type jobsByRun map[string]map[jobs.ID]bool

func (s jobsByRun) add(run string, id jobs.ID) {
	if s[run] == nil {
		s[run] = map[jobs.ID]bool{}
	}
	s[run][id] = true
}

// Cancel adds open jobs to the control files of their runs, and with purge erases the jobs from the
// journals. It spares the jobs that guard refuses, unless that is nil. The caller then changes the database, and calls
// done. No import runs in between.
func (x *Index) Cancel(ctx context.Context, ids []jobs.ID, purge bool, guard store.Guard) (done func(), _ error) {
	if err := x.lockSegments(ctx); err != nil {
		return nil, err
	}
	if err := x.cancel(ctx, ids, purge, guard); err != nil {
		x.unlock()
		return nil, err
	}
	return x.unlock, nil
}

func (x *Index) cancel(ctx context.Context, ids []jobs.ID, purge bool, guard store.Guard) error {
	tasks, err := x.allowedTasks(ctx, ids, guard)
	if err != nil {
		return err
	}
	all, open := jobsByRun{}, jobsByRun{}
	for id, t := range tasks {
		if t.Tags.Run == "" {
			continue
		}
		all.add(t.Tags.Run, id)
		if t.Phase != jobs.Over {
			open.add(t.Tags.Run, id)
		}
	}
	for run, ids := range open {
		for scope := range x.scopesOf(run) {
			err := x.updateControl(scope, func(c *journal.Control) { c.CancelledJobs = slices.AppendSeq(c.CancelledJobs, maps.Keys(ids)) })
			if err != nil {
				return fmt.Errorf("cancel the jobs of run %s: %w", run, err)
			}
		}
	}
	if !purge {
		return nil
	}
	return x.purge(ctx, all)
}

// allowedTasks returns the tasks of the jobs that guard does not refuse. guard may be nil.
func (x *Index) allowedTasks(ctx context.Context, ids []jobs.ID, guard store.Guard) (map[jobs.ID]jobs.Task, error) {
	tasks, err := x.cfg.Store.TaskTable.Tasks(ctx, ids)
	if err != nil || guard == nil {
		return tasks, err
	}

	for id, t := range tasks {
		j, _, err := x.cfg.Store.TaskTable.Job(ctx, id)
		if err != nil {
			return nil, err
		}
		if guard(j, t) != nil {
			delete(tasks, id)
		}
	}
	return tasks, nil
}

// lockSegments is like lock, but also refreshes the location of each segment.
func (x *Index) lockSegments(ctx context.Context) error {
	if err := x.lock(ctx); err != nil {
		return err
	}
	err := x.load(ctx)
	if err == nil {
		_, err = x.list()
	}
	if err != nil {
		x.unlock()
	}
	return err
}

// scopesOf returns the scopes in which a run has segments.
func (x *Index) scopesOf(run string) map[string]bool {
	scopes := map[string]bool{}
	for _, s := range x.segments {
		if s.Run == run && s.Segment != nil && s.Scope != "" {
			scopes[s.Scope] = true
		}
	}
	return scopes
}

func (x *Index) updateControl(scope string, change func(*journal.Control)) error {
	c, _ := journal.WatchControl(x.state, scope).Read()
	change(&c)
	return journal.WriteControl(x.state, scope, c)
}

// CancelRuns stops the invocations whose heartbeats are marked as cancelled.
func (x *Index) CancelRuns(ctx context.Context) {
	if x.lockSegments(ctx) != nil { // the error is not reported here, because Cancel fails in the same way
		return
	}
	defer x.unlock()
	for _, v := range x.cfg.Store.Browser.Invocations().All {
		s := x.segments[v.ID]
		if !v.Cancelled || v.Ended || s == nil || s.Segment == nil || s.Scope == "" {
			continue
		}
		err := x.updateControl(s.Scope, func(c *journal.Control) {
			if !slices.Contains(c.CancelledSegments, s.Name) {
				c.CancelledSegments = append(c.CancelledSegments, s.Name)
			}
		})
		if err != nil {
			x.cfg.Notice(fmt.Sprintf("cannot stop run %s: %v", s.Run, err))
		}
	}
}

// WritePause passes the pauses in the database on to the runs.
func (x *Index) WritePause(ctx context.Context) error {
	x.pauseMu.Lock()
	defer x.pauseMu.Unlock()
	pauses, err := x.cfg.Store.Registry.Pauses(ctx)
	if err != nil {
		return err
	}
	var want journal.Pause
	for _, p := range pauses {
		if p.Kind == "" {
			want.All = true
		} else {
			want.Kinds = append(want.Kinds, p.Kind)
		}
	}
	if have, _ := journal.WatchPause(x.state).Read(); have.All == want.All && slices.Equal(have.Kinds, want.Kinds) {
		return nil
	}
	if err := journal.WritePause(x.state, want); err != nil {
		return fmt.Errorf("pass the pause on to local runs: %w", err)
	}
	return nil
}

// purge erases jobs from the segments of their runs, and of the runs that share a --key with them.
func (x *Index) purge(ctx context.Context, purged jobsByRun) error {
	cursors := newBatch()
	for run, ids := range purged {
		scopes := x.scopesOf(run)
		for _, s := range x.segments {
			if s.Segment == nil {
				continue
			}
			if s.Run != run && !scopes[s.Scope] {
				continue
			}
			hasPurges, err := x.purgeSegment(s, ids)
			if err != nil {
				return err
			}
			if hasPurges && !s.HasPurges {
				s.HasPurges = true
				cursors.saveCursor(s)
			}
		}
	}
	if err := cursors.write(ctx, x.cfg.Store.TaskTable, nil); err != nil || len(purged) == 0 {
		return err
	}
	isPurged := map[jobs.ID]bool{}
	for _, ids := range purged {
		maps.Copy(isPurged, ids)
	}
	return journal.EraseAttempts(x.state, func(a *journal.Attempt) bool { return isPurged[a.ID] })
}

// purgeSegment erases jobs from a segment, and reports whether it had any. The segment of a dead invocation is removed
// with its last job, since it still contains the command line.
func (x *Index) purgeSegment(s *segment, ids map[jobs.ID]bool) (hasPurges bool, _ error) {
	isPurged := func(id jobs.ID) bool {
		hasPurges = hasPurges || ids[id]
		return ids[id]
	}
	remaining, err := s.Purge(isPurged)
	if errors.Is(err, fs.ErrNotExist) { // the run has finished meanwhile
		s.Segment = s.InHistory()
		remaining, err = s.Purge(isPurged)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil || remaining > 0 || s.Phase == live:
		return hasPurges, err
	case journal.IsKeyScope(s.Scope) && hasPurges: // keep the segment, whose records stop the jobs from running twice
		return true, s.EraseCommand()
	case journal.IsKeyScope(s.Scope):
	case hasPurges || s.HasPurges:
		return hasPurges, journal.Retire([]*journal.Segment{s.Segment}, journal.KeepNothing)
	}
	return false, nil
}

// lastWrite returns when the invocation last wrote to its journal.
func (s *segment) lastWrite() time.Time {
	if stamp := s.JournalStamp(); stamp.Exists() {
		return time.Unix(0, stamp.Mtime)
	}
	return time.Now()
}
