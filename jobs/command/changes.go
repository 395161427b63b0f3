package command

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/lib/disk"
)

// BackdateTime is how far Command.ListChanges moves the modification time of a new file into the past.
// Timestamps are coarse, and would miss an edit right after the file was written.
const BackdateTime = 2 * time.Second

// snapshot describes the entries below a directory, except caches.
type snapshot struct {
	files map[string]disk.Stamp
	dirs  map[string]bool // the value is true if the directory is empty
}

// watchChanges returns a function that lists, in order, the files below dir that were created, changed
// or removed since this call. A directory that was created or removed is listed only if it has no entries.
// isOverlay means that dir is on an overlay file system. There, merely opening a file for writing changes its
// inode and ctime, so both are ignored.
func watchChanges(dir string, isOverlay bool) func() []string {
	before := takeSnapshot(dir, true, isOverlay)
	return func() (names []string) {
		after := takeSnapshot(dir, false, isOverlay)
		for _, pair := range [][2]snapshot{{before, after}, {after, before}} {
			for name, state := range pair[0].files {
				if pair[1].files[name] != state {
					names = append(names, name)
				}
			}
			for name, isEmpty := range pair[0].dirs {
				if _, exists := pair[1].dirs[name]; isEmpty && !exists {
					names = append(names, name+"/")
				}
			}
		}

		slices.Sort(names)
		return slices.Compact(names)
	}
}

// takeSnapshot describes root. With backdate, recent modification times are first moved into the past.
func takeSnapshot(root string, backdate, isOverlay bool) snapshot {
	s := snapshot{map[string]disk.Stamp{}, map[string]bool{}}
	var walk func(dir string)
	walk = func(dir string) {
		entries, _ := os.ReadDir(filepath.Join(root, dir)) // an unreadable directory counts as empty
		s.dirs[dir] = len(entries) == 0
		for _, e := range entries {
			name := path.Join(dir, e.Name())
			file := filepath.Join(root, name)
			switch {
			case IsCache(e.Name()):
			case e.IsDir():
				walk(name)
			default:
				stamp := disk.StampOf(file)
				mtime := time.Unix(0, stamp.Mtime)
				if backdate && e.Type().IsRegular() && time.Since(mtime) < BackdateTime {
					_ = os.Chtimes(file, time.Time{}, mtime.Add(-BackdateTime)) // on failure, only an edit right after the write is missed
					stamp = disk.StampOf(file)
				}
				if isOverlay {
					stamp = stamp.IgnoringOwner()
					stamp.Inode = 0
				}
				s.files[name] = stamp
			}
		}
	}

	walk(".")
	return s
}

// IsCache reports whether tools create a file or directory of this name only to run faster.
func IsCache(name string) bool {
	switch name {
	case "__pycache__", ".cache", ".pytest_cache", ".mypy_cache", ".ruff_cache", ".hypothesis", ".ccache", ".eslintcache", ".sass-cache", ".parcel-cache", ".DS_Store":
		return true
	}
	return strings.HasSuffix(name, ".pyc") || strings.HasSuffix(name, ".pyo")
}
