package private

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/lazyregexp"
)

const (
	// maxSwept bounds the files deleted per start.
	maxSwept = 1000
	// unlinkGrace is how long a process may take to unlink a new temporary file.
	unlinkGrace = time.Minute
)

var (
	temporaryPattern = lazyregexp.New(`^(workmanager-)?output-`)
	runPattern       = lazyregexp.New(`^[0-9a-f]{32}$`)
)

// leftovers returns the temporary output files that killed "workmanager run" processes have left in their state
// directory dir, or in Inbox(dir), where runs pass outputs to the node as PID-NAME. Each live process has a record,
// a file in o's directory. The calling process has not written any output file yet.
func leftovers(dir string, o *owner) []string {
	// The files are listed before the processes, so every live writer is seen.
	var paths, runs []string
	files, _ := os.ReadDir(Inbox(dir)) // an unreadable directory is not swept
	for _, f := range files {
		paths = append(paths, filepath.Join(Inbox(dir), f.Name()))
	}
	files, _ = os.ReadDir(dir)
	for _, f := range files {
		if path := filepath.Join(dir, f.Name()); temporaryPattern.MatchString(f.Name()) {
			paths = append(paths, path)
		} else if runPattern.MatchString(f.Name()) {
			runs = append(runs, path)
		}
	}
	if len(paths) == 0 {
		return nil
	}
	others, _, err := o.others()
	if err != nil {
		return nil
	}
	hasRecord := func(pid int) bool { return slices.ContainsFunc(others, func(r record) bool { return r.pid == pid }) }
	// An earlier release has no record, and does not put the process ID into file names.
	hasUnknownWriter := slices.ContainsFunc(runs, func(path string) bool {
		pid := runPID(path)
		return isAlive(pid) && !hasRecord(pid)
	})
	paths = slices.DeleteFunc(paths, func(path string) bool {
		prefix, _, _ := strings.Cut(filepath.Base(path), "-")
		if pid, err := strconv.Atoi(prefix); err == nil {
			return hasRecord(pid) || isAlive(pid) // a suspended process has no record
		}
		info, err := os.Lstat(path)
		return err != nil || hasUnknownWriter || len(others) > 0 && time.Since(info.ModTime()) < unlinkGrace
	})
	return paths[:min(len(paths), maxSwept)]
}

// runPID returns the process ID in a run's file (see runPattern), which holds a random name and the ID, or 0.
func runPID(path string) (pid int) {
	text, _ := os.ReadFile(path)
	_, _ = fmt.Sscan(string(text), new(string), &pid)
	return pid
}
