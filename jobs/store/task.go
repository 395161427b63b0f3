package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
)

// A program job has a row in the table jobs like a hash job, so keys, lists, owners and retention work
// the same for all jobs. The rest is called the task, and is kept apart because attempts change with
// every lease: the table tasks has the attempts and input and output hashes, and actions has the command.

type taskRow struct {
	jobs.Task
	n        int64
	kind     string
	owner    string
	priority int
	tally    int64
	input    []byte // SHA-512 of the blob, nil if the blob is empty
	output   []byte
	files    []byte // concatenated hashes of the attached files, without duplicates

	smallInput, smallOutput []byte // see smallblobs.go; nil if the row has none
}

// inputSums returns the hashes of the input and the attached files.
func (t *taskRow) inputSums() [][]byte {
	out := make([][]byte, 0, 1+len(t.files)/sumBytes)
	if t.input != nil {
		out = append(out, t.input)
	}
	return slices.AppendSeq(out, slices.Chunk(t.files, sumBytes))
}

const sumBytes = len(jobs.Value{})

const (
	taskColumns = `t.n, t.kind, t.owner, t.priority, t.phase, t.due, t.attempt, t.input, t.input_size, t.output, t.output_size, t.files, t.info, t.tally, t.small_input, t.small_output`
	rowByNSQL   = `SELECT ` + rowColumns + ` FROM jobs WHERE n = ?`
)

// scanTask reads taskColumns. If other columns precede taskColumns, they are scanned into first.
func scanTask(r scanner, first ...any) (taskRow, error) {
	var t taskRow
	var owner sql.NullString
	var due sql.NullInt64
	var info []byte
	if err := r.Scan(append(first, &t.n, &t.kind, &owner, &t.priority, &t.Phase, &due, &t.Attempt, &t.input, &t.Input.Size, &t.output, &t.Output.Size, &t.files, &info, &t.tally, &t.smallInput, &t.smallOutput)...); err != nil {
		return taskRow{}, err
	}
	if err := json.Unmarshal(info, &t.Task); err != nil {
		return taskRow{}, fmt.Errorf("decode a program job: %w", err)
	}
	t.owner, t.Due = owner.String, instant(due.Int64)
	t.normalize()
	return t, nil
}

// scanTaskWithID reads a job's ID and taskColumns.
func scanTaskWithID(r scanner) (id jobs.ID, t taskRow, err error) {
	var b []byte
	t, err = scanTask(scanFirst{r, &b})
	copy(id[:], b)
	return id, t, err
}

// Task returns a program job's task, without the action, or false for a hash job or a purged job.
func (s *TaskTable) Task(ctx context.Context, id jobs.ID) (jobs.Task, bool, error) {
	t, found, err := s.task(ctx, id)
	return t.Task, found, err
}

const taskByIDSQL = `SELECT ` + taskColumns + ` FROM jobs AS j JOIN tasks AS t ON t.n = j.n WHERE j.id = ?`

func (s *core) task(ctx context.Context, id jobs.ID) (taskRow, bool, error) {
	if err := s.Err(); err != nil {
		return taskRow{}, false, err
	}
	if l := s.leased.get(id); l != nil {
		return l.task.taskRow, true, nil
	}
	t, err := scanTask(s.lookup(ctx, taskByIDSQL, id[:]))
	if err == sql.ErrNoRows {
		return taskRow{}, false, nil
	}
	s.markDeletedOutput(&t.Task)
	return t, err == nil, s.readError("read a program job", err)
}

// syncTask updates the task after row n has changed, and drops the blob references no longer needed.
func (w *writer) syncTask(was, now *jobs.Job, n int64) error {
	if now.Purged || now.Kind == "" { // a hash job can replace a program job that has the same key
		return w.eraseTask(n)
	}
	if was.Rank == now.Rank && was.Expired == now.Expired {
		return nil
	}
	t, found, err := w.taskOf(n)
	if err != nil || !found {
		return err
	}
	if now.Expired {
		t.Expired, t.Due = true, time.Time{}
		return errors.Join(w.dropAllRefs(&t), w.saveTask(&t))
	}
	switch now.Rank {
	case jobs.Open: // a retry; checkRetryInputs has found the inputs
		if err := w.changeRole(&t, asRetryInput, asInput); err != nil {
			return err
		}
		t.Task = t.Reopen().Schedule(w.s.LeaseTime())
		t.OpenedAt = 0
		return w.saveTask(&t)
	case jobs.Failed:
		err = w.changeRole(&t, asInput, asRetryInput)
	default:
		err = w.dropInputRefs(&t)
	}
	if err != nil {
		return err
	}
	t.Phase, t.Due, t.Worker, t.Since, t.Done = jobs.Over, time.Time{}, "", time.Time{}, 0
	if now.Rank == jobs.Failed && len(t.inputSums()) > 0 || now.Rank == jobs.Completed && t.output != nil {
		t.Due = w.keepUntil(now.DoneAt)
	}
	return w.saveTask(&t)
}

// changeRole changes the role of the references to a job's input and attached files.
func (w *writer) changeRole(t *taskRow, from, to role) error {
	for _, sum := range t.inputSums() {
		if !t.isByHash(sum, from) {
			continue
		}
		if err := w.once.exec(changeRoleSQL, sum, t.owner, t.n, int(from), int(to)); err != nil {
			return err
		}
	}
	return nil
}

// checkRetryInputs returns an error if a failed program job no longer has its input and files.
func (w *writer) checkRetryInputs(j *jobs.Job) error {
	if j.Kind == "" {
		return nil
	}
	r, _, err := w.get(j.ID)
	if err != nil {
		return err
	}
	t, found, err := w.taskOf(r.n)
	if err != nil {
		return err
	}
	if !found || len(t.inputSums()) == 0 || t.smallInput != nil {
		return nil
	}
	var size int64 // the references are dropped together, so checking the first is enough
	err = w.once.scan(&size, refSizeSQL, t.inputSums()[0], t.owner, t.n, int(asRetryInput))
	if err == sql.ErrNoRows {
		return jobs.Errorf(jobs.CodeNotFailed, "job %s cannot be retried: %s; submit it again with its input", j.ID, w.s.whyNoInput(j))
	}
	return err
}

// eraseTask deletes the task of row n, and the client's pending uploads of its blobs.
func (w *writer) eraseTask(n int64) error {
	t, err := w.loadTask(n)
	if t == nil {
		return err
	}
	if err := w.dropAllRefs(&t.taskRow); err != nil {
		return err
	}
	w.leaveTally(&t.taskRow, t.Output.Size)
	for _, sum := range append(t.inputSums(), t.output) {
		if sum != nil {
			w.erased = append(w.erased, ownedBlob{t.owner, jobs.Value(sum)})
		}
	}
	return w.dropTask(t)
}

func (w *writer) dropAllRefs(t *taskRow) error {
	if err := w.dropInputRefs(t); err != nil {
		return err
	}
	return w.dropRef(t, t.output, asOutput)
}

func (w *writer) dropInputRefs(t *taskRow) error {
	for _, sum := range t.inputSums() {
		for _, r := range []role{asInput, asRetryInput} {
			if err := w.dropRef(t, sum, r); err != nil {
				return err
			}
		}
	}
	return nil
}
