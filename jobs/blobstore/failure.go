package blobstore

import (
	"errors"
	"fmt"
	"os"
	"time"

	"workmanager/jobs"
)

// maxFailureTime is how long writes may fail before the directory counts as unwritable.
const maxFailureTime = 10 * time.Second

// DiskError is a failure of the file system, other than a lack of space.
type DiskError struct{ error }

func (e DiskError) Unwrap() error { return e.error }

// writeFailure is a period in which no file could be written. The zero value means that the last write succeeded.
type writeFailure struct {
	since   time.Time
	shard   byte  // of the last failed write, or 0 if that failed before it had a hash
	lasting error // the last error, once the period has exceeded maxFailureTime
}

// WriteError returns an error if every write has failed for 10 s, as with a directory of another user or without file
// descriptors. A lack of space does not count. Only TryWrite clears the error.
func (f *Files) WriteError() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failure.lasting
}

// HasWriteFailed reports whether a write has failed, and no later write has shown that the fault is over.
func (f *Files) HasWriteFailed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.failure.since.IsZero()
}

// TryWrite writes and deletes a file where the last write failed, and updates WriteError.
func (f *Files) TryWrite() {
	f.mu.Lock()
	sum := jobs.Value{f.failure.shard} // no blob has this hash, so Sweep deletes the file after a crash
	f.mu.Unlock()

	err := f.writeTrialFile(sum)
	if errors.As(err, new(DiskError)) {
		f.recordWrite(sum, err)
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.failure = writeFailure{}
}

func (f *Files) writeTrialFile(sum jobs.Value) error {
	p, err := f.newPartialUpload()
	if err != nil {
		return err
	}
	defer p.remove()

	if _, err := p.file.Write(make([]byte, SmallBytes+1)); err != nil {
		return wrapDiskError("write blob", err)
	}
	if err := p.file.Sync(); err != nil {
		return wrapDiskError("write blob", err)
	}
	if err := p.rename(sum); err != nil {
		return err
	}
	_ = os.Remove(f.path(sum)) // the write has succeeded, and the next start deletes a leftover file
	return nil
}

// recordWrite records the outcome of writing the file of a blob. It ignores errors of the sender, and refusals.
func (f *Files) recordWrite(sum jobs.Value, err error) {
	isFailure := errors.As(err, new(DiskError))
	if isFailure && !f.HasWriteFailed() {
		f.opt.Log.Error("cannot write a blob file", "dir", f.dir, "err", err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	// If only some subdirectories are unwritable, the writes to the others must not make WriteError alternate.
	if err == nil && f.failure.lasting == nil {
		f.failure = writeFailure{}
	}
	if !isFailure {
		return
	}

	if f.failure.since.IsZero() {
		f.failure.since = time.Now()
	}
	f.failure.shard = sum[0]
	if time.Since(f.failure.since) >= maxFailureTime {
		f.failure.lasting = fmt.Errorf("inputs and outputs above %s cannot be written to %s: %w", formatSize(SmallBytes), f.dir, err)
	}
}
