package store

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// The jobs that are ready, of a kind, of a kind and an owner, or of any kind of an owner.
// Each index has them by the class of their needs, so that a worker finds those that it can
// do however many there are of others.
const (
	readyOfKind  = `t.phase = 0 AND t.kind = ?1`
	readyOfOwner = `t.phase = 0 AND t.owner IS NOT NULL AND t.owner = ?2 AND t.kind = ?1`
	readyOfAny   = `t.phase = 0 AND t.owner IS NOT NULL AND t.owner = ?2`
	// firstReady jobs are read for a worker, and up to maxReady if it passes over all of them.
	firstReady = 8
	maxReady   = 512
)

// classesSQL lists the classes of ready jobs, by one look into the index for each.
func classesSQL(ready string) string {
	return `
WITH RECURSIVE classes (class) AS (
  SELECT min(t.class) FROM tasks AS t WHERE ` + ready + `
  UNION ALL SELECT (SELECT min(t.class) FROM tasks AS t WHERE ` + ready + ` AND t.class > classes.class) FROM classes WHERE classes.class IS NOT NULL
) SELECT class FROM classes WHERE class IS NOT NULL`
}

// readySQL lists the next jobs of a class that need at most so much memory.
func readySQL(ready string) string {
	return `SELECT j.id, ` + taskColumns + ` FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n WHERE ` + ready + ` AND t.class = ?3 AND t.memory <= ?4 ORDER BY t.priority DESC, t.n LIMIT ?5`
}

// readyJob is a job that a worker may lease.
type readyJob struct {
	id jobs.ID
	taskRow
}

// scanReadyJob reads the column id followed by taskColumns.
func scanReadyJob(r scanner) (j readyJob, err error) {
	var id []byte
	j.taskRow, err = scanTask(scanFirst{r, &id})
	copy(j.id[:], id)
	return j, err
}

// readyJobs returns the next jobs for a worker in their order, at most so many.
func (s *Store) readyJobs(ctx context.Context, q *jobs.LeaseQuery, most int) (out []readyJob, err error) {
	if q.Kinds == nil {
		out, err = s.readyOf(ctx, q, most)
	}
	for i := 0; i < len(q.Kinds) && err == nil; i++ {
		var some []readyJob
		some, err = s.readyOf(ctx, &jobs.LeaseQuery{Kind: q.Kinds[i], Owner: q.Owner, Has: q.Has}, most)
		out = append(out, some...)
	}
	slices.SortFunc(out, func(a, b readyJob) int { return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.n, b.n)) })
	return out[:min(len(out), most)], err
}

// readyOf returns the next jobs of q.Kind, at most so many of each class.
func (s *Store) readyOf(ctx context.Context, q *jobs.LeaseQuery, most int) (out []readyJob, err error) {
	ready := readyOfKind
	switch {
	case q.Kind == "" && q.Owner == "":
		return nil, errors.New("lease a job of any kind: whose is not said")
	case q.Kind == "":
		ready = readyOfAny
	case q.Owner != "":
		ready = readyOfOwner
	}
	classes, err := sqlrows.Collect(ctx, s.query, classesSQL(ready), sqlrows.Column[jobs.Class], q.Kind, q.Owner)
	for _, class := range classes {
		if err == nil && q.Has.Fits(class) {
			var some []readyJob
			some, err = sqlrows.Collect(ctx, s.query, readySQL(ready), scanReadyJob, q.Kind, q.Owner, int64(class), cmp.Or(q.Has.Memory, math.MaxInt64), most)
			out = append(out, some...)
		}
	}
	return out, s.readError("look for a job to lease", err)
}

// LeaseTask gives the next job of a kind to a worker, or of any kind of one owner, the most
// urgent first and then the oldest; nil if there is none. It passes over those that need more
// than the worker has, and those that skip returns true for, which may take its time.
func (s *Store) LeaseTask(ctx context.Context, q jobs.LeaseQuery, skip func(jobs.ID, *jobs.Task) bool) (*jobs.TaskLease, error) {
	for most := firstReady; most <= maxReady; most *= 8 {
		ready, err := s.readyJobs(ctx, &q, most)
		if err != nil {
			return nil, err
		}
		for i := range ready {
			if skip(ready[i].id, &ready[i].Task) {
				continue
			}
			if l, err := s.leaseReady(context.WithoutCancel(ctx), &ready[i], &q); err != nil || l != nil {
				return l, err
			}
		}
		if len(ready) < most {
			break
		}
	}
	return nil, nil
}

// leaseReady leases a job, unless something has happened to it since it was read.
func (s *Store) leaseReady(ctx context.Context, was *readyJob, q *jobs.LeaseQuery) (out *jobs.TaskLease, err error) {
	err = s.write(ctx, 1, func(w *writer) error {
		out = nil
		r, found, err := w.get(was.id)
		if err != nil || !found {
			return err
		}
		t, found, err := w.taskOf(r.n)
		if err != nil || !found || t.Phase != jobs.Ready || t.Attempt != was.Attempt || t.kind != was.kind {
			return err
		}
		if err := w.once.scan(&t.Action, actionSQL, r.n); err != nil {
			return err
		}
		t.Task = t.Lease(q.Worker, s.LeaseTime(), q.TTL)
		out = &jobs.TaskLease{Job: r.job, Task: t.Task, Ticket: s.ticket(r.job.ID, t.Attempt)}
		return w.saveRun(&t)
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
