package command

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// BackdateTime is how far Command.ListChanges moves the modification time of a new file into the past.
// Timestamps are coarse, and would miss an edit right after the file was written.
const BackdateTime = 2 * time.Second

// fileState identifies one version of a file.
type fileState struct {
	mode         uint32
	inode        uint64
	size         int64
	mtime, ctime int64
}

// snapshot describes the entries below a directory, except caches.
type snapshot struct {
	files map[string]fileState
	dirs  map[string]bool // true if empty
}

// watchChanges returns a function that lists, in order, the files below dir that were created, changed
// or removed since this call. A directory is listed only if empty before or after.
// In an overlay, merely opening a file for writing changes the inode and ctime, so both are ignored.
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
	s := snapshot{map[string]fileState{}, map[string]bool{}}
	var walk func(dir string)
	walk = func(dir string) {
		entries, _ := os.ReadDir(filepath.Join(root, dir)) // an unreadable directory counts as empty
		s.dirs[dir] = len(entries) == 0
		for _, e := range entries {
			name := path.Join(dir, e.Name())
			file := filepath.Join(root, name)
			var stat unix.Stat_t
			switch {
			case IsCache(e.Name()):
			case e.IsDir():
				walk(name)
			case unix.Lstat(file, &stat) == nil:
				if backdate && e.Type().IsRegular() && time.Since(time.Unix(stat.Mtim.Unix())) < BackdateTime {
					stat.Mtim = unix.NsecToTimespec(stat.Mtim.Nano() - int64(BackdateTime))
					_ = unix.UtimesNano(file, []unix.Timespec{stat.Atim, stat.Mtim}) // otherwise only such an edit is missed
					_ = unix.Lstat(file, &stat)
				}
				if isOverlay {
					stat.Ino, stat.Ctim = 0, unix.Timespec{}
				}
				s.files[name] = fileState{uint32(stat.Mode), uint64(stat.Ino), stat.Size, stat.Mtim.Nano(), stat.Ctim.Nano()}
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
