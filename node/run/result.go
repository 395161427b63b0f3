package run

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/internal/legacy"
	"workmanager/node/run/journal"
)

// This file saves the result of a successful attempt. An output goes to the node, and to stdout or the
// job's target (file of --out). The job's entry in the journal, the run's log on this machine, keeps a
// resumed run from repeating the job. e.Frontend is set for "workmanager parallel".

// maxJournalOutput is the largest output kept in the journal.
const maxJournalOutput = 4 << 10

// stampResult describes a successful attempt in the job's entry. A program given the input's name
// may change or remove the file, and the result then belongs to the file's new state.
func (e *engine) stampResult(ctx context.Context, j *job, result *agent.Result) error {
	before, size := j.entry.Input, result.Output.Size()
	j.bytes, j.entry.Size, j.entry.IsStored = size, size, true
	if j.IsFile && !e.isInputInArgs {
		return nil // the slot has verified the file was unchanged while being read
	}
	after, err := e.stampInput(ctx, j, &j.entry)
	if err != nil {
		return err
	}
	j.entry.Input = after
	j.hasChangedInput = before.Exists() && !after.HasSameMetadata(before)
	if (j.hasChangedInput || e.Frontend != nil) && size <= maxJournalOutput {
		j.entry.Output = bytes.Clone(result.Output.Bytes)
	}
	if j.hasChangedInput && e.Frontend == nil && size > 0 && after.Exists() && !after.IsDir && after.Mtime != before.Mtime {
		e.changedInputNotice.Do(func() {
			e.Observer.Notice(fmt.Sprintf("note: %s changed while its job ran; the job is assumed to have changed it", j.name))
		})
	}
	return nil
}

// recordResult records a job as done. After changing the input, a job must not run again, even
// after a power cut, unless a Frontend resumes only on request.
func (e *engine) recordResult(j *job) error {
	if err := e.record(j, legacy.Done); err != nil || !j.hasChangedInput || e.Frontend != nil {
		return err
	}
	if err := e.journal.Sync(); err != nil {
		return e.abort(err)
	}
	return nil
}

// placeResult writes an output to the job's target, unless the program has written the target itself.
func (e *engine) placeResult(ctx context.Context, j *job, result *agent.Result) error {
	t, out := j.target, result.Output
	now := journal.Stat(t.Name)
	wrote := now.Exists() && now != *j.targetWas
	if wrote && out.Size() > 0 {
		e.logStdout(j, out, out.Size())
		return finalError{fmt.Errorf("the program wrote %s itself and also printed %s; the file was kept. Remove --out, or let the program write only to stdout", t.Name, jobs.Plural(out.Size(), "byte"))}
	}
	// A program such as make does not rewrite an up-to-date file.
	j.entry.WroteTarget = wrote || out.Size() == 0 && now.Exists() && (j.wroteTarget || e.writesTargets.Load() || j.namesTarget())
	if j.entry.WroteTarget {
		e.writesTargets.Store(true)
		j.isTargetWritten, j.bytes = true, now.Size
		return e.recordResult(j)
	}

	content, err := e.digest(j, out)
	if err != nil {
		return err
	}
	isDelivered := e.canSkipUpload(content.Size)
	j.targetWas = nil // the file is about to change
	j.entry.SHA512, j.entry.IsStored = content.Sum.String(), !isDelivered
	isOnlyCopy := isDelivered || t.IsOpen() // an output too large for memory is in the temporary file
	switch {
	case t.IsOpen():
	case out.Bytes != nil:
		err = t.FillBytes(out.Bytes)
	default:
		err = t.Fill(func(w io.Writer) error {
			_, err := out.WriteTo(w)
			return err
		})
	}
	// The entry precedes the rename, so a job whose output file exists never runs again.
	if err == nil || !isDelivered {
		if err := e.recordResult(j); err != nil {
			return err
		}
	}
	if err == nil {
		err = t.Commit(isDelivered)
	}
	if j.isTargetWritten, j.placeError = err == nil, err; err != nil && isOnlyCopy {
		return finalError{err}
	}
	if j.entry.Input.IsDir && err == nil { // the target may be inside the input
		if j.entry.Input, err = e.stampInput(context.WithoutCancel(ctx), j, nil); err == nil {
			err = e.recordResult(j)
		}
		if err != nil {
			return err
		}
	}
	if isOnlyCopy {
		result.Close()
		result.Output = openOutput(t.Name, content.Size)
	}
	if isDelivered {
		result.Delivered = &content
	} else if result.Output == nil {
		return fmt.Errorf("%s was removed before its upload", t.Name)
	}
	return nil
}

// canSkipUpload reports whether the node needs no copy of an output file of the given size.
func (e *engine) canSkipUpload(size int64) bool {
	if e.Inbox == "" { // with --key, other machines need the node's copy
		return e.Key == "" && e.exceedsNodeLimit(size)
	}
	return e.Key == "" && size > maxBatchedOutput || size > e.MaxOutput
}

// openOutput returns a file as an output, or nil if the file cannot be opened.
func openOutput(name string, size int64) *command.Output {
	f, err := os.Open(name)
	if err != nil {
		return nil
	}
	return command.FileOutput(f, size)
}

// restoreResult rebuilds a result recorded in the journal but, because the process died, never
// received by the node. The result is nil if the output is lost.
func (e *engine) restoreResult(j *job) *agent.Result {
	j.bytes = j.entry.Size
	if j.target != nil {
		if j.isTargetWritten = e.hasRecordedTarget(j); !j.isTargetWritten && j.entry.WroteTarget {
			return nil
		}
	}
	if hasWholeOutput(&j.entry) {
		return &agent.Result{Output: command.BytesOutput(j.entry.Output)}
	}
	if !j.isTargetWritten {
		return nil
	}
	result := &agent.Result{Output: openOutput(j.target.Name, j.entry.Size)}
	if result.Output == nil {
		return nil
	}
	if e.canSkipUpload(j.entry.Size) {
		result.Delivered = new(recordedContent(&j.entry))
	}
	return result
}

func hasWholeOutput(e *legacy.Entry) bool { return int64(len(e.Output)) == e.Size }

func recordedContent(e *legacy.Entry) jobs.Content {
	sum, _ := jobs.ParseValue(e.SHA512) // the zero value matches no file
	return jobs.Content{Sum: sum, Size: e.Size}
}

func (e *engine) hasRecordedTarget(j *job) bool {
	if !j.entry.WroteTarget {
		return j.target.Has(recordedContent(&j.entry))
	}
	s := journal.Stat(j.target.Name)
	j.bytes = s.Size
	return s.Exists()
}

// keepOutput buffers an output, accepted by the node, until the job's turn to be printed.
func (e *engine) keepOutput(j *job) (state, error) {
	result := j.result
	j.result, j.failure = nil, nil
	defer result.Close()
	switch {
	case j.isPrinted && j.target == nil:
		return stateDone, nil
	case j.target == nil:
		if e.backlog.hold(j, result.Output) {
			result.Output = nil
		}
		return statePrint, nil
	case j.isTargetWritten:
		return stateDone, nil
	case j.placeError != nil:
		return 0, j.placeError
	}
	return stateCollect, nil
}
