package store

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"workmanager/jobs"
)

// registry is the rows that are no jobs, as they were last read.
type registry struct {
	changes atomic.Int64 // commits that have changed them, and the start if there are any

	mu       sync.Mutex // guards the rest, over the read
	read     int64      // changes before it
	programs jobs.Programs
	pauses   jobs.Pauses

	losers    jobs.Programs // see jobs.Programs.Resolve
	conflicts []string
}

const reservedSQL = `
SELECT t.kind, j.id, j.created_at, coalesce(t.info ->> 'name', ''), a.action FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n CROSS JOIN actions AS a ON a.n = t.n
WHERE t.phase = 0 AND t.kind IN (?, ?) ORDER BY j.created_at, j.id`

// Programs returns the registered programs. The caller must not change them.
func (s *Store) Programs(ctx context.Context) (jobs.Programs, error) {
	programs, _, err := s.reserved(ctx)
	return programs, err
}

// ProgramLosers returns the registrations that lost against another of the same version, likewise.
func (s *Store) ProgramLosers(ctx context.Context) (jobs.Programs, error) {
	_, _, err := s.reserved(ctx)
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	return s.registry.losers, err
}

// ProgramConflicts returns the versions that are registered as different programs, likewise.
func (s *Store) ProgramConflicts(ctx context.Context) ([]string, error) {
	_, _, err := s.reserved(ctx)
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	return s.registry.conflicts, err
}

// Pauses returns the pauses in force, likewise.
func (s *Store) Pauses(ctx context.Context) (jobs.Pauses, error) {
	_, pauses, err := s.reserved(ctx)
	return pauses, err
}

func (s *Store) reserved(ctx context.Context) (programs jobs.Programs, pauses jobs.Pauses, err error) {
	reg := &s.registry
	reg.mu.Lock()
	defer reg.mu.Unlock()
	changes := reg.changes.Load()
	if changes == reg.read {
		return reg.programs, reg.pauses, nil
	}
	err = s.eachRow(ctx, reservedSQL, func(r scanner) error {
		var id, action []byte
		var at int64
		var kind, by string
		if err := r.Scan(&kind, &id, &at, &by, &action); err != nil {
			return err
		}
		if kind == jobs.PauseKind {
			p, err := jobs.PauseOf(action)
			p.ID, p.At, p.By = jobs.ID(id), instant(at), by
			pauses = append(pauses, p)
			return err
		}
		p, err := jobs.ProgramOf(action)
		p.ID, p.AddedAt, p.By = jobs.ID(id), instant(at), by
		programs = append(programs, p)
		return err
	}, jobs.ProgramKind, jobs.PauseKind)
	if err != nil {
		return nil, nil, s.readError("read registered programs and pauses", err)
	}
	programs, losers, conflicts := programs.Resolve()
	for _, kind := range conflicts {
		if !slices.Contains(reg.conflicts, kind) {
			s.opt.Log.Error("alarm: a version was registered as two different programs, and the later one is in effect; add the right one again", "program", kind)
		}
	}
	reg.programs, reg.losers, reg.conflicts, reg.pauses, reg.read = programs, losers, conflicts, pauses, changes
	return programs, pauses, nil
}

// ProgramFile opens a file of a registered program.
func (s *Store) ProgramFile(ctx context.Context, f jobs.ActionFile) (jobs.File, error) {
	c, err := f.Content()
	if err != nil {
		return jobs.File{}, err
	}
	body, err := s.openBlob(ctx, c)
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
