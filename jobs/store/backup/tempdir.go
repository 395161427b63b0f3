package backup

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"workmanager/jobs/lib/durable"
	"workmanager/jobs/store/internal/datadir"
)

// tempDir is a directory that is locked while its backup runs. If the backup is killed,
// datadir.ClearBackups or removeStaleCopies deletes the directory.
type tempDir struct {
	path string
	lock *os.File
}

func newTempDir(parent, prefix string) (tempDir, error) {
	path, err := os.MkdirTemp(parent, prefix+"*")
	if err != nil {
		return tempDir{}, err
	}
	d := tempDir{path: path}
	if d.lock, err = datadir.Lock(path, nil); err != nil {
		d.remove()
		return tempDir{}, err
	}
	durable.InheritOwner(parent, d.lock.Name(), path)
	return d, nil
}

// remove does nothing for the zero value.
func (d tempDir) remove() {
	if d.path != "" {
		_ = os.RemoveAll(d.path) // datadir.ClearBackups deletes any remainder
	}
	if d.lock != nil {
		_ = d.lock.Close() // nothing was written
	}
}

// removeStaleCopies deletes the database copies that this user's killed commands have left in parent, which other
// users may share.
func removeStaleCopies(parent string) {
	entries, _ := os.ReadDir(parent) // no directory, nothing to delete
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), datadir.StreamPrefix) {
			continue
		}
		fi, err := e.Info()
		if err != nil || int(fi.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			continue
		}
		dir := filepath.Join(parent, e.Name())
		if datadir.FileSize(dir, datadir.LockFile) > 0 { // otherwise its creator is about to lock it
			_ = datadir.RemoveUnlocked(dir) // the next command tries again
		}
	}
}
