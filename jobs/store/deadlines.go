package store

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// The table tasks has the program jobs. In phases 1 (leased) and 2 (waiting to retry), tasks.due is the
// deadline in LeaseTime, a clock that does not jump. For an ended job, tasks.due is when the blobs
// (input and output) expire, by the wall clock.

const (
	deadlinesSQL   = `SELECT ` + taskColumns + ` FROM tasks AS t WHERE t.due >= ?1 AND t.due <= ?2 AND t.phase IN (1, 2) ORDER BY t.due LIMIT ?3`
	hasDeadlineSQL = `SELECT EXISTS (SELECT 1 FROM tasks WHERE due >= ?1 AND due <= ?2 AND (phase IN (1, 2) OR due < ?3))`
	timedTasksSQL  = `SELECT ` + taskColumns + ` FROM jobs AS j CROSS JOIN tasks AS t ON t.n = j.n WHERE j.rank = 0 AND j.home = '' AND t.phase IN (1, 2)`
	oldBlobsSQL    = `SELECT ` + taskColumns + ` FROM tasks AS t WHERE t.due <= ?1 AND t.phase NOT IN (1, 2) ORDER BY t.due LIMIT ?2`
	hasOldBlobSQL  = `SELECT EXISTS (` + oldBlobsSQL + `)`

	// dueSlice bounds the jobs that one transaction changes.
	dueSlice = 256
	// maxDrift is how far LeaseTime may differ from the wall clock without an alignment.
	maxDrift = 250 * time.Millisecond
	// maxRescan bounds the age of the expired blobs that a search for deadlines reads. Expired blobs
	// stay in the same index for as long as the peer is down.
	maxRescan = time.Minute
)

// ExpireLeases ends the leases and retry delays due by now, a LeaseTime. An idle call only reads.
func (s *Leases) ExpireLeases(ctx context.Context, now time.Time) error {
	if err := s.Err(); err != nil {
		return err
	}
	var found bool
	err := s.lookup(ctx, hasDeadlineSQL, s.deadlinesFrom.Load(), micros(now), micros(now.Add(-maxRescan))).Scan(&found)
	if err != nil || !found {
		return s.readError("look for expired leases", err)
	}
	err = s.changeDue(ctx, (*writer).endDeadline, deadlinesSQL, s.deadlinesFrom.Load(), micros(now))
	if err == nil {
		s.deadlinesFrom.Store(micros(now))
	}
	return err
}

func (w *writer) endDeadline(t *taskRow) error {
	if t.Phase == jobs.Paused {
		t.Phase, t.Due = jobs.Ready, time.Time{}
		return w.saveTask(t)
	}
	r, err := scanRow(w.once.row(rowByNSQL, t.n))
	if err != nil {
		return err
	}
	if refusal, ok := w.s.Refusal(r.job.ID); ok && refusal.Attempt == t.Attempt { // the worker gave up after a refused output, and did not crash
		t.Task = t.HandBack()
		return w.saveAndReplicate(t)
	}
	t.Task = t.Task.Lose(w.s.LeaseTime())
	_, err = w.endAttempt(t, r, t.Tries[len(t.Tries)-1].Error, w.stamp())
	return err
}

// ExpireBlobs deletes the outputs, and the inputs of failed jobs, that are older than
// Options.KeepContents at now. An idle call only reads.
func (s *Leases) ExpireBlobs(ctx context.Context, now time.Time) error {
	if err := s.Err(); err != nil {
		return err
	}
	var found bool
	if err := s.lookup(ctx, hasOldBlobSQL, micros(now), 1).Scan(&found); err != nil || !found {
		return s.readError("look for expired outputs", err)
	}
	return s.changeDue(ctx, (*writer).expireBlobs, oldBlobsSQL, micros(now))
}

// SetPeerClock records the peer's time, for the expiry of the blobs of jobs that end from now on.
func (s *Leases) SetPeerClock(t time.Time) { s.peerClock.Store(micros(t)) }

// keepUntil returns the expiry of the blobs of a job that ended at doneAt. In a pair the age counts
// from the later clock, since the clock that set doneAt may have been behind.
func (w *writer) keepUntil(doneAt time.Time) time.Time {
	if w.paired() {
		doneAt = instant(max(micros(doneAt), micros(w.s.opt.Now()), w.s.peerClock.Load()))
	}
	return doneAt.Add(w.s.opt.KeepContents)
}

func (w *writer) expireBlobs(t *taskRow) error {
	if t.Phase == jobs.Over {
		if t.output != nil && !t.Expired { // change the row, so that the expiry is replicated
			r, err := scanRow(w.once.row(rowByNSQL, t.n))
			if err != nil {
				return err
			}
			_, _, _, err = w.change(r.job.ID, jobs.Job.Expire)
			return err
		}
		if err := w.dropAllRefs(t); err != nil {
			return err
		}
		t.Expired = t.output != nil
	}
	t.Due = time.Time{}
	return w.saveTask(t)
}

// changeDue applies change to the tasks of a query until none is left. The last parameter of the
// query is its limit, which changeDue adds to args.
func (s *Leases) changeDue(ctx context.Context, change func(*writer, *taskRow) error, query string, args ...any) error {
	args = append(args, dueSlice)
	for more := true; more; {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := s.write(ctx, dueSlice, func(w *writer) error {
			due, err := w.queryTasks(query, args...)
			for i := 0; i < len(due) && err == nil; i++ {
				err = change(w, &due[i])
			}
			more = len(due) == dueSlice
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) queryTasks(query string, args ...any) (tasks []taskRow, _ error) {
	if err := w.flushTasks(); err != nil {
		return nil, err
	}
	return sqlrows.Collect(context.Background(), w.conn.QueryContext, query, func(r scanner) (taskRow, error) { return scanTask(r) }, args...)
}

// AlignLeases moves LeaseTime and all deadlines by as much as the wall clock has jumped, and returns
// the distance. AlignLeases must not run concurrently with ExpireLeases.
func (s *Leases) AlignLeases(ctx context.Context) (time.Duration, error) {
	now, jump := s.clock.read()
	if jump.Abs() <= maxDrift {
		return 0, nil
	}
	from := s.deadlinesFrom.Swap(0)
	return jump, s.write(ctx, dueSlice, func(w *writer) error {
		tasks, err := w.queryTasks(deadlinesSQL, from, micros(now.Add(2*jobs.MaxTaskLease)), -1)
		s.clock.offset.Add(int64(jump))
		for i := 0; i < len(tasks) && err == nil; i++ {
			t := &tasks[i]
			t.Due = t.Due.Add(jump)
			if t.By == s.opt.Node && !t.Since.IsZero() {
				t.Since = t.Since.Add(jump)
			}
			err = w.saveTask(t)
		}
		return err
	})
}

// ResumeLeases corrects the deadlines after this node was stopped or frozen: see jobs.Task.Resume. The
// change is not replicated, so that the peer's renewals and expiries win. An idle call only reads.
func (s *Leases) ResumeLeases(ctx context.Context, extend bool) error {
	var changed []int64
	now := s.LeaseTime()
	err := s.eachRow(ctx, timedTasksSQL, func(r scanner) error {
		t, err := scanTask(r)
		if !t.Resume(now, extend).Due.Equal(t.Due) {
			changed = append(changed, t.n)
		}
		return err
	})
	if err != nil {
		return s.readError("read the leases", err)
	}
	for some := range slices.Chunk(changed, dueSlice) {
		err := s.write(ctx, len(some), func(w *writer) error {
			for _, n := range some {
				t, found, err := w.taskOf(n)
				if found {
					t.Task = t.Resume(s.LeaseTime(), extend)
					err = w.saveTask(&t)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
