package store

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/space"
)

// RegistryVersion returns a number that changes with each commit of a registry entry. It is 0 while the
// store has had none.
func (s *Registry) RegistryVersion() int64 { return s.registryVersion.Load() }

const reservedRowsSQL = `
SELECT j.id, a.action FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n CROSS JOIN actions AS a ON a.n = t.n
WHERE ` + inReadyPhase + ` AND t.kind = ?`

// CronRows returns the actions of the open rows that store schedules. They are kept out of the registry's
// snapshot, because every lease request waits while the snapshot is reread.
func (s *Registry) CronRows(ctx context.Context) (map[jobs.ID][]byte, error) {
	return s.readActions(ctx, jobs.CronKind, "read schedules")
}

// LimitRows returns the actions of the open rows of jobs.LimitKind, including the logouts that Limits ignores.
func (s *Registry) LimitRows(ctx context.Context) (map[jobs.ID][]byte, error) {
	return s.readActions(ctx, jobs.LimitKind, "read logouts")
}

// readActions returns the actions of the open rows of a reserved kind. what begins the error.
func (s *Registry) readActions(ctx context.Context, kind, what string) (map[jobs.ID][]byte, error) {
	actions := map[jobs.ID][]byte{}
	err := s.eachRow(ctx, reservedRowsSQL, func(row scanner) error {
		var id, action []byte
		if err := row.Scan(&id, &action); err != nil {
			return err
		}
		actions[jobs.ID(id)] = action
		return nil
	}, kind)
	if err != nil {
		return nil, s.readError(what, err)
	}
	return actions, nil
}

// NamedJob is the ID and the name of a job.
type NamedJob struct {
	ID   jobs.ID
	Name string
}

// Comparisons on the column "name" ignore case, but the names of schedules are case-sensitive. The outer query
// therefore checks the prefix again with instr.
const newestNamedSQL = `
SELECT j.id, t.name FROM (
  SELECT n, name, owner, created_at FROM tasks INDEXED BY tasks_rare_name
  WHERE name <> '' AND name >= ?1 AND name < ?1 || char(1114111) ORDER BY name DESC LIMIT 1000
) AS t CROSS JOIN jobs AS j ON j.n = t.n
WHERE coalesce(t.owner, '') = ?2 AND instr(t.name, ?1) = 1 ORDER BY t.created_at DESC, t.name DESC LIMIT ?3`

// NewestNamed returns up to limit jobs of an owner whose names start with prefix, newest first. Of the jobs of all
// owners with this prefix, it examines only the 1,000 whose names sort last.
func (s *Registry) NewestNamed(ctx context.Context, owner, prefix string, limit int) ([]NamedJob, error) {
	var named []NamedJob
	err := s.eachRow(ctx, newestNamedSQL, func(row scanner) error {
		var id []byte
		var name string
		if err := row.Scan(&id, &name); err != nil {
			return err
		}
		named = append(named, NamedJob{ID: jobs.ID(id), Name: name})
		return nil
	}, prefix, owner, limit)
	return named, s.readError("read the jobs of a schedule", err)
}

// SetScheduleCounts sets the number of schedules of each owner, which count as the owner's open jobs. The
// store cannot count them, since their rows have no owner. The caller must not change the map afterwards.
func (s *JobTable) SetScheduleCounts(byOwner map[string]int64) { s.owned.schedules.Store(&byOwner) }

// CheckOpenJobs returns the error with which a new job of the owner would be refused at a limit on open
// jobs, or nil. Submit does not apply these limits to the rows of schedules.
func (s *JobTable) CheckOpenJobs(ctx context.Context, owner string) error {
	var refusal error
	err := s.do(ctx, &op{apply: func(w *writer) error {
		refusal = w.counts.checkOpenLimits(owner, space.NewJob)
		return nil
	}})
	if err != nil {
		return err
	}
	return refusal
}
