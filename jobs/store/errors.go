package store

import (
	"errors"
	"fmt"

	"modernc.org/sqlite"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/datadir"
)

// SQLite's primary result codes that the store handles, from sqlite3.h.
const (
	codeBusy     = 5
	codeReadOnly = 8
	codeIOErr    = 10
	codeCorrupt  = 11
	codeFull     = 13
	codeNotADB   = 26

	codeIOErrShmSize = 19<<8 | codeIOErr // the -shm file could not grow because the disk is full
	codeIOErrInPage  = 34<<8 | codeIOErr // a write to the mapped -shm file faulted, as on a full btrfs
	codeIOErrRdLock  = 9<<8 | codeIOErr
	codeIOErrLock    = 15<<8 | codeIOErr
	codeIOErrShmLock = 20<<8 | codeIOErr
	codeIOErrShmMap  = 21<<8 | codeIOErr
)

// errFailed is returned to callers after a fatal error, and wraps the cause for the log.
var errFailed = jobs.Errorf(jobs.CodeUnavailable, "the disk failed or the database is damaged: this node is stopping; use the other node").Retry(fullRetryAfter)

// errDiskFull is returned to callers if a commit lacks space.
var errDiskFull = jobs.Errorf(jobs.CodeDiskFull, "the disk is full: nothing was written; free some space; reads still work").Retry(fullRetryAfter)

// errLocked is returned to callers while another process holds SQLite's write lock.
var errLocked = jobs.Errorf(jobs.CodeBusy, "the database is locked by another process, such as sqlite3 in a transaction: nothing was written; reads still work").Retry(busyRetryAfter)

// errStuck is returned to callers while the writer has been on one batch for stuckThreshold.
var errStuck = jobs.Errorf(jobs.CodeUnavailable, "this node has not finished a commit for %v: its disk is stalled, or it gets no CPU time; try again, or use the other node", stuckThreshold).Retry(busyRetryAfter)

// errMoved is returned to callers while the database is not at its path. It omits the path, because /readyz is public.
var errMoved = jobs.Errorf(jobs.CodeUnavailable, "this node's database was deleted, moved or replaced: its log names the file; reads still work; use the other node").Retry(busyRetryAfter)

// ErrInUse means that another process has locked the data directory.
var ErrInUse = datadir.ErrInUse

// sqliteCode returns the extended result code of err, or 0 if err is not an SQLite error.
func sqliteCode(err error) int {
	if e, ok := errors.AsType[*sqlite.Error](err); ok {
		return e.Code()
	}
	return 0
}

// isFatal reports whether the file can no longer be trusted after err.
func isFatal(err error) bool {
	code := sqliteCode(err)
	switch code & 0xff {
	case codeIOErr:
		return !isDiskFull(err)
	case codeCorrupt, codeNotADB, codeReadOnly:
		return true
	}
	return errors.Is(err, errGrowth)
}

// isDiskFull reports whether err means that the disk or the database is full.
func isDiskFull(err error) bool {
	code := sqliteCode(err)
	return code&0xff == codeFull || code == codeIOErrShmSize || code == codeIOErrInPage || errors.Is(err, errDiskFull)
}

// isLocked reports whether err means that another connection holds a lock. The store has one writing
// connection, so the other belongs to another process.
func isLocked(err error) bool { return sqliteCode(err)&0xff == codeBusy }

// translateError turns a known SQLite error into a *jobs.Error, and wraps any other error with the operation.
func translateError(doing string, err error) error {
	if err == nil {
		return nil
	}
	switch {
	case isDiskFull(err):
		return errDiskFull
	case isLocked(err):
		return fmt.Errorf("%s: %w: %w", doing, errLocked, err)
	case isFatal(err):
		return fmt.Errorf("%s: %w: %w", doing, errFailed, err)
	}
	return fmt.Errorf("%s: %w", doing, err)
}

// isLockingFailure reports whether SQLite failed to lock or map a file.
func isLockingFailure(err error) bool {
	code := sqliteCode(err)
	return code == codeIOErrLock || code == codeIOErrRdLock || code == codeIOErrShmLock || code == codeIOErrShmMap
}
