package exec

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// A work directory is locked while its process lives. On NFS and Lustre only the same mount of the same kernel sees
// that lock, so the directory's name records which processes can rely on the lock; see workDirOwner.
const (
	workDirPrefix  = "workmanager-jobs-"
	unlockedPrefix = "workmanager-new-" // prefix of a directory that is not locked yet

	// A directory in use is touched every touchInterval. Another process that cannot see the directory's lock deletes
	// the directory only after abandonedAge without a touch. The same host name with another boot ID does not prove that
	// the directory is left over from an earlier boot, because two machines or containers may have the same host name.
	touchInterval = time.Minute
	abandonedAge  = 10 * touchInterval
)

// MakeWorkDir creates a directory for jobs in root, and deletes those that killed processes of this
// machine have left there. The directory is in use until remove is called.
func MakeWorkDir(root string) (dir string, remove func(), err error) {
	return ownerAt(root).makeDir(root)
}

// workDirOwner holds the prefixes of the names of this machine's work directories.
type workDirOwner struct {
	host string // identifies the machine, and survives a reboot
	lock string // the host prefix plus the mount's ID, if any; processes with the same value see each other's locks
}

// localOwner owns the directories on a machine's own disk. The clients of an NFS server that exports
// the disk have other prefixes.
var localOwner = workDirOwner{host: workDirPrefix + "local-", lock: workDirPrefix + "local-"}

func ownerAt(root string) workDirOwner {
	if disk.IsLocal(root) {
		return localOwner
	}
	var stat unix.Stat_t
	_ = unix.Stat(root, &stat) // if this fails, so will creating the directory
	name, _ := os.Hostname()   // the boot ID still identifies a host without a name
	return networkOwner(name, fmt.Sprint(disk.BootID(), " ", stat.Dev))
}

// networkOwner returns the owner for a host name and one mount of a network file system.
func networkOwner(hostname, mount string) workDirOwner {
	host := fmt.Sprintf("%s%.4x-", workDirPrefix, sha256.Sum256([]byte(hostname)))
	return workDirOwner{host: host, lock: fmt.Sprintf("%s%.4x-", host, sha256.Sum256([]byte(mount)))}
}

func (o workDirOwner) makeDir(root string) (dir string, remove func(), err error) {
	o.removeAbandoned(root)
	made, err := os.MkdirTemp(root, unlockedPrefix)
	if err != nil {
		return "", nil, fmt.Errorf("create a directory for jobs: %w", err)
	}
	dir = filepath.Join(root, o.lock+strings.TrimPrefix(filepath.Base(made), unlockedPrefix))
	lock, err := openDir(made)
	if err == nil {
		_ = durable.TryLock(lock, durable.Exclusive) // if locks are unsupported, isAbandoned uses the directory's age
		err = os.Rename(made, dir)
	}
	if err != nil {
		_ = lock.Close() // may be nil
		return "", nil, errors.Join(fmt.Errorf("create a directory for jobs: %w", err), os.RemoveAll(made))
	}
	stopTouching := keepTouching(dir)
	return dir, func() {
		stopTouching()
		_ = os.RemoveAll(dir) // the next worker deletes whatever remains
		_ = lock.Close()
	}, nil
}

// keepTouching updates the modification time of dir until stop is called.
func keepTouching(dir string) (stop func()) {
	stopped := make(chan struct{})
	var toucher sync.WaitGroup
	toucher.Go(func() {
		for {
			select {
			case <-time.After(touchInterval):
				_ = os.Chtimes(dir, time.Time{}, time.Now()) // if the directory was deleted, the next job that needs it fails
			case <-stopped:
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		toucher.Wait()
	})
}

// removeAbandoned deletes the owner's directories in root whose process has ended, except other users'.
func (o workDirOwner) removeAbandoned(root string) {
	entries, _ := os.ReadDir(root) // the next worker tries again
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), o.host) {
			continue
		}
		dir, err := openDir(filepath.Join(root, e.Name()))
		if err != nil {
			continue
		}
		if isAbandoned(dir, strings.HasPrefix(e.Name(), o.lock)) {
			_ = os.RemoveAll(dir.Name()) // the next worker tries again
		}
		_ = dir.Close()
	}
}

// isAbandoned reports whether the process of a work directory has ended. It locks the directory.
func isAbandoned(dir *os.File, isLockVisible bool) bool {
	switch err := durable.TryLock(dir, durable.Exclusive); {
	case errors.Is(err, durable.ErrLocked):
		return false
	case err == nil && isLockVisible:
		return true
	}
	info, err := dir.Stat()
	return err == nil && time.Since(info.ModTime()) > abandonedAge
}

func openDir(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_DIRECTORY, 0)
}

// workRootOf returns the directory in which MakeWorkDir created an ancestor of path, or "".
func workRootOf(path string) string {
	i := strings.LastIndex(path, "/"+workDirPrefix)
	if i < 0 {
		return ""
	}
	return filepath.Dir(path[:i+1])
}
