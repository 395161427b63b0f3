package store

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// A failed job keeps its inputs for Options.KeepContents in any case. Afterwards they are spared: they stay until the
// job is deleted, or until space is short. Each node decides that for its own copy, since no row depends on it.

// sparedDue is the Task.Due of a job whose inputs are spared. It never comes, and lets tasks_due list those jobs.
var sparedDue = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

const (
	// allOwners stands for every owner, in a shortage that is not of one client's share.
	allOwners = ""

	sparedSQL = `SELECT n FROM tasks INDEXED BY tasks_due WHERE phase = ` + phaseOver + ` AND due = ?1 AND ?2 IN ('', owner) LIMIT +?3`
)

// sparesInputs reports whether inputs are spared. An operator who shortens KeepContents wants the data to go.
func (o *Options) sparesInputs() bool { return o.KeepContents >= DefaultKeep }

// KeepsInputsWithJob reports whether the inputs of a failed job outlast their deadline, unless space is short.
func (s *Blobs) KeepsInputsWithJob(t *jobs.Task) bool {
	return s.opt.sparesInputs() || t.Due.Equal(sparedDue)
}

// spareInputs keeps the inputs of a failed job beyond their deadline.
func (w *jobWriter) spareInputs(t *taskRow) error {
	w.blobs.yieldedOwners.Delete(t.owner)
	w.blobs.yieldedOwners.Delete(allOwners)

	t.Due = sparedDue
	return w.tasks.save(t)
}

// YieldInputs deletes spared inputs of the owners who are short of space. It needs no peer. It must not run
// concurrently with ExpireBlobs.
func (s *Leases) YieldInputs(ctx context.Context) error {
	refused := s.blobs.takeRefusedOwners()
	if some, err := s.findSpared(ctx, allOwners, 1); len(some) == 0 {
		return err
	}

	for _, owner := range append(refused, s.blobs.shortOwners()...) {
		// A search reads the rows of all owners, so it is not repeated in vain.
		if _, hasNone := s.blobs.yieldedOwners.Load(owner); hasNone {
			continue
		}
		rows, err := s.findSpared(ctx, owner, maxBackgroundRows)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			s.blobs.yieldedOwners.Store(owner, nil)
			continue
		}

		n, err := s.changeInBackground(ctx, rows, func(w *writer, rows []int64) (int, error) { return w.jobs.deleteSpared(rows) })
		if err != nil {
			return err
		}
		s.opt.Log.Debug("deleted the inputs of old failed jobs to make room", "jobs", n)
	}
	return nil
}

func (s *Leases) findSpared(ctx context.Context, owner string, limit int) ([]int64, error) {
	rows, err := sqlrows.Collect(ctx, s.query, sparedSQL, sqlrows.Column[int64], micros(sparedDue), owner, limit)
	return rows, s.readError("look for the inputs of old failed jobs", err)
}

// takeRefusedOwners returns the owners whose share has refused a blob since the last call. A large one is refused even if
// the limit is not near.
func (s *Blobs) takeRefusedOwners() (owners []string) {
	for owner := range s.refusedOwners.Range {
		s.refusedOwners.Delete(owner)
		owners = append(owners, owner.(string))
	}
	return owners
}

// shortOwners returns the owners whose blobs count against a limit that is near. They may include allOwners.
func (s *Blobs) shortOwners() (owners []string) {
	usage := s.Usage()
	if usage.Used > usage.Share || s.Disk().Full != nil {
		return []string{allOwners}
	}

	for _, b := range s.outputBudgets(usage) {
		if b.isExceeded() {
			owners = append(owners, b.owner)
		}
	}
	return slices.Compact(owners)
}

// deleteSpared deletes the inputs of those rows that are still spared, and counts them.
func (w *jobWriter) deleteSpared(rows []int64) (deleted int, _ error) {
	for _, n := range rows {
		t, found, err := w.tasks.get(n)
		if found && t.Due.Equal(sparedDue) {
			err = w.deleteBlobs(&t)
			deleted++
		}
		if err != nil {
			return 0, err
		}
	}
	return deleted, nil
}
