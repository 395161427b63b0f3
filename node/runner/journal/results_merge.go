package journal

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"workmanager/jobs/lib/durable"
)

// This file merges the logs of Results to bound their number and size. A merged log is written before its sources are
// deleted, and reading an attempt twice is harmless, so merges need no lock.

const (
	maxLogs = 16
	// minMergeBytes is the total size below which logs are merged only if there are more than maxLogs.
	minMergeBytes = 1 << 20
	// mergePrefix begins the name of a merged log until it is complete.
	mergePrefix = ".merge-"
)

// isMergeDue reports whether dir has many logs, or probably many superseded attempts.
func isMergeDue(dir string) bool {
	names := listLogs(dir)
	var total, largest int64
	for _, name := range names {
		size := Stat(filepath.Join(dir, name)).Size
		total += size
		largest = max(largest, size)
	}
	return len(names) > maxLogs || total > max(minMergeBytes, 2*largest)
}

// mergeLogs replaces the logs of ended invocations by one without the superseded and expired attempts. If isErased
// is not nil, mergeLogs also leaves out the attempts for which it returns true, and does nothing if there are none.
func mergeLogs(state, dir string, now time.Time, isErased func(*Attempt) bool) error {
	x := newResultIndex(dir, now)
	var sources []string
	isNeeded := isErased == nil
	for _, name := range listLogs(dir) {
		path := filepath.Join(dir, name)
		if isLogLive(state, path) {
			continue
		}

		sources = append(sources, path)
		err := new(logCursor).read(path, func(a *Attempt) {
			isNeeded = isNeeded || isErased(a)
			x.add(a)
		})
		if err != nil {
			return err
		}
	}

	if !isNeeded {
		return nil
	}

	attempts := x.list()
	if isErased != nil {
		attempts = slices.DeleteFunc(attempts, isErased)
	}
	if err := writeLog(dir, attempts); err != nil {
		return err
	}

	for _, path := range sources {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_ = os.Remove(dir) // fails if a log remains
	return nil
}

// isLogLive reports whether an invocation may still append to a log.
func isLogLive(state, path string) bool {
	var author *Author
	_, _ = scanFile(path, 0, func(_ int64, frame []byte) error {
		author = decodeAuthor(frame[frameHeaderSize:])
		return io.EOF
	})
	if author == nil { // the first frame is not written yet
		return time.Since(modTime(path)) < leftoverGracePeriod
	}
	return author.isLive(state)
}

// list returns the attempts of the index, oldest first.
func (x *resultIndex) list() []*Attempt {
	all := map[*Attempt]bool{}
	for _, a := range x.byFile {
		all[a] = true
	}
	for _, a := range x.byJob {
		all[a] = true
	}
	for _, attempts := range x.started {
		for _, a := range attempts {
			all[a] = true
		}
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b *Attempt) int { return a.Time.Compare(b.Time) })
}

// writeLog creates a log of sorted attempts, unless there are none. Like every log, it is named after the time
// of its first attempt, and has the mtime of its last.
func writeLog(dir string, attempts []*Attempt) error {
	if len(attempts) == 0 {
		return nil
	}

	temp, err := os.CreateTemp(dir, mergePrefix)
	if err != nil {
		return err
	}

	path := filepath.Join(dir, attempts[0].Time.UTC().Format(nameLayout)+"-"+rand.Text()[:8])
	err = durable.Replace(path, temp, func(w io.Writer) error {
		buffered := bufio.NewWriter(w)
		var encoder attemptEncoder
		for _, a := range attempts {
			_, _ = buffered.Write(encoder.encode(a)) // Flush returns the error
		}
		return buffered.Flush()
	})

	_ = os.Chtimes(path, time.Time{}, attempts[len(attempts)-1].Time) // on failure, the next merge removes the expired attempts
	return err
}

// resultDirs returns the directories of all journals of results.
func resultDirs(state string) []string {
	dirs, _ := listDirs(filepath.Join(state, resultsName)) // usually there is none yet
	for i, name := range dirs {
		dirs[i] = filepath.Join(state, resultsName, name)
	}
	return dirs
}

// Erase removes attempts, with the earlier ones that they have superseded. The attempts of live invocations stay.
func (r *Results) Erase(isErased func(*Attempt) bool) error {
	return mergeLogs(r.state, r.index.dir, time.Now(), isErased)
}

// EraseAttempts is Results.Erase for all working directories.
func EraseAttempts(state string, isErased func(*Attempt) bool) error {
	for _, dir := range resultDirs(state) {
		if err := mergeLogs(state, dir, time.Now(), isErased); err != nil {
			return fmt.Errorf("erase the records of results: %w", err)
		}
	}
	return nil
}

// RetiredFrom returns a function that selects the attempts whose segments were retired from scope, or from any scope if
// scope is "".
func RetiredFrom(state, scope string) func(*Attempt) bool {
	isRetired := map[*Author]bool{}
	return func(a *Attempt) bool {
		author := a.Author
		if _, isKnown := isRetired[author]; !isKnown {
			isSelected := scope == "" || author.Scope == scope
			isRetired[author] = isSelected && !newSegment(state, author.Scope, author.Segment).JournalStamp().Exists()
		}
		return isRetired[author]
	}
}

// sweepResults deletes the expired attempts, and then the oldest logs that exceed the budget.
func sweepResults(state string, now time.Time, budget int64) {
	// Merge only once the oldest attempt has been expired for a day, or every sweep would merge. The delay is harmless, since
	// readers ignore expired attempts.
	overdue := now.Add(-recordRetention - 24*time.Hour).UTC().Format(nameLayout)
	var logs []File
	for _, dir := range resultDirs(state) {
		removeOld(dir, now, mergePrefix)
		if names := listLogs(dir); len(names) > 0 && names[0] < overdue {
			_ = mergeLogs(state, dir, now, nil)
		}
		for _, name := range listLogs(dir) {
			path := filepath.Join(dir, name)
			logs = append(logs, File{Name: path, Stamp: Stat(path)})
		}
	}

	slices.SortFunc(logs, func(a, b File) int { return cmp.Compare(b.Stamp.Mtime, a.Stamp.Mtime) })
	for _, log := range logs {
		budget -= log.Stamp.Size
		if budget < 0 || log.Stamp.Mtime < now.Add(-recordRetention).UnixNano() {
			_ = os.Remove(log.Name)
			_ = os.Remove(filepath.Dir(log.Name)) // fails if a log remains
		}
	}
}
