package run

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// This file writes the output of a job to its target.

// place writes the output of a successful attempt to the job's target, and records the job as done. If only
// the target has the output, x.Delivered describes it.
func (r *recorder) place(j *job, x *execution) (err error) {
	t, size := j.target, x.StdoutSize
	if j.record.Sum, err = r.digester.sum(x); err != nil {
		return err
	}
	j.attempts.targetBefore = nil // the file is about to change
	j.record.Output = journal.Blob{Size: size}
	isCopied, wasSpilled := size <= r.maxCopy, t.IsOpen()
	if isCopied {
		if err := r.storeOutput(j, x.Output); err != nil {
			return err
		}
	}
	if !wasSpilled {
		err = fillTarget(t, x.Output)
	}
	// An identical target is not worth keeping. It appears when a power cut loses a job's last record.
	if err == nil && x.verdict.KeepsOldTarget && !t.Has(jobs.Content{Sum: j.record.Sum, Size: size}) {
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
		j.attempts.placeErr = err
		return nil
	}
	if err != nil {
		r.failWithoutAttempt(j, err)
		return joberr.Final(err)
	}
	if err := r.restampDirectory(j); err != nil {
		return err
	}
	if !isCopied {
		x.Delivered = &jobs.Content{Sum: j.record.Sum, Size: size}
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
	for n := 2; exists(backup); n++ {
		backup = fmt.Sprintf("%s.~%d~", name, n)
	}
	return backup
}

// keepBackup renames a file to its backupName, and returns that name.
func keepBackup(name string) (string, error) {
	backup := backupName(name)
	path, err := filepath.EvalSymlinks(name) // a new file is written through a link
	if err != nil {
		return "", err
	}
	err = os.Rename(path, backup)
	if errors.Is(err, syscall.EXDEV) && path != name {
		return keepBackup(path)
	}
	return backup, err
}

// keepOldTarget gives a job's target another name.
func (r *recorder) keepOldTarget(j *job) error {
	name := j.target.Name
	backup, err := keepBackup(name)
	if err != nil {
		return fmt.Errorf("keep the old %s, which the program may have written: %w", name, err)
	}
	r.doubts.warn(fmt.Sprintf("%s: the output replaces %s, which the program may have written earlier; kept the old file as %s", j.name, name, backup))
	return nil
}

// SetAside gives other names to the results that an attempt began, and that someone else may have written since.
func (r *recorder) setAside(j *job) error {
	names := j.attempts.setAside
	j.attempts.setAside = nil
	for _, name := range names {
		backup := backupName(name)
		switch err := os.Rename(name, backup); {
		case errors.Is(err, fs.ErrNotExist): // another job has the same pattern
		case err != nil:
			return fmt.Errorf("keep the old %s, which may be incomplete: %w", name, errors.Unwrap(err))
		default:
			r.doubts.warn(fmt.Sprintf("%s: an attempt that began %s was cut off, so the job runs again; kept the old file as %s", j.name, name, backup))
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
func openTarget(j *job) (*command.Output, error) {
	f, err := os.Open(j.target.Name)
	if err != nil {
		return nil, fmt.Errorf("%s was removed before its upload", j.target.Name)
	}
	return command.FileOutput(f, j.record.Output.Size), nil
}

// restampDirectory records the state of an input directory again, since the target may be inside it.
func (r *recorder) restampDirectory(j *job) (err error) {
	if !j.record.Input.IsDir {
		return nil
	}
	if j.record.Input, err = r.stamper.stampInput(j.jobSpec, journal.Stamp{}); err != nil {
		return err
	}
	return r.write(j, journal.Done)
}
