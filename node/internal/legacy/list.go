package legacy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"workmanager/jobs/durable"
	"workmanager/node/run/journal"
)

// Info describes an unfinished run, from the run's two files: the name file and the journal of progress.
type Info struct {
	ID   string // the name of the name file: a hash of the command and the directory
	Name string // the content of the name file: the random seed of the jobs' idempotency keys
	// Invocation is the latest process of the run, or nil for a run begun by a release without journals.
	Invocation   *Invocation
	Began        time.Time
	Done, Failed int
	CutOff       int   // jobs whose invocation ended while the program was running
	Bytes        int64 // of the journal and of the outputs stored at the node
	PID          int   // of an active invocation, or 0
}

var nameFilePattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// List returns the unfinished runs in dir, oldest first. The calling process must have no Journal
// open, since closing any descriptor of a file releases the process's fcntl locks on the file.
func List(dir string) ([]Info, error) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the runs: %w", err)
	}
	var runs []Info
	for _, file := range files {
		if !nameFilePattern.MatchString(file.Name()) {
			continue
		}
		info, err := describe(filepath.Join(dir, file.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a run may finish meanwhile
			return nil, fmt.Errorf("list the runs: %w", err)
		}
		if info != nil {
			runs = append(runs, *info)
		}
	}
	slices.SortFunc(runs, func(a, b Info) int { return a.Began.Compare(b.Began) })
	return runs, nil
}

// describe returns nil for a finished run.
func describe(path string) (*Info, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info := &Info{ID: filepath.Base(path), Began: time.Unix(0, journal.Stat(path).Mtime), Bytes: journal.Stat(path).Size + journal.Stat(path+suffix).Size}
	if info.Name, _ = readName(f); info.Name == "" {
		return nil, nil
	}
	log, err := os.Open(path + suffix)
	if errors.Is(err, fs.ErrNotExist) {
		return info, nil
	}
	if err != nil {
		return nil, err
	}
	defer log.Close()
	h, err := load(log)
	if err != nil || h.first == nil {
		return info, err
	}
	info.Invocation, info.Began = h.last, h.first.Time
	isActive := map[string]bool{}
	for id := range h.invocations {
		if pid, held := lockHolder(log, invocationLock(id)); held {
			info.PID, isActive[id] = pid, true
		}
	}
	if info.PID == 0 && !h.isUnfinished() {
		return nil, nil
	}
	for _, e := range h.entries {
		switch {
		case e.IsDone():
			info.Done++
		case e.State == Failed:
			info.Failed++
		case e.State == Started && !isActive[e.by]:
			info.CutOff++
		}
		if e.IsStored {
			info.Bytes += e.Size
		}
	}
	return info, nil
}

// Remove deletes the files of an inactive run.
func Remove(dir string, run Info) error {
	f, err := os.OpenFile(filepath.Join(dir, run.ID), os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("forget the run: %w", err)
	}
	defer f.Close()
	if !tryFlock(f, durable.Exclusive) {
		pid := run.PID
		if pid == 0 {
			_, pid = readName(f)
		}
		return fmt.Errorf("the run is active in process %d; stop it first", pid)
	}
	return remove(f.Name())
}

// keyedRetention is how long the journal of a finished run with --key is kept: as long as a node's jobs.
const keyedRetention = 30 * 24 * time.Hour

// Sweep deletes obsolete journals: of finished runs unchanged for 30 days, and without a name file.
// An unfinished run is never deleted. The calling process must have no Journal open.
func Sweep(dir string, now time.Time) {
	logs, _ := filepath.Glob(filepath.Join(dir, "*"+suffix)) // the pattern is valid
	for _, log := range logs {
		if now.Sub(time.Unix(0, journal.Stat(log).Mtime)) < keyedRetention {
			continue
		}
		path := log[:len(log)-len(suffix)]
		info, err := describe(path)
		if errors.Is(err, fs.ErrNotExist) {
			_ = os.Remove(log) // the next sweep tries again
		} else if err == nil && info == nil {
			_ = Remove(dir, Info{ID: filepath.Base(path)}) // likewise
		}
	}
}
