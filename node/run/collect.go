package run

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/internal/legacy"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/web/client"
)

// This file prints an output, or writes the output to the job's target (file of --out). The node stores
// the outputs. The journal, the run's log on this machine, has each job's size, hash and input state.

// maxFetches is how often a completed job's output may be unavailable before counting as lost.
const maxFetches = 3

// collect delivers the output of a job completed by an earlier invocation or a worker.
func (e *engine) collect(ctx context.Context, j *job) (state, error) {
	if j.isReused {
		j.bytes = j.entry.Size
		if p := e.returned.Unmatched(".", j.returns); p != nil && e.Key == "" {
			return e.replaceOutput(j, "no file matches --return "+p.Glob)
		}
		if j.target != nil && e.hasRecordedTarget(j) {
			return stateDone, nil
		}
		if j.entry.WroteTarget {
			return e.replaceOutput(j, "the program wrote "+j.target.Name+", and that file is gone")
		}
		if hasWholeOutput(&j.entry) && j.target == nil {
			j.held = command.BytesOutput(j.entry.Output)
			e.backlog.add(j.held)
			return statePrint, nil
		}
	}
	if j.status.Task == nil {
		status, err := e.queue.Status(ctx, j.status.ID, 0)
		if err != nil {
			return 0, err
		}
		if e.observe(j, status); status.Rank != jobs.Completed {
			return stateDispatch, nil
		}
	}
	if j.status.Task == nil {
		return e.replaceOutput(j, "the job was purged")
	}
	content := j.status.Task.Output
	j.bytes = content.Size
	isNew := j.entry.State != legacy.Done
	if isNew {
		if next, err := e.reviewResult(ctx, j); err != nil || next != stateCollect {
			return next, err
		}
	}
	next := stateDone
	switch {
	case j.target != nil && (j.entry.WroteTarget || j.target.Has(content)):
	case j.status.Task.Expired && content.Size > 0 || j.fetchErrors >= maxFetches:
		return e.replaceOutput(j, "the stored output has expired or is damaged")
	case content.Size > e.MaxOutput && !(j.target != nil && e.LiftOutLimit): // a worker accepts any size up to the node's limit
		return 0, e.tooLarge()
	case j.target != nil:
		err := e.limitIO(ctx, func() error {
			if err := j.target.Fill(func(w io.Writer) error { return e.fetch(ctx, j, w) }); err != nil {
				return err
			}
			return j.target.Commit(false)
		})
		if err != nil {
			return 0, err
		}
	default:
		if err := e.prefetch(ctx, j); err != nil {
			return 0, err
		}
		next = statePrint
	}
	if !isNew {
		return next, nil
	}
	j.entry.Size, j.entry.IsStored = content.Size, !j.status.Task.Expired
	if j.target != nil {
		j.entry.SHA512 = content.Sum.String()
	}
	return next, e.record(j, legacy.Done)
}

// reviewResult checks a result that the node has and the journal lacks. stateCollect means valid.
func (e *engine) reviewResult(ctx context.Context, j *job) (state, error) {
	s := &j.status
	if j.wasDoneBefore && !j.hasHistory {
		// The job is from an earlier release or another machine, or a power cut lost the journal entry.
		now, err := e.stampInput(ctx, j, &j.entry)
		if err != nil {
			return 0, err
		}
		if j.entry.Input, j.entry.IsFile = now, j.IsFile || now.Exists(); e.Key == "" && now.Ctime > s.DoneAt.UnixNano() {
			return e.redo(j)
		}
	}
	if j.target != nil && j.bytes == 0 { // a worker on the same file system may have written the target
		now := journal.Stat(j.target.Name)
		j.entry.WroteTarget = now.Size > 0 && (now.Ctime > s.CreatedAt.UnixNano() || j.namesTarget())
	}
	if !e.Shared && !j.isAttached {
		return stateCollect, nil
	}
	stored := s.Stderr
	if !s.HasStderr {
		var err error
		if stored, err = e.queue.Stderr(ctx, s.ID); err != nil {
			return 0, err
		}
	}
	stderr, lost := agent.CutLostFiles(stored)
	if len(lost) == 0 {
		if !j.wasDoneBefore || j.hasHistory {
			e.log(j, stderr)
		}
		return stateCollect, nil
	}
	// The program wrote files that stayed on the worker. Without stdout, the files are the result.
	if !e.Elsewhere && j.bytes == 0 {
		if err := e.switchToLocal(j, lost); err != nil {
			return 0, err
		}
		if e.Key == "" {
			return e.redo(j)
		}
	}
	e.log(j, stderr)
	e.updateSummary(func(sum *Summary) { sum.LostFiles = append(sum.LostFiles, lost...) })
	if j.target != nil && slices.Contains(lost, filepath.Clean(j.target.Name)) {
		return 0, fmt.Errorf("the program wrote %s on a worker, where the file was deleted; let the program write to stdout, or run it on this machine", j.target.Name)
	}
	j.entry.LostFiles = lost
	return stateCollect, nil
}

// switchToLocal keeps the remaining jobs from workers, because the command writes files.
func (e *engine) switchToLocal(j *job, lost []string) (err error) {
	e.localOnlyOnce.Do(func() {
		close(e.localOnly)
		e.Observer.Notice(fmt.Sprintf("%s: the program wrote files on a worker (%s), and only stdout comes back; the remaining jobs run on this machine",
			j.name, strings.Join(lost, ", ")))
		err = e.journal.MarkLocalOnly()
	})
	return err
}

// replaceOutput runs a completed job again because the output is unavailable.
func (e *engine) replaceOutput(j *job, reason string) (state, error) {
	if e.Key != "" {
		return 0, fmt.Errorf("the job was done before, but %s, and with --key no job runs twice; use another --key", reason)
	}
	j.fetchErrors = 0
	e.noteRedo(j, reason)
	return e.redo(j)
}

func (e *engine) noteRedo(j *job, reason string) {
	e.redoNotice.Do(func() { e.Observer.Notice(fmt.Sprintf("%s: %s; such jobs run again", j.name, reason)) })
}

func (e *engine) fetch(ctx context.Context, j *job, w io.Writer) error {
	if j.bytes == 0 {
		return nil
	}
	if j.status.Output != nil {
		_, err := w.Write(j.status.Output)
		return err
	}
	err := e.queue.Output(ctx, j.status.ID, w)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted || errors.Is(err, client.ErrDamaged) {
		j.fetchErrors++
	}
	return err
}

// prefetch downloads a small output early, to overlap the downloads.
func (e *engine) prefetch(ctx context.Context, j *job) error {
	if j.bytes > command.MemoryBytes || !e.backlog.hasRoom() {
		return nil
	}
	if j.bytes == 0 || j.status.Output != nil {
		j.held = command.BytesOutput(j.status.Output)
		e.backlog.add(j.held)
		return nil
	}
	var buf bytes.Buffer
	if err := e.limitIO(ctx, func() error {
		buf.Grow(int(j.bytes))
		return e.fetch(ctx, j, &buf)
	}); err != nil {
		return err
	}
	j.held = command.BytesOutput(buf.Bytes())
	e.backlog.add(j.held)
	return nil
}

// print writes a job's output to stdout, but nothing unless the whole output is available.
func (e *engine) print(ctx context.Context, j *job) (state, error) {
	if j.isPrinted {
		return stateDone, nil
	}
	var from io.Reader = j.held
	if j.held == nil {
		spool := output.Spool{Dir: e.State}
		defer spool.Close()
		if err := e.fetch(ctx, j, &spool); err != nil {
			return 0, err
		}
		from = spool.Reader()
	}
	if e.sink != nil {
		j.isPrinted = true
		if err := e.sink.End(&Execution{Input: j.Record, IsStored: true, Stdout: from}); err != nil {
			return 0, e.abort(err)
		}
	} else if j.held != nil && j.held.Size() == 0 {
		return stateDone, nil
	} else if _, err := io.Copy(e.Stdout, output.TagLines(from, e.tagOf(j.Record))); err != nil { // no later output could be written either
		return 0, e.abort(errors.New("write the output: " + err.Error()))
	}
	return stateDone, nil
}

const (
	// maxHeldBytes bounds the outputs buffered in memory, and maxHeldFiles the outputs buffered in
	// files. Other outputs are fetched from the node when due.
	maxHeldBytes = 64 << 20
	maxHeldFiles = 64
)

// backlog accounts for the outputs waiting to be printed.
type backlog struct {
	maxFiles int

	mu    sync.Mutex // guards the rest
	bytes int
	files int
}

func (b *backlog) hasRoom() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes < maxHeldBytes
}

// hold makes out the held output of j, and reports whether there was room.
func (b *backlog) hold(j *job, out *command.Output) bool {
	b.mu.Lock()
	hasRoom := out.Bytes != nil && b.bytes < maxHeldBytes || out.Bytes == nil && b.files < b.maxFiles
	b.mu.Unlock()
	if hasRoom {
		j.held = out
		b.add(out)
	}
	return hasRoom
}

func (b *backlog) add(out *command.Output) { b.count(out, 1) }

func (b *backlog) drop(j *job) {
	if j.held != nil {
		b.count(j.held, -1)
		_ = j.held.Close() // the output was only read
		j.held = nil
	}
}

func (b *backlog) count(out *command.Output, sign int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if out.Bytes != nil {
		b.bytes += sign * cap(out.Bytes)
	} else {
		b.files += sign
	}
}
