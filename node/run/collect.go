package run

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/rules"
	"workmanager/node/run/shared"
)

// This file fetches the outputs of a run from its node.

// collect fetches an output that an earlier invocation or a worker has produced.
func (b *nodeBackend) collect(ctx context.Context, j *job, remote *shared.Job) error {
	if err := b.run.Describe(ctx, remote); err != nil {
		return err
	}
	content := remote.Status.Task.Output
	j.bytes = content.Size
	isRecorded := j.record.State == journal.Done
	if !isRecorded {
		if err := b.recorder.setAside(j); err != nil {
			return err
		}
		j.record.Target = journal.Stat(j.outputName())
		if err := b.review(ctx, j, remote); err != nil {
			return err
		}
		if err := b.protectTarget(j, content); err != nil {
			return err
		}
	}
	if err := b.fetch(ctx, j, remote, content); err != nil {
		return err
	}
	if j.target != nil && !j.record.WroteTarget {
		if err := b.recorder.book.noteDelivered(j); err != nil {
			return err
		}
	}
	if isRecorded {
		return nil
	}
	j.record.Output, j.record.Sum = journal.Blob{Size: content.Size}, content.Sum
	if !remote.Status.Task.Expired {
		j.record.Output.Location = journal.AtNode
	}
	return b.recorder.write(j, journal.Done)
}

// protectTarget applies JudgeTarget to an existing target, before a worker's output replaces it.
func (b *nodeBackend) protectTarget(j *job, content jobs.Content) error {
	if j.target == nil || j.record.WroteTarget || !j.record.Target.Exists() {
		return nil
	}
	if j.target.Has(content) {
		if j.origin == fromWorker {
			_ = os.Chtimes(j.target.Name, time.Time{}, time.Now()) // otherwise --update repeats the job
		}
		return nil
	}
	e, v := rules.Evidence{Name: j.name, Result: new(exec.Result)}, rules.Verdict{}
	b.recorder.gatherTarget(j, &e)
	v.JudgeTarget(&e, content.Size)
	for _, text := range v.Warnings {
		b.doubts.warn(text)
	}
	j.record.WroteTarget = v.Placement == rules.InTarget
	if v.KeepsOldTarget {
		return b.recorder.keepOldTarget(j)
	}
	return v.Err
}

var errNoOutput = &rules.LostResult{Cause: rules.Removed, Text: "the stored output has expired or is damaged"}

// fetch writes the output to the job's target. A small output for stdout is downloaded early, to overlap the downloads.
func (b *nodeBackend) fetch(ctx context.Context, j *job, remote *shared.Job, content jobs.Content) error {
	hasTarget := j.target != nil
	isLimited := !hasTarget || !b.cfg.LiftOutLimit
	switch {
	case hasTarget && j.record.WroteTarget, hasTarget && j.target.Has(content):
		return nil
	case remote.IsOutputLost():
		return errNoOutput
	case isLimited && content.Size > b.cfg.MaxOutput: // a worker accepts any size up to the node's limit
		return rules.OutputTooLarge(b.cfg.MaxOutput)
	case hasTarget:
		return b.run.Download(ctx, func() error {
			if err := j.target.Fill(func(w io.Writer) error { return b.copyOutput(ctx, j, remote, w) }); err != nil {
				return err
			}
			return j.target.Commit(false)
		})
	case content.Size > command.MemoryBytes || !b.printer.backlog.hasRoom():
		return nil
	case content.Size == 0 || remote.Status.Output != nil:
		b.printer.backlog.hold(j, command.BytesOutput(remote.Status.Output))
		return nil
	}
	return b.run.Download(ctx, func() error {
		buf := bytes.NewBuffer(make([]byte, 0, content.Size))
		err := b.copyOutput(ctx, j, remote, buf)
		if err == nil {
			b.printer.backlog.hold(j, command.BytesOutput(buf.Bytes()))
		}
		return err
	})
}

func (b *nodeBackend) copyOutput(ctx context.Context, j *job, remote *shared.Job, w io.Writer) error {
	if j.bytes == 0 {
		return nil
	}
	return b.run.Fetch(ctx, remote, w)
}

// review checks a result that the node has and the journal lacks.
func (b *nodeBackend) review(ctx context.Context, j *job, remote *shared.Job) (err error) {
	record, status := j.record, &remote.Status
	j.origin = fromWorker
	if remote.WasCompleted {
		j.origin = fromEarlier
	}
	// The job is from an earlier release or another machine, or a power cut has lost its record.
	isStranger := remote.WasCompleted && !j.reason.ContinuesRecord()
	if isStranger {
		if record.Input, err = b.planner.stamp(ctx, j, record.Input); err != nil {
			return err
		}
		record.IsFile = j.IsFile || record.Input.Exists()
		if b.cfg.Key == "" && record.Input.Ctime > status.DoneAt.UnixNano() {
			return &rules.LostResult{Cause: rules.Rejected, Text: "the input has changed"}
		}
	}
	record.WroteTarget = j.target != nil && j.bytes == 0 && hasOwnTarget(j, status.CreatedAt) // a worker may share this file system
	if !b.cfg.Shared && !remote.MayHaveRunOnWorker() {
		return nil
	}
	stored, err := b.run.Stderr(ctx, remote)
	if err != nil {
		return err
	}
	stderr, lost := exec.CutLostFiles(stored)
	if len(lost) > 0 {
		return b.reviewLostFiles(j, stderr, lost)
	}
	if !isStranger {
		b.printer.logRemote(j, stderr)
	}
	return nil
}

// reviewLostFiles handles a job that has left files on a worker. Without stdout, the files were its result.
func (b *nodeBackend) reviewLostFiles(j *job, stderr []byte, lost []string) error {
	if !b.cfg.Elsewhere && j.bytes == 0 {
		if b.run.KeepFromWorkers() {
			b.cfg.Observer.Notice(fmt.Sprintf("%s: the program wrote files on a worker (%s), and only stdout comes back; the remaining jobs run on this machine",
				j.name, strings.Join(lost, ", ")))
			if err := b.ledger.appendEvent(journal.Event{Type: journal.EventLocalOnly}); err != nil {
				return err
			}
		}
		if b.cfg.Key == "" {
			return &rules.LostResult{Cause: rules.Rejected, Text: "the files are on a worker"}
		}
	}
	b.printer.logRemote(j, stderr)
	j.record.LostFiles = lost
	if j.target != nil && slices.Contains(lost, filepath.Clean(j.target.Name)) {
		return fmt.Errorf("the program wrote %s on a worker, where the file was deleted; let the program write to stdout, or run it on this machine", j.target.Name)
	}
	return nil
}

func (b *nodeBackend) openOutput(ctx context.Context, j *job) (io.ReadCloser, error) {
	for remote := j.remote.Load(); j.held == nil; {
		spool := &output.Spool{Dir: b.cfg.TempDir}
		err := b.copyOutput(ctx, j, remote, spool)
		if err == nil {
			return readCloser{spool.Reader(), spool}, nil
		}
		_ = spool.Close() // the file has no name
		if err := b.run.BackOff(ctx, remote, err); err != nil {
			return nil, err
		}
		if err := b.drive(ctx, j, remote); err != nil {
			return nil, err
		}
	}
	return io.NopCloser(j.held), nil
}

type readCloser struct {
	io.Reader
	io.Closer
}
