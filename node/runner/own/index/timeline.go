package index

import (
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/runner/journal"
	"workmanager/node/service/timeline"
	"workmanager/web/api"
)

// Timeline lays out the finished attempts of the unfinished run q.Run from its journal, without a node.
func Timeline(state string, q api.TimelineQuery) (api.Timeline, error) {
	all := map[jobs.ID]*store.IndexedJob{}
	add := func(e journal.Entry) error {
		r := e.Record
		if r == nil || !isIndexed(r) {
			return nil
		}
		if all[r.ID] == nil {
			all[r.ID] = new(store.IndexedJob)
		}
		r.Args = nil // saves memory
		apply(all[r.ID], r)
		return nil
	}
	if err := readRun(state, q.Run, add); err != nil {
		return api.Timeline{}, fmt.Errorf("read the journal of the run: %w", err)
	}
	var attempts []*timeline.Attempt
	for id, j := range all {
		if j.Job.Purged {
			continue
		}
		jobAttempts := timeline.AttemptsOf(id, j.Job.Rank, &j.Task)
		for i := range jobAttempts {
			attempts = append(attempts, &jobAttempts[i])
		}
	}
	return timeline.New(attempts).View(q), nil
}

// readRun calls visit for the entries of a run's segments, except those in the history.
func readRun(state, run string, visit func(journal.Entry) error) error {
	segments, err := journal.Segments(state)
	if err != nil {
		return err
	}
	for _, s := range segments {
		if s.Scope == "" || s.ReadInvocation() != nil { // the journal of another run may be unreadable
			continue
		}
		if s.Invocation == nil || s.Invocation.Tag != run {
			continue
		}
		if _, err := s.Read(0, visit); err != nil {
			return err
		}
	}
	return nil
}
