package store

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"

	"workmanager/jobs"
)

// registry is the registered programs as they were last read.
type registry struct {
	changes atomic.Int64 // commits that have changed them, and the start if there are any
	rows    atomic.Int64 // also of those that were removed

	mu   sync.Mutex // guards the rest, over the read
	read int64      // changes before it
	all  jobs.Programs
}

const programsSQL = `
SELECT j.id, j.created_at, coalesce(t.info ->> 'name', ''), a.action FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n CROSS JOIN actions AS a ON a.n = t.n
WHERE t.phase = 0 AND t.kind = ? ORDER BY j.created_at, j.id`

// Programs returns the registered programs. The caller must not change them.
func (s *Store) Programs(ctx context.Context) (jobs.Programs, error) {
	reg := &s.registry
	reg.mu.Lock()
	defer reg.mu.Unlock()
	changes := reg.changes.Load()
	if changes == reg.read {
		return reg.all, nil
	}
	var all jobs.Programs
	err := s.eachRow(ctx, programsSQL, func(r scanner) error {
		var id, action []byte
		var at int64
		var by string
		if err := r.Scan(&id, &at, &by, &action); err != nil {
			return err
		}
		p, err := jobs.ProgramOf(action)
		p.ID, p.AddedAt, p.By = jobs.ID(id), instant(at), by
		all = append(all, p)
		return err
	}, jobs.ProgramKind)
	if err != nil {
		return nil, s.readError("read the registered programs", err)
	}
	reg.all, reg.read = all, changes
	return all, nil
}

// ProgramFile opens a file of a registered program.
func (s *Store) ProgramFile(ctx context.Context, f jobs.ActionFile) (jobs.File, error) {
	c, err := f.Content()
	if err != nil {
		return jobs.File{}, err
	}
	body, err := s.content(ctx, c)
	if errors.Is(err, fs.ErrNotExist) {
		err = jobs.Errorf(jobs.CodeUnavailable, "the file %q of the program was removed just now, or is missing on this disk", f.Path).Retry(retryBusy)
	}
	return jobs.File{Content: c, Name: f.Path, Body: body}, err
}

const (
	// maxCounted bounds the jobs of one class that QueuedOf counts one by one.
	maxCounted   = 10_000
	countedSQL   = `SELECT count(*) FROM (SELECT 1 FROM tasks WHERE phase = 0 AND kind = ? AND class = ? LIMIT ?)`
	allLeasedSQL = `SELECT ` + taskColumns + ` FROM tasks AS t WHERE t.phase = 1`
)

// QueuedOf divides the jobs of a kind that wait, which are so many, by their needs. Classes
// that are too large to count share the rest.
func (s *Store) QueuedOf(ctx context.Context, kind string, waiting int64) (out []jobs.QueuedJobs, err error) {
	first, err := s.readyOf(ctx, &jobs.LeaseQuery{Kind: kind}, 1)
	var large []int
	for i := 0; i < len(first) && err == nil; i++ {
		q := jobs.QueuedJobs{Needs: first[i].Needs}
		err = s.readError("count jobs of a kind", s.read.QueryRowContext(ctx, countedSQL, kind, int64(q.Needs.Class()), maxCounted).Scan(&q.Count))
		if out, waiting = append(out, q), waiting-q.Count; q.Count == maxCounted {
			large = append(large, i)
		}
	}
	for _, i := range large {
		out[i].Count += max(waiting, 0) / int64(len(large))
	}
	return out, err
}

// Running returns the jobs of kinds that workers have, by their kind.
func (s *Store) Running(ctx context.Context) (map[string][]jobs.RunningJob, error) {
	out := map[string][]jobs.RunningJob{}
	err := s.eachRow(ctx, allLeasedSQL, func(r scanner) error {
		t, err := scanTask(r)
		out[t.kind] = append(out[t.kind], jobs.RunningJob{Needs: t.Needs, Worker: t.Worker, Since: t.Since})
		return err
	})
	return out, s.readError("list leased jobs of kinds", err)
}
