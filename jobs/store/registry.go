package store

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// The registry has the programs that operators registered as NAME@VERSION ("program add"), pauses (operator
// commands to stop leasing jobs) and limits. Registry entries are stored as ready program jobs
// with the reserved kinds (see jobs.Reserved), which no worker can lease. The entries are thus replicated,
// backed up and restored like jobs. This file decodes the rows. Lists and counts omit the entries.

// isRegistryKind reports whether rows with this kind are registry entries rather than jobs.
func isRegistryKind(kind string) bool { return jobs.Reserved(kind) }

// registrySnapshot is the decoded registry. The slices are shared, so callers of the methods below
// must not modify the results.
type registrySnapshot struct {
	version          int64             // counts changes to the registry; not a program's version
	programs, losers registry.Programs // the registrations in effect, and the superseded ones
	conflicts        []string          // the versions that are registered as different programs
	pauses           jobs.Pauses
	storedLimits     []jobs.KindLimit // oldest first, including those that are superseded or clear a limit
	limitSettings    []jobs.KindLimit
	limits           jobs.KindLimits
}

// Programs returns the registered programs.
func (s *Registry) Programs(ctx context.Context) (registry.Programs, error) {
	r, err := s.readRegistry(ctx)
	return r.programs, err
}

// ProgramLosers returns the registrations superseded by a later registration of the same version.
func (s *Registry) ProgramLosers(ctx context.Context) (registry.Programs, error) {
	r, err := s.readRegistry(ctx)
	return r.losers, err
}

// ProgramConflicts returns the versions that are registered as different programs.
func (s *Registry) ProgramConflicts(ctx context.Context) ([]string, error) {
	r, err := s.readRegistry(ctx)
	return r.conflicts, err
}

// Pauses returns the active pauses.
func (s *Registry) Pauses(ctx context.Context) (jobs.Pauses, error) {
	r, err := s.readRegistry(ctx)
	return r.pauses, err
}

// Limits returns the limits on concurrency and rate that are in effect. It omits Fair and Defaults, which limit
// nothing: a kind that has only those needs no permits, and such a version stays under the limit of its NAME.
func (s *Registry) Limits(ctx context.Context) (jobs.KindLimits, error) {
	r, err := s.readRegistry(ctx)
	return r.limits, err
}

// LimitSettings returns what operators have set for each kind, including Fair and Defaults, sorted by kind.
func (s *Registry) LimitSettings(ctx context.Context) ([]jobs.KindLimit, error) {
	r, err := s.readRegistry(ctx)
	return r.limitSettings, err
}

// StoredLimits returns all rows that set or clear a limit, oldest first.
func (s *Registry) StoredLimits(ctx context.Context) ([]jobs.KindLimit, error) {
	r, err := s.readRegistry(ctx)
	return r.storedLimits, err
}

const registrySQL = `
SELECT t.kind, j.id, j.created_at, coalesce(t.info ->> 'name', ''), a.action FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n CROSS JOIN actions AS a ON a.n = t.n
WHERE ` + inReadyPhase + ` AND t.kind IN (?, ?, ?) ORDER BY j.created_at, j.id`

// readRegistry returns the cached snapshot, after rereading the registry if a commit has changed an
// entry.
func (s *Registry) readRegistry(ctx context.Context) (registrySnapshot, error) {
	s.cacheMu.Lock()
	defer s.cacheMu.Unlock()
	next := registrySnapshot{version: s.registryVersion.Load()}
	if next.version == s.cache.version {
		return s.cache, nil
	}
	if err := s.eachRow(ctx, registrySQL, next.add, jobs.ProgramKind, jobs.PauseKind, jobs.LimitKind); err != nil {
		return registrySnapshot{}, s.readError("read registered programs, pauses and limits", err)
	}
	next.limitSettings = jobs.ResolveLimits(next.storedLimits)
	for _, l := range next.limitSettings {
		l.Fair, l.Defaults = false, jobs.KindDefaults{}
		if !l.IsZero() {
			next.limits = append(next.limits, l)
		}
	}
	next.programs, next.losers, next.conflicts = next.programs.Resolve()
	for _, kind := range next.conflicts {
		if !slices.Contains(s.cache.conflicts, kind) {
			s.opt.Log.Error("alarm: a version was registered as two different programs, and the later registration is used; add the correct program again", "program", kind)
		}
	}
	s.cache = next
	s.lastSettings.Store(new(next.limitSettings))
	return next, nil
}

// refreshTimeout calls jobs.KindDefaults.RefreshTimeout with the defaults as of the last read of the registry. They are
// current, because the caller that grants or renews a lease has just read the limits.
func (s *Registry) refreshTimeout(t *taskRow) {
	if settings := s.lastSettings.Load(); settings != nil {
		jobs.DefaultsOf(*settings, t.kind).RefreshTimeout(&t.Task)
	}
}

// add decodes a row of registrySQL.
func (r *registrySnapshot) add(row scanner) error {
	var id, action []byte
	var at int64
	var kind, by string
	if err := row.Scan(&kind, &id, &at, &by, &action); err != nil {
		return err
	}
	if kind == jobs.LimitKind {
		if l, err := jobs.KindLimitOf(action); err == nil { // an invalid limit must not stop all leases
			l.ID, l.At, l.By = jobs.ID(id), fromMicros(at), by
			r.storedLimits = append(r.storedLimits, l)
		}
		return nil
	}
	if kind == jobs.PauseKind {
		p, err := jobs.PauseOf(action)
		p.ID, p.At, p.By = jobs.ID(id), fromMicros(at), by
		r.pauses = append(r.pauses, p)
		return err
	}
	p, err := registry.ProgramOf(action)
	p.ID, p.AddedAt, p.By = jobs.ID(id), fromMicros(at), by
	r.programs = append(r.programs, p)
	return err
}

// publishRegistry invalidates the cached registrySnapshot if the commit changed rows of the given reserved kind, or if
// the store has just opened with such rows. A change to the registry can make any job leasable, so
// publishRegistry also signals the empty readyKind, which stands for all kinds.
func (w *kindWriter) publishRegistry(kind string) {
	if _, changed := w.old[kind]; changed || !w.list.isLoaded && w.byKind[kind].Total() > 0 {
		w.registryVersion.Add(1)
		w.ready[readyKind{}] = true
	}
}

// ProgramFile opens a file of a registered program.
func (s *Registry) ProgramFile(ctx context.Context, f jobs.ActionFile) (jobs.File, error) {
	c, err := f.Content()
	if err != nil {
		return jobs.File{}, err
	}
	body, err := s.blobs.openBlob(ctx, new(taskRow), c)
	if errors.Is(err, fs.ErrNotExist) {
		err = jobs.Errorf(jobs.CodeUnavailable, "program file %q was just removed, or is missing on this disk", f.Path).Retry(busyRetryAfter)
	}
	return jobs.File{Content: c, Name: f.Path, Body: body}, err
}
