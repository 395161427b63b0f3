package legacy

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"workmanager/jobs/lib/durable"
	"workmanager/node/runner/journal"
)

const (
	idLength   = 32         // length of a run's identity
	nameLength = 26         // length of its random name
	suffix     = ".journal" // turns the path of a name file into that of the run's journal
)

// oldRun is the content of a run's two files.
type oldRun struct {
	*history
	id, name string
	created  time.Time
	stamp    journal.Stamp // stamp of the journal file
}

// listNameFiles returns the paths of the name files in the state directory.
func listNameFiles(state string) (paths []string) {
	entries, _ := os.ReadDir(state) // the run reports an unreadable directory
	for _, e := range entries {
		if len(e.Name()) == idLength && strings.Trim(e.Name(), "0123456789abcdef") == "" && e.Type().IsRegular() {
			paths = append(paths, filepath.Join(state, e.Name()))
		}
	}
	return paths
}

// lockNameFiles opens and locks the name files of the inactive runs. The caller closes them, also after an error.
func lockNameFiles(state string) (files []*os.File, _ error) {
	for _, path := range listNameFiles(state) {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		switch {
		case errors.Is(err, fs.ErrNotExist): // the run has just finished
		case err != nil:
			return files, err
		case tryLock(f):
			files = append(files, f)
		default:
			_ = f.Close() // the file was not used
		}
	}
	return files, nil
}

// readRuns reads the runs of the name files that still exist and have a name.
func readRuns(files []*os.File) (runs []*oldRun, _ error) {
	for _, f := range files {
		name := readName(f)
		if name == "" || !isLinked(f) {
			continue
		}
		r := &oldRun{
			history: newHistory(), id: filepath.Base(f.Name()), name: name,
			created: time.Unix(0, journal.Stat(f.Name()).Mtime), stamp: journal.Stat(f.Name() + suffix),
		}
		log, err := os.Open(f.Name() + suffix)
		if err == nil {
			err = r.replay(log)
			_ = log.Close() // the file was only read
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // 0.2.0 had no journals
			return nil, err
		}
		runs = append(runs, r)
	}
	return runs, nil
}

// readName returns the name in a name file, or "" if the file is empty or damaged.
func readName(f *os.File) string {
	text, _ := io.ReadAll(io.NewSectionReader(f, 0, 100)) // an unreadable name is a missing name
	name, _, isWhole := strings.Cut(string(text), " ")    // a process ID follows
	if !isWhole || len(name) != nameLength {
		return ""
	}
	return name
}

// isLinked reports whether f is still the file at its path.
func isLinked(f *os.File) bool {
	opened, err := f.Stat()
	if err != nil {
		return false
	}
	current, err := os.Stat(f.Name())
	return err == nil && os.SameFile(opened, current)
}

// tryLock reports whether no other process has a lock on f. It reports true on a file system without locks.
func tryLock(f *os.File) bool {
	return !errors.Is(durable.TryLock(f, durable.Exclusive), durable.ErrLocked)
}

// remove deletes the files of a run, whose name file is locked. The name file is emptied first: a name without a journal
// would look like a run of 0.2.0.
func remove(f *os.File) error {
	if err := errors.Join(f.Truncate(0), f.Sync()); err != nil {
		return err
	}
	for _, path := range []string{f.Name() + suffix, f.Name() + suffix + ".new", f.Name()} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// usesRemoteNode reports whether the run has --node. For a run without a journal that is unknown.
func (r *oldRun) usesRemoteNode() bool { return r.first != nil && r.first.Node != "" }

// tagHash returns the part after "~" in the run's tag.
func (r *oldRun) tagHash() string {
	if r.isKeyed() {
		return keyHash(r.first.Key)
	}
	return nameHash(r.name)
}
