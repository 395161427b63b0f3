package store

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store/internal/sqlrows"
)

// This file reads the state of groups.

var readyAttemptsSQL = `
SELECT j.id, t.attempt + 1 FROM jobs AS j CROSS JOIN tasks AS t ON t.n = j.n
WHERE t.phase = 0 /* ready */ AND j.id IN (` + repeat(tasksPerQuery, "?") + `)`

// ReadyAttempts returns the attempts that this node would lease next, for the ready jobs among ids.
func (s *TaskTable) ReadyAttempts(ctx context.Context, ids []jobs.ID) (map[replica.Claim]bool, error) {
	ready := make(map[replica.Claim]bool, len(ids))
	err := eachByID(ctx, s.shortQuery, readyAttemptsSQL, ids, func(r scanner) error {
		var id []byte
		var attempt int
		if err := r.Scan(&id, &attempt); err != nil {
			return err
		}
		ready[replica.Claim{ID: jobs.ID(id), Attempt: attempt}] = true
		return nil
	})
	return ready, s.readError("read the phases of program jobs", err)
}

// HasParkedBefore reports whether an earlier job in q's group is parked, that is, waiting for its
// input from the peer.
func (s *TaskTable) HasParkedBefore(q *replica.OrderQuestion) bool {
	job := memberAt(q.ID, q.Owner, q.Group)
	now := s.opt.Now()
	return s.parked.hasMember(job.group, func(l *parkedInfo) bool {
		isDue := l.member.state == memberParallel || !l.runAt.After(now)
		return l.isOpen && isDue && l.member.precedes(&job)
	})
}

// maxEarlierJobs bounds the jobs of each state that EarlierJobs returns. One is not enough, since that job
// may already have ended at the peer.
const maxEarlierJobs = 16

const earlierJobsSQL = `
SELECT m.id, t.phase = 1 /* leased */ FROM (
  SELECT * FROM (SELECT id, n, place, state FROM members WHERE owner = ?1 AND key = ?2 AND state = 0 /* active */ LIMIT +?5)
  UNION ALL SELECT * FROM (SELECT id, n, place, state FROM members WHERE owner = ?1 AND key = ?2 AND state = 1 /* parallel */ LIMIT +?5)
  UNION ALL SELECT * FROM (SELECT id, n, place, state FROM members WHERE owner = ?1 AND key = ?2 AND state = 2 /* waiting */ AND place <= ?3 LIMIT +?5)
) AS m CROSS JOIN tasks AS t ON t.n = m.n
WHERE t.phase = 1 /* leased */ OR m.state = 1 /* parallel */ OR (m.place, m.id) < (?3, ?4)`

// EarlierJobs returns some of the open jobs that keep q's job from starting here: leased and parallel jobs,
// and due jobs that precede it in the group. A lease of the job itself counts too.
func (s *TaskTable) EarlierJobs(ctx context.Context, q *replica.OrderQuestion) ([]replica.EarlierJob, error) {
	earlier, err := sqlrows.Collect(ctx, s.shortQuery, earlierJobsSQL, func(r scanner) (e replica.EarlierJob, _ error) {
		var id []byte
		err := r.Scan(&id, &e.IsLeased)
		copy(e.ID[:], id)
		return e, err
	}, q.Owner, q.Group.Key, q.Group.Place, q.ID[:], maxEarlierJobs)
	return earlier, s.readError("read a group", err)
}

// MaxParallelCount is the maximum value of Blocker.Parallel.
const MaxParallelCount = maxCounted

// Blocker is what the held jobs of a group wait for.
type Blocker struct {
	Parallel int     // the number of open jobs with the mode jobs.Parallel
	Job      jobs.ID // one of the parallel jobs, or else the job that is leased, ready or waiting for a retry
}

const countParallelSQL = `SELECT count(*) FROM (SELECT 1 FROM members WHERE owner = ? AND key = ? AND state = 1 /* parallel */ LIMIT ?)`

// Blocker returns what the held jobs of an owner's group wait for. If a job that the caller saw as held has
// become ready since, the result may be that job itself, or zero.
func (s *TaskTable) Blocker(ctx context.Context, owner, key string) (b Blocker, err error) {
	f, err := readFront(ctx, s.shortQuery, groupKey{owner, key})
	switch {
	case err != nil:
	case f.next.state == memberParallel:
		b.Job = f.next.id
		err = s.read.QueryRowContext(ctx, countParallelSQL, owner, key, MaxParallelCount).Scan(&b.Parallel)
	case len(f.active) > 0:
		b.Job = f.active[0].id
	default:
		b.Job = f.next.id
	}
	return b, s.readError("read a group", err)
}

// MaxHeldCount is the maximum result of CountHeld.
const MaxHeldCount = maxCounted

// A waiting member is either held or waiting for a retry, so the query also checks the phase.
const countHeldSQL = `
SELECT count(*) FROM (
  SELECT 1 FROM members AS m CROSS JOIN tasks AS t ON t.n = m.n WHERE m.owner = ? AND m.key = ? AND m.state = 2 /* waiting */ AND t.phase = 5 /* held */ LIMIT ?)`

// CountHeld returns the number of held jobs in an owner's group, up to MaxHeldCount.
func (s *TaskTable) CountHeld(ctx context.Context, owner, key string) (n int64, err error) {
	err = s.read.QueryRowContext(ctx, countHeldSQL, owner, key, MaxHeldCount).Scan(&n)
	return n, s.readError("count held jobs", err)
}

const firstHeldSQL = `
SELECT j.id, ` + taskColumns + ` FROM (SELECT n FROM tasks WHERE ` + inHeldPhase + ` AND kind = ?1 ORDER BY n LIMIT ?3) AS h
CROSS JOIN tasks AS t ON t.n = h.n CROSS JOIN jobs AS j ON j.n = t.n WHERE ?2 IN ('', t.owner) LIMIT ?4`

// FirstHeld calls visit for up to limit held jobs of a kind, the oldest first. With an owner, it visits
// that owner's jobs among the kind's first 10,000.
func (s *TaskTable) FirstHeld(ctx context.Context, kind, owner string, limit int, visit func(jobs.ID, *jobs.Task)) error {
	err := s.eachRow(ctx, firstHeldSQL, func(r scanner) error {
		id, t, err := scanTaskWithID(r)
		if err == nil {
			visit(id, &t.Task)
		}
		return err
	}, kind, owner, maxCounted, limit)
	return s.readError("list held jobs", err)
}
