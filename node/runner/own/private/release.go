package private

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"workmanager/node/runner/journal"
)

// 0.2.0 and 0.3.0 keep the results of runs only in the database, from which package legacy imports them. Every build
// rewrites the node's lock file when it opens the database, and this build then records the file's stamp: its
// modification time and the process ID in it. A stamp that differs from the record therefore shows that such a
// release has opened the database.
const (
	openedName  = dataName + "/opened"  // holds the recorded stamp
	changedName = dataName + "/changed" // exists if this build has found that the recorded stamp no longer matches
)

// HasReleaseChanges reports whether 0.2.0 or 0.3.0 has opened the database in the state directory dir
// since ClearReleaseChanges.
func HasReleaseChanges(dir string) bool {
	if !HasDatabase(dir) {
		return false
	}
	opened, _ := os.ReadFile(filepath.Join(dir, openedName)) // 0.2.0 and 0.3.0 do not write it
	return string(opened) != lockStamp(dir) || journal.Stat(filepath.Join(dir, changedName)).Exists()
}

// ClearReleaseChanges records that the changes are imported. It has no effect while 0.2.0 or 0.3.0 hosts the node.
func ClearReleaseChanges(dir string) {
	_ = os.Remove(filepath.Join(dir, changedName)) // at worst the import is repeated
}

// markOpened records that this build has opened the database. hadChanges is what HasReleaseChanges returned before that.
func markOpened(dir string, hadChanges bool) {
	if hadChanges && os.WriteFile(filepath.Join(dir, changedName), nil, 0o600) != nil {
		return
	}
	_ = os.WriteFile(filepath.Join(dir, openedName), []byte(lockStamp(dir)), 0o600) // at worst the import is repeated
}

func lockStamp(dir string) string {
	return fmt.Sprintln(journal.Stat(filepath.Join(dir, lockName)).Mtime, readLock(dir))
}

// BlobPath returns the file in which the database of the state directory dir keeps a large blob.
func BlobPath(dir, hexSum string) string {
	return filepath.Join(dir, dataName, "content", hexSum[:2], hexSum)
}

// DatabaseSize returns the bytes of the node's files in the state directory dir.
func DatabaseSize(dir string) (size int64) {
	_ = filepath.WalkDir(filepath.Join(dir, dataName), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			size += journal.Stat(path).Size
		}
		return nil // an unreadable file counts as 0 bytes
	})
	return size
}
