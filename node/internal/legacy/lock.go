package legacy

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"syscall"

	"workmanager/jobs/durable"
)

// The journal is the file that records a run's progress. Several invocations (processes) may share a run.
// Named locks are POSIX record locks on single bytes of the journal. The kernel reports the holder
// of a lock, and releases the lock when the holder dies. The locks exclude only other processes,
// and closing any descriptor of the file releases all locks.

func lockRange(name string, kind int16) *syscall.Flock_t {
	sum := sha256.Sum256([]byte(name))
	return &syscall.Flock_t{Type: kind, Whence: io.SeekStart, Start: int64(binary.BigEndian.Uint64(sum[:]) >> 2), Len: 1}
}

// TryLock takes a named lock. If another process holds the lock, TryLock returns false and the
// holder's process ID.
func (j *Journal) TryLock(name string) (holder int, ok bool) {
	err := syscall.FcntlFlock(j.log.Fd(), syscall.F_SETLK, lockRange(name, syscall.F_WRLCK))
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		if holder, held := lockHolder(j.log, name); held {
			return holder, false
		}
		return j.TryLock(name)
	}
	return 0, true // a file system without locks must not prevent a run
}

func (j *Journal) Unlock(name string) {
	_ = syscall.FcntlFlock(j.log.Fd(), syscall.F_SETLK, lockRange(name, syscall.F_UNLCK)) // Close releases the lock at the latest
}

func lockHolder(f *os.File, name string) (pid int, held bool) {
	l := lockRange(name, syscall.F_WRLCK)
	err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, l)
	return int(l.Pid), err == nil && l.Type != syscall.F_UNLCK
}

// invocationLock names the lock held by a live invocation.
func invocationLock(id string) string { return "invocation " + id }

// tryFlock takes or converts the flock on the file with a run's name, which every invocation holds shared.
// The result is false if another process has a conflicting lock; a failed conversion loses the previous lock.
func tryFlock(f *os.File, mode durable.LockMode) bool {
	return !errors.Is(durable.TryLock(f, mode), durable.ErrLocked)
}
