package output

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// maxFileSyncs is the number of files or directories above which one sync of the whole file system is cheaper.
const maxFileSyncs = 64

// Stage holds files in hidden directories until all of them have arrived. It keeps no file open.
type Stage struct {
	// Owner is a name from which the names of the directories derive. A later Stage with the same Owner therefore finds
	// the directories of a killed run.
	Owner string

	dirs    map[string]*os.File // the locked directories, by their parents
	count   int                 // number of files added
	changed map[string]bool     // the directories that Move has changed
}

// stageName returns the name of a Stage's directory. n is above 0 only if another process is using the same Owner.
func stageName(owner string, n int) string {
	sum := sha256.Sum256([]byte(owner))
	return fmt.Sprintf(".workmanager-%x-%d.part", sum[:8], n)
}

// openDir returns the Stage's directory in parent.
func (s *Stage) openDir(parent string) (string, error) {
	for n := 0; s.dirs[parent] == nil; n++ {
		path := filepath.Join(parent, stageName(s.Owner, n))
		err := os.Mkdir(path, 0o777)
		if errors.Is(err, fs.ErrExist) {
			if !removeAbandoned(path) {
				continue
			}
			err = os.Mkdir(path, 0o777)
		}
		if err != nil {
			return "", err
		}
		dir, err := os.Open(path)
		if err != nil {
			return "", err
		}
		_ = durable.TryLock(dir, durable.Exclusive) // some file systems have no locks
		if s.dirs == nil {
			s.dirs = map[string]*os.File{}
		}
		s.dirs[parent] = dir
	}
	return s.dirs[parent].Name(), nil
}

// removeAbandoned removes the directory of a Stage unless it is in use, and reports whether it did.
func removeAbandoned(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	if errors.Is(durable.TryLock(dir, durable.Exclusive), durable.ErrLocked) {
		return false
	}
	return os.RemoveAll(path) == nil
}

// RemoveLeftovers removes what a killed run has staged for the same Owner. It looks in dir, which is a relative path, and
// in each of its parents.
func (s *Stage) RemoveLeftovers(dir string) {
	for ; ; dir = filepath.Dir(dir) {
		removeAbandoned(filepath.Join(dir, stageName(s.Owner, 0)))
		if dir == filepath.Dir(dir) {
			return
		}
	}
}

// Add stores content below the directory parent, and returns the path of the file. The file has the
// permissions of info, plus read and write for its owner, less the umask.
func (s *Stage) Add(parent string, info fs.FileInfo, content io.Reader) (string, error) {
	dir, err := s.openDir(parent)
	if err != nil {
		return "", withoutPath(err)
	}
	if volume, err := disk.Stat(dir); err == nil && info.Size() > volume.Free {
		return "", fmt.Errorf("the file has %s, and the disk has %s free", humanize.IBytes(uint64(info.Size())), humanize.IBytes(uint64(volume.Free)))
	}
	s.count++
	path := filepath.Join(dir, strconv.Itoa(s.count))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm()|0o600)
	if err != nil {
		return "", withoutPath(err)
	}
	_, err = io.Copy(f, content)
	if err == nil && s.shouldSyncEach(s.count) {
		err = f.Sync()
	}
	return path, withoutPath(cmp.Or(err, f.Close()))
}

func (*Stage) shouldSyncEach(count int) bool { return count <= maxFileSyncs || !canSyncFileSystem }

// SyncFiles makes the content of the added files durable.
func (s *Stage) SyncFiles() error {
	if s.shouldSyncEach(s.count) {
		return nil
	}
	return s.syncFileSystems()
}

func (s *Stage) syncFileSystems() (err error) {
	for parent := range s.dirs {
		err = cmp.Or(err, syncFileSystem(parent))
	}
	return err
}

// Move renames an added file to path, whose directory is created if needed. The file inherits the permissions of any file
// it replaces.
func (s *Stage) Move(staged, path string) error {
	if old, err := os.Stat(path); err == nil {
		_ = os.Chmod(staged, old.Mode().Perm()) // some file systems have no permissions
	}
	if err := s.MakeDir(filepath.Dir(path)); err != nil {
		return withoutPath(err)
	}
	err := os.Rename(staged, path)
	if errors.Is(err, syscall.EXDEV) {
		return copyAcrossDevices(staged, path)
	}
	return errors.Unwrap(err)
}

// MakeDir creates a directory if needed. It notes the directory for SyncNames, and also each parent that gets a new entry.
func (s *Stage) MakeDir(dir string) error {
	if s.changed[dir] {
		return nil
	}
	if s.changed == nil {
		s.changed = map[string]bool{}
	}
	for d := dir; !s.changed[d]; d = filepath.Dir(d) {
		s.changed[d] = true
		if _, err := os.Stat(d); err == nil {
			break
		}
	}
	return os.MkdirAll(dir, 0o777)
}

// copyAcrossDevices replaces path by a copy of a file on another file system.
func copyAcrossDevices(from, path string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	t := &Target{Name: path}
	defer t.Discard()
	copied, err := t.Create()
	if err != nil {
		return err
	}
	if _, err := io.Copy(copied, f); err != nil {
		return err
	}
	_ = copied.Chmod(info.Mode().Perm()) // some file systems have no permissions
	_ = os.Chtimes(copied.Name(), time.Time{}, info.ModTime())
	return t.Commit(true)
}

// SyncNames makes the names of the moved files durable.
func (s *Stage) SyncNames() error {
	if !s.shouldSyncEach(len(s.changed)) {
		return s.syncFileSystems()
	}
	for dir := range s.changed {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// Discard removes the directories, with the files that were not moved.
func (s *Stage) Discard() {
	for _, dir := range s.dirs {
		_ = os.RemoveAll(dir.Name()) // the next Stage of the owner removes the rest
		_ = dir.Close()
	}
	*s = Stage{Owner: s.Owner}
}
