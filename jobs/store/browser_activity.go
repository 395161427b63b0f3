package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"sort"
	"time"

	"workmanager/jobs"
)

// This file has the queries for a kind's charts and lists. Each decodes a bounded number of jobs.

const (
	// MaxEnds is the approximate maximum number of jobs that RecentEnds reads.
	MaxEnds = 20_000
	// endsPage bounds the index entries read in one transaction.
	endsPage = 200_000
	// maxDelayedScan bounds the jobs of all kinds that NextDelayed examines.
	maxDelayedScan = 100_000
)

// End describes a program job that has ended.
type End struct {
	CreatedAt, DoneAt time.Time
	Task              jobs.Task // without blobs and deadlines
	// Weight is the number of jobs that this one stands for: 1, unless it is part of a sample.
	Weight int64
}

const (
	endColumns     = `j.created_at, j.done_at, t.info`
	endsOfTallySQL = `
SELECT ` + endColumns + ` FROM tasks AS t INDEXED BY tasks_listed CROSS JOIN jobs AS j ON j.n = t.n WHERE t.tally IN (SELECT id FROM tallies WHERE %s) AND j.done_at >= %s`
	// The query samples by a hash of rseq, a job's position in the order in which jobs ended, so that a periodic pattern
	// in the jobs does not bias the sample.
	sampleEndsSQL = `
SELECT ` + endColumns + ` FROM jobs AS j INDEXED BY jobs_results CROSS JOIN tasks AS t ON t.n = j.n
WHERE j.rseq >= %d AND j.rseq < %d AND (j.rseq %% 1000003 * 2654435761 >> 16) %% %d = 0 AND j.done_at >= %s AND %s`
	doneAtSQL = `SELECT done_at FROM jobs WHERE rseq IS NOT NULL AND rseq >= ? ORDER BY rseq LIMIT 1`
)

// RecentEnds calls visit for the jobs that match f and have reached state since the given time. It visits only a sample
// if two conditions hold: the store has more than MaxEnds matching jobs of any age, and more than MaxEnds jobs of any
// kind have ended since that time.
func (s *Browser) RecentEnds(ctx context.Context, f jobs.Filter, state jobs.State, since time.Time, visit func(End)) error {
	sel := &selection{Filter: f, state: state}
	tallies := sel.tallies() + " AND last_at >= " + sel.arg(micros(since))
	var stored int64
	err := s.read.QueryRowContext(ctx, "SELECT coalesce(sum(jobs), 0) FROM tallies WHERE "+tallies, sel.args...).Scan(&stored)
	switch {
	case err != nil:
	case stored <= MaxEnds:
		query := fmt.Sprintf(endsOfTallySQL, tallies, sel.arg(micros(since)))
		err = s.eachRow(ctx, query, scanEnd(1, visit), sel.args...)
	default:
		err = s.sampleEnds(ctx, f, state, since, visit)
	}
	return s.readError("read the ended jobs of a kind", err)
}

// sampleEnds implements RecentEnds by sampling the ended jobs of all kinds, in completion order.
func (s *Browser) sampleEnds(ctx context.Context, f jobs.Filter, state jobs.State, since time.Time, visit func(End)) error {
	end := int64(s.ResultsHead()) + 1
	first, err := s.firstEndSince(ctx, since, end)
	weight := (end-first-1)/MaxEnds + 1
	for from := first; from < end && err == nil; from += endsPage {
		sel := &selection{Filter: f, state: state}
		query := fmt.Sprintf(sampleEndsSQL, from, min(from+endsPage, end), weight, sel.arg(micros(since)), sel.eachTask())
		err = s.eachRow(ctx, query, scanEnd(weight, visit), sel.args...)
	}
	return err
}

// firstEndSince returns the rseq (position among the ended jobs) of the first job that has ended since the given time,
// or end if there is none.
func (s *Browser) firstEndSince(ctx context.Context, since time.Time, end int64) (_ int64, err error) {
	first := sort.Search(int(end), func(rseq int) bool {
		var doneAt int64
		readErr := s.read.QueryRowContext(ctx, doneAtSQL, rseq).Scan(&doneAt)
		if readErr != nil && readErr != sql.ErrNoRows {
			err = readErr
		}
		return readErr != nil || doneAt >= micros(since)
	})
	return int64(first), err
}

// scanEnd returns a function that reads endColumns.
func scanEnd(weight int64, visit func(End)) func(scanner) error {
	return func(r scanner) error {
		var created, done int64
		var info sql.RawBytes
		if err := r.Scan(&created, &done, &info); err != nil {
			return err
		}
		e := End{CreatedAt: fromMicros(created), DoneAt: fromMicros(done), Weight: weight}
		if err := json.Unmarshal(info, &e.Task); err != nil {
			return wrap("decode a program job", err)
		}
		visit(e)
		return nil
	}
}

const nextDelayedSQL = `
SELECT j.id, ` + taskColumns + `
FROM (SELECT n, due FROM tasks INDEXED BY tasks_due WHERE phase = %d AND ` + inDueIndex + ` ORDER BY due LIMIT %d) AS d
CROSS JOIN tasks AS t ON t.n = d.n CROSS JOIN jobs AS j ON j.n = t.n WHERE %s ORDER BY d.due LIMIT %d`

// NextDelayed calls visit for up to limit jobs in the given phase, Scheduled or Paused, the earliest first. It uses only
// the filter's kind and owner.
func (s *Browser) NextDelayed(ctx context.Context, f jobs.Filter, phase jobs.Phase, limit int, visit func(jobs.ID, *jobs.Task)) error {
	sel := new(selection)
	where := "t.kind = " + sel.arg(f.Kind) + sel.equal("t.owner", f.Owner)
	err := s.eachRow(ctx, fmt.Sprintf(nextDelayedSQL, phase, maxDelayedScan, where, limit), func(r scanner) error {
		id, t, err := scanTaskWithID(r)
		if err == nil {
			visit(id, &t.Task)
		}
		return err
	}, sel.args...)
	return s.readError("list delayed jobs", err)
}

// NamedAction is the name and the action of a program job.
type NamedAction struct {
	Name   string
	Action jobs.Action
}

// The 4096 is maxCachedAction.
const sampleActionsSQL = `
SELECT t.name, t.kind, coalesce(a.action, x'') FROM (SELECT n, name, kind FROM tasks AS t INDEXED BY tasks_listed WHERE %s LIMIT %d) AS t
LEFT JOIN actions AS a ON a.n = t.n WHERE coalesce(length(a.action), 0) <= 4096`

// SampleActions returns up to limit jobs that match f. It omits jobs with very long commands.
func (s *Browser) SampleActions(ctx context.Context, f jobs.Filter, limit int) (sample []NamedAction, _ error) {
	sel := &selection{Filter: f}
	err := s.eachRow(ctx, fmt.Sprintf(sampleActionsSQL, sel.tasks(), limit), func(r scanner) error {
		var j NamedAction
		var stored sql.RawBytes
		err := r.Scan(&j.Name, &j.Action.Kind, &stored)
		if err == nil && len(stored) > 0 {
			j.Action, err = jobs.DecodeAction(stored)
		}
		sample = append(sample, j)
		return err
	}, sel.args...)
	return sample, s.readError("read the commands of a run", err)
}
