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

// These conditions select ready (leasable) program jobs by kind (program name), owner or both. Each index
// groups jobs by class (similar cores, memory and architecture), so a search skips jobs that do not fit.
const (
	readyOfKind  = `t.phase = 0 AND t.kind = ?1`
	readyOfOwner = `t.phase = 0 AND t.owner IS NOT NULL AND t.owner = ?2 AND t.kind = ?1`
	readyOfAny   = `t.phase = 0 AND t.owner IS NOT NULL AND t.owner = ?2`
	// LeaseTask reads firstReady jobs, and up to maxReady if all are skipped.
	firstReady = 8
	maxReady   = 512
)

// classesSQL lists the classes of ready jobs, with one index lookup per class.
func classesSQL(ready string) string {
	return `
WITH RECURSIVE classes (class) AS (
  SELECT min(t.class) FROM tasks AS t WHERE ` + ready + `
  UNION ALL SELECT (SELECT min(t.class) FROM tasks AS t WHERE ` + ready + ` AND t.class > classes.class) FROM classes WHERE classes.class IS NOT NULL
) SELECT class FROM classes WHERE class IS NOT NULL`
}

// readySQL lists the next jobs of a class, up to a memory limit.
func readySQL(ready string) string {
	return `SELECT j.id, ` + taskColumns + ` FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n WHERE ` + ready + ` AND t.class = ?3 AND t.memory <= ?4 ORDER BY t.priority DESC, t.n LIMIT ?5`
}

type readyJob struct {
	id jobs.ID
	taskRow
}

func scanReadyJob(r scanner) (j readyJob, err error) {
	var id []byte
	j.taskRow, err = scanTask(scanFirst{r, &id})
	copy(j.id[:], id)
	return j, err
}

// readyJobs returns up to limit jobs that fit a worker, in lease order.
func (s *TaskTable) readyJobs(ctx context.Context, q *jobs.LeaseQuery, limit int) (out []readyJob, err error) {
	if q.Kinds == nil {
		out, err = s.readyOf(ctx, q, limit)
	}
	for i := 0; i < len(q.Kinds) && err == nil; i++ {
		var some []readyJob
		some, err = s.readyOf(ctx, &jobs.LeaseQuery{Kind: q.Kinds[i], Owner: q.Owner, Has: q.Has}, limit)
		out = append(out, some...)
	}
	slices.SortFunc(out, func(a, b readyJob) int { return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.n, b.n)) })
	return out[:min(len(out), limit)], err
}

// readyOf returns the next jobs of q.Kind, up to limit per class.
func (s *TaskTable) readyOf(ctx context.Context, q *jobs.LeaseQuery, limit int) (out []readyJob, err error) {
	ready := readyOfKind
	switch {
	case q.Kind == "" && q.Owner == "":
		return nil, errors.New("lease a program job: a kind or an owner is required")
	case q.Kind == "":
		ready = readyOfAny
	case q.Owner != "":
		ready = readyOfOwner
	}
	classes, err := sqlrows.Collect(ctx, s.query, classesSQL(ready), sqlrows.Column[jobs.Class], q.Kind, q.Owner)
	for _, class := range classes {
		if err == nil && q.Has.Fits(class) {
			var some []readyJob
			some, err = sqlrows.Collect(ctx, s.query, readySQL(ready), scanReadyJob, q.Kind, q.Owner, int64(class), cmp.Or(q.Has.Memory, math.MaxInt64), limit)
			out = append(out, some...)
		}
	}
	return out, s.readError("look for a job to lease", err)
}

// LeaseTask leases the next program job that matches q and fits the worker: highest priority first,
// then oldest first. The lease is nil if no job matches. Jobs for which skip returns true stay queued;
// skip runs outside the writer and may block.
func (s *Leases) LeaseTask(ctx context.Context, q jobs.LeaseQuery, skip func(jobs.ID, *jobs.Task) bool) (*jobs.TaskLease, error) {
	for limit := firstReady; limit <= maxReady; limit *= 8 {
		ready, err := s.tasks.readyJobs(ctx, &q, limit)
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
		if len(ready) < limit {
			break
		}
	}
	return nil, nil
}

// leaseReady leases a job, or returns nil if the job has changed since readyJobs.
func (s *Leases) leaseReady(ctx context.Context, was *readyJob, q *jobs.LeaseQuery) (out *jobs.TaskLease, err error) {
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
		return w.saveAndReplicate(&t)
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
