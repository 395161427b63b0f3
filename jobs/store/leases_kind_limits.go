package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store/internal/sqlrows"
)

// This file has the state for enforcing each kind's concurrency and rate limits; see replica.Limiter.

// TaskState is the committed state of a program job.
type TaskState struct {
	ID                jobs.ID
	Kind              string
	Attempt, Revision int
	IsLeased          bool
}

// callOnTasks passes the states of the transaction's tasks to Options.OnTasks.
func (w *taskWriter) callOnTasks() {
	if w.opt.OnTasks == nil || len(w.order) == 0 {
		return
	}
	w.opt.OnTasks(func(yield func(TaskState) bool) {
		for _, t := range w.order {
			if !yield(TaskState{t.id, t.kind, t.Attempt, t.Revision, t.Phase == jobs.Leased && !t.isDeleted}) {
				return
			}
		}
	})
}

const leasedOfSQL = `
SELECT kind, count(*) FROM tasks INDEXED BY tasks_due WHERE ` + inLeasedPhase + ` AND kind >= ?1 AND kind < ?1 || 'A' GROUP BY kind`

const leasedJobsOfSQL = `
SELECT t.kind, j.id FROM tasks AS t INDEXED BY tasks_due JOIN jobs AS j ON j.n = t.n
WHERE ` + inLeasedPhase + ` AND t.kind >= ?1 AND t.kind < ?1 || 'A'`

// LeasedUnder returns the number of leased jobs to which the limit of a kind applies.
func (s *TaskTable) LeasedUnder(ctx context.Context, limits jobs.KindLimits, kind string) (n int, _ error) {
	counts, err := s.leasedByKind(ctx, kind)
	for k, count := range counts {
		if l := limits.Of(k); l != nil && l.Kind == kind {
			n += int(count)
		}
	}
	return n, s.readError("count leased program jobs", err)
}

// leasedByKind counts the leased jobs of a kind and of its versions (KIND@VERSION). The queries select the names from
// KIND up to KIND+"A", which includes the versions because "@" sorts just before "A".
// A job that the peer has completed does not count, even while this node waits for its output, which may never fit on this disk.
func (s *TaskTable) leasedByKind(ctx context.Context, kind string) (map[string]int64, error) {
	if !s.parked.hasResults() {
		return countsByKey(ctx, s.shortQuery, leasedOfSQL, kind)
	}
	counts := map[string]int64{}
	err := sqlrows.Each(ctx, s.shortQuery, leasedJobsOfSQL, func(r scanner) error {
		var jobKind string
		id, err := scanID(scanFirst{r, &jobKind})
		if parked := s.parked.get(id); parked == nil || !parked.isCompleted {
			counts[jobKind]++
		}
		return err
	}, kind)
	return counts, err
}

// SavedStarts is a checkpoint of the recent job starts of a rate-limited kind.
type SavedStarts struct {
	At     time.Time        `json:"at"`
	Starts []replica.Starts `json:"starts"`
}

const (
	startsKeyPrefix = "starts:"
	saveStartsSQL   = `INSERT INTO meta (k, v) VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = ?2`
	dropStartsSQL   = `DELETE FROM meta WHERE k = ?`
	startsSQL       = `SELECT v FROM meta WHERE k = ?`
)

// SaveStarts stores the checkpoint that current returns for a kind. The writer calls current, so that a
// checkpoint never replaces a later one.
func (s *Leases) SaveStarts(ctx context.Context, kind string, current func() SavedStarts) error {
	return s.write(ctx, 1, func(w *writer) error {
		saved := current()
		if len(saved.Starts) == 0 {
			return w.db.exec(dropStartsSQL, startsKeyPrefix+kind)
		}
		text, err := json.Marshal(saved)
		if err != nil {
			return err
		}
		return w.db.exec(saveStartsSQL, startsKeyPrefix+kind, string(text))
	})
}

// LoadStarts returns the checkpoint of a kind, which is empty if there is none.
func (s *Leases) LoadStarts(ctx context.Context, kind string) (saved SavedStarts, _ error) {
	var text []byte
	err := s.lookup(ctx, startsSQL, startsKeyPrefix+kind).Scan(&text)
	if err == sql.ErrNoRows {
		return saved, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	return saved, s.readError("read the recent starts of a kind", err)
}
