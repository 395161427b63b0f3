package index

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
	"workmanager/web/api"
)

// liveLogs is the state of the jobs whose logs a user follows.
type liveLogs struct {
	isActive atomic.Bool // watches is not empty
	watches  map[jobs.ID]*watch
	// requested has the Control.Watched of each scope, as last written.
	requested map[string][]jobs.ID
}

// watch identifies the version of a job's live log that was last relayed.
type watch struct {
	segment  string
	sequence int64
	attempt  int // as in jobs.Task
	hasEnded bool
}

// relayLogs passes the live logs of the watched jobs to the node, and requests them from the runs.
func (x *Index) relayLogs(ctx context.Context) error {
	ids := x.cfg.Logs.WatchedJobs()
	tasks, err := x.cfg.Store.TaskTable.Tasks(ctx, ids)
	if err != nil {
		return err
	}

	watches, requested := map[jobs.ID]*watch{}, map[string][]jobs.ID{}
	for _, id := range ids {
		t := tasks[id]
		if t.Source == nil {
			continue
		}
		s := x.cfg.Journals.find(t.Source.Segment)
		if s == nil {
			continue
		}

		w := x.logs.watches[id]
		if w == nil {
			w = &watch{segment: s.Name}
			s.RemoveLiveLog(id) // an existing log may be out of date; the run writes it again
		}
		x.relayLog(s, id, &t, w)
		if w.hasEnded && t.Phase == jobs.Over {
			s.RemoveLiveLog(id)
		}

		watches[id] = w
		if t.Phase != jobs.Over && s.Scope != "" {
			requested[s.Scope] = append(requested[s.Scope], id)
		}
	}

	return x.setWatches(watches, requested)
}

// relayLog passes on the live log of a job. The file does not name the attempt, so a new log belongs to the
// latest attempt in the database, unless that attempt already has a log.
func (x *Index) relayLog(s *journal.Segment, id jobs.ID, t *jobs.Task, w *watch) {
	l, err := s.ReadLiveLog(id)
	if err != nil { // the node reports a missing log to its reader
		return
	}

	isNew := w.segment != s.Name || w.sequence != l.Sequence
	isRunning := t.Phase == jobs.Leased && t.Attempt == w.attempt
	switch {
	case isNew && t.Attempt > w.attempt:
		*w = watch{segment: s.Name, sequence: l.Sequence, attempt: t.Attempt}
	case isNew, w.hasEnded:
		return
	case !isRunning && !l.HasEnded: // the attempt was interrupted
		return
	}

	w.hasEnded = l.HasEnded
	x.cfg.Logs.RelayLog(id, w.attempt, &api.LogUpload{Sequence: l.Sequence, Stdout: chunkOf(l.Stdout), Stderr: chunkOf(l.Stderr), Ended: l.HasEnded})
}

func chunkOf(s journal.LiveStream) api.LogChunk {
	return api.LogChunk{Offset: s.Offset, Missing: s.Offset, Data: s.Data, Note: s.Note}
}

// setWatches deletes the logs that are no longer watched, and writes Control.Watched where it has changed.
func (x *Index) setWatches(watches map[jobs.ID]*watch, requested map[string][]jobs.ID) error {
	for id, w := range x.logs.watches {
		if s := x.cfg.Journals.find(w.segment); s != nil && watches[id] == nil {
			s.RemoveLiveLog(id)
		}
	}
	x.logs.watches = watches
	x.logs.isActive.Store(len(watches) > 0)

	write := func(scope string) error {
		if slices.Equal(requested[scope], x.logs.requested[scope]) {
			return nil
		}
		return x.updateControl(scope, func(c *journal.Control) { c.Watched = requested[scope] })
	}
	for _, scopes := range []map[string][]jobs.ID{requested, x.logs.requested} {
		for scope := range scopes {
			if err := write(scope); err != nil {
				return fmt.Errorf("request live logs: %w", err)
			}
		}
	}
	x.logs.requested = requested
	return nil
}
