package durable

import (
	"os"
	"syscall"
)

// LockMode is the mode of a flock(2) lock. The lock lasts until Release, or until all copies of its file are closed.
type LockMode int

// The lock modes.
const (
	Shared    LockMode = syscall.LOCK_SH
	Exclusive LockMode = syscall.LOCK_EX
)

// ErrLocked means that another open file has a conflicting lock.
const ErrLocked = syscall.EWOULDBLOCK

// Lock waits for an exclusive lock on f.
func Lock(f *os.File) error {
	for {
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != syscall.EINTR {
			return err
		}
	}
}

// TryLock takes or converts the lock on f without waiting. An error other than ErrLocked usually
// means that the file system has no locks. A failed conversion may lose the previous lock.
func TryLock(f *os.File, mode LockMode) error {
	return syscall.Flock(int(f.Fd()), int(mode)|syscall.LOCK_NB)
}

// Release unlocks and closes f. After Close alone, a child process that another goroutine
// is starting would keep the lock until its exec, and a following TryLock could fail.
func Release(f *os.File) error {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // some file systems have no locks
	return f.Close()
}
