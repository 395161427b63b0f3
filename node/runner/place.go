package runner

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/rules"
)

// This file writes the output of a job to its target.

// writeTarget writes the output of a successful attempt to the job's target, and records the job as done. If no copy of the
// output is stored, it sets x.Delivered to the output's hash and size.
func (r *Recorder) writeTarget(j *Job, x *execution) (err error) {
	t, size := j.Target, x.StdoutSize
	if j.Record.Sum, err = r.digester.sum(x); err != nil {
		return err
	}

	j.attempts.targetBefore = nil // the file is about to change
	j.Record.Output = journal.Blob{Size: size}

	// isCopied: the journal or the node gets a copy of the output. wasSpilled: the output was too large for memory, and is
	// already in the target's temporary file.
	isCopied, wasSpilled := size <= r.maxCopy, t.IsOpen()
	if isCopied {
		if err := r.storeOutput(j, x.Output); err != nil {
			return err
		}
	}

	if !wasSpilled {
		err = fillTarget(t, x.Output)
	}

	// An old target that equals the new output needs no backup. That happens when a power cut loses a job's last record.
	if err == nil && x.verdict.KeepsOldTarget && !t.Has(jobs.Content{Sum: j.Record.Sum, Size: size}) {
		if err := r.keepOldTarget(j); err != nil {
			return joberr.Final(err)
		}
	}

	if err == nil || isCopied { // the record precedes the rename, so a job whose target exists never runs again
		if err := r.writeDone(j, x); err != nil {
			return err
		}
	}

	if err == nil {
		err = t.Commit(!isCopied)
	}
	if err != nil && isCopied && !wasSpilled {
		j.PlaceErr = err
		return nil
	}
	if err != nil {
		r.FailWithoutAttempt(j, err)
		return joberr.Final(err)
	}

	if err := r.restampDirectory(j); err != nil {
		return err
	}

	if !isCopied {
		x.Delivered = &jobs.Content{Sum: j.Record.Sum, Size: size}
	}
	if wasSpilled && r.cfg.Node != "" { // the node reads the output from its file
		x.Result.Close()
		x.Output, err = openTarget(j)
	}
	return err
}

// backupName returns the first free name of the form NAME.~N~.
func backupName(name string) string {
	backup := name + ".~1~"
	for n := 2; Exists(backup); n++ {
		backup = fmt.Sprintf("%s.~%d~", name, n)
	}
	return backup
}

// KeepBackup renames a file to its backupName, and returns that name.
func KeepBackup(name string) (string, error) {
	backup := backupName(name)
	path, err := filepath.EvalSymlinks(name) // leave a link in place, since the new file will be written through it
	if err != nil {
		return "", err
	}
	err = os.Rename(path, backup)
	if errors.Is(err, syscall.EXDEV) && path != name {
		return KeepBackup(path)
	}
	return backup, err
}

// keepOldTarget renames a job's existing target to a backup, and warns.
func (r *Recorder) keepOldTarget(j *Job) error {
	name := j.Target.Name
	backup, err := KeepBackup(name)
	if err != nil {
		return fmt.Errorf("keep the old %s, which the program may have written: %w", name, err)
	}
	r.resultWarnings.warn(fmt.Sprintf("%s: the output replaces %s, which the program may have written earlier; kept the old file as %s", j.Name, name, backup))
	return nil
}

// SetAside renames the result files that an earlier attempt left unfinished to backups. They are not deleted, since
// someone else may have written them.
func (r *Recorder) SetAside(j *Job) error {
	names := j.attempts.namesToBackUp
	j.attempts.namesToBackUp = nil

	for _, name := range names {
		if (returnMatcher{r.tracker}).mayBeForeign(j.JobSpec, name) {
			r.resultWarnings.warn(fmt.Sprintf("%s: an attempt that may have begun %s was cut off, so the job runs again; left the file in place, since it may be another program's", j.Name, name))
			continue
		}

		backup := backupName(name)
		switch err := os.Rename(name, backup); {
		case errors.Is(err, fs.ErrNotExist): // another job with the same pattern has already renamed it
		case err != nil:
			return fmt.Errorf("keep the old %s, which may be incomplete: %w", name, errors.Unwrap(err))
		default:
			r.resultWarnings.warn(fmt.Sprintf("%s: an attempt that began %s was cut off, so the job runs again; kept the old file as %s", j.Name, name, backup))
		}
	}

	return nil
}

func fillTarget(t *output.Target, out *command.Output) error {
	if out.Bytes != nil {
		return t.FillBytes(out.Bytes)
	}
	return t.Fill(func(w io.Writer) error {
		_, err := out.WriteTo(w)
		return err
	})
}

// openTarget returns a job's target as its output.
func openTarget(j *Job) (*command.Output, error) {
	f, err := os.Open(j.Target.Name)
	if err != nil {
		return nil, fmt.Errorf("%s was removed before its upload", j.Target.Name)
	}
	return command.FileOutput(f, j.Record.Output.Size), nil
}

// restampDirectory records the state of an input directory again, since the target may be inside it.
func (r *Recorder) restampDirectory(j *Job) (err error) {
	if !j.Record.Input.IsDir {
		return nil
	}
	if j.Record.Input, err = r.stamper.stampInput(j.JobSpec, journal.Stamp{}); err != nil {
		return err
	}
	return r.Write(j, journal.Done)
}

// ProtectTarget applies JudgeTarget to an existing target, before a worker's output replaces it.
func (r *Recorder) ProtectTarget(j *Job, content jobs.Content) error {
	if j.Target == nil || j.Record.WroteTarget || !j.Record.Target.Exists() {
		return nil
	}

	if j.Target.Has(content) {
		if j.Origin == FromWorker {
			_ = os.Chtimes(j.Target.Name, time.Time{}, time.Now()) // with the old mtime, --update would run the job again
		}
		return nil
	}

	e, v := rules.Evidence{Name: j.Name, Result: new(exec.Result)}, rules.Verdict{}
	r.gatherTarget(j, &e)
	v.JudgeTarget(&e, content.Size)
	for _, text := range v.Warnings {
		r.resultWarnings.warn(text)
	}

	j.Record.WroteTarget = v.Placement == rules.InTarget
	if v.KeepsOldTarget {
		return r.keepOldTarget(j)
	}
	return v.Err
}
