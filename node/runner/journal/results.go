package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lib/disk"
	"workmanager/node/runner/fileglob"
)

// Results is the journal of the declared results of one working directory, which all commands share. Each invocation
// appends to its own log, so nothing is locked. The logs of others are read on demand, and unreadable parts are skipped.
// Results is safe for concurrent use.
type Results struct {
	state string // the state directory

	mu        sync.Mutex // guards the rest
	index     resultIndex
	refreshed time.Time // zero until the logs have been read
	log       *os.File  // nil until the first Append
	length    int64
	encoder   attemptEncoder
	retained  map[attemptID]bool // see Retain
}

// OpenResults returns the journal of a working directory, even if that was renamed. It reads and creates nothing.
func OpenResults(state, workDir string) *Results {
	id := fmt.Sprintf("%x", disk.StampOf(workDir).Inode) // omit the device number, which differs between hosts and boots
	if disk.IsLocal(workDir) {
		// Add the birth time, since a later directory may reuse the inode. The clients of a file server may disagree about
		// that time, so on a network file system only the stamps of the results guard against reuse.
		id += fmt.Sprintf("-%x", disk.BirthTime(workDir))
	}
	index := newResultIndex(filepath.Join(state, resultsName, id), time.Now())
	return &Results{state: state, index: index, retained: map[attemptID]bool{}}
}

// Append writes an attempt to the log of w's invocation. With isIndexed, the look-ups of r find it too.
func (r *Results) Append(w *Writer, a *Attempt, isIndexed bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.log == nil {
		log, err := createLog(r.index.dir, w.Name)
		if err != nil {
			return w.wrapError(err)
		}
		r.log, r.index.ownLog = log, w.Name
	}
	frames := r.encoder.encode(a)
	if _, err := r.log.WriteAt(frames, r.length); err != nil {
		r.encoder = attemptEncoder{} // the next write replaces a partial frame
		return w.wrapError(err)
	}
	r.length += int64(len(frames))
	if isIndexed {
		r.index.add(a)
	}
	return nil
}

func createLog(dir, name string) (f *os.File, err error) {
	for range 10 { // retry, since a concurrent sweep may remove the directory while it is empty
		if err = os.MkdirAll(dir, 0o700); err == nil {
			f, err = os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return f, err
}

// attemptEncoder encodes the frames of one log.
type attemptEncoder struct {
	author *Author // the author of the last attempt encoded
	buf    []byte
}

// encode returns the frames of an attempt, which are valid until the next call.
func (e *attemptEncoder) encode(a *Attempt) []byte {
	e.buf = e.buf[:0]
	if a.Author != e.author {
		e.author = a.Author
		e.buf = append(e.buf, encodeJSON(typeAuthor, a.Author)...)
	}
	e.buf = appendAttemptFrame(e.buf, a)
	return e.buf
}

// Sync makes the appended attempts durable. If a power cut loses them first, their result files are judged by age alone.
func (r *Results) Sync() {
	r.mu.Lock()
	log := r.log
	r.mu.Unlock()
	if log != nil {
		_ = log.Sync() // the run's own journal reports a failing disk
	}
}

// Close closes the log, and merges the logs of the directory if that is due. It is called after the invocation has ended.
func (r *Results) Close() {
	if r.log == nil {
		return
	}
	r.Sync()
	_ = r.log.Close() // only Sync promises durability
	r.mergeIfDue()
}

func (r *Results) mergeIfDue() {
	if isMergeDue(r.index.dir) {
		_ = mergeLogs(r.state, r.index.dir, time.Now(), nil) // the next invocation tries again
	}
}

// refresh reads the logs, unless they were read after the last change of the file whose stamp is now. In that case the index
// already has the file's writer, because an attempt is logged before it writes. With a zero stamp, refresh reads the logs
// only if they were never read. r.mu is held.
func (r *Results) refresh(now Stamp) {
	if r.refreshed.IsZero() || now.Ctime > r.refreshed.Add(-maxClockStep).UnixNano() {
		r.refreshed = time.Now()
		r.index.readAll()
	}
}

// LastOfJob returns the latest attempt of any command that has the given Attempt.Line and Attempt.Patterns, or nil.
func (r *Results) LastOfJob(line Hash, patterns []string) *Attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refresh(Stamp{})
	return r.index.byJob[jobKey{line, joinPatterns(patterns)}]
}

// InputChanges returns what the jobs of a command did to their inputs, for those whose latest attempt has succeeded.
func (r *Results) InputChanges(command string) map[Hash]InputChange {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refresh(Stamp{})
	latest := map[Hash]*Attempt{} // a job has an attempt for each set of patterns
	for _, a := range r.index.byJob {
		if a.State == Done && a.Author.Command == command && a.isAtLeastAsRecent(latest[a.Job]) {
			latest[a.Job] = a
		}
	}
	changes := map[Hash]InputChange{}
	for job, a := range latest {
		changes[job] = a.InputChange
	}
	return changes
}

// LastOfFile returns the latest attempt that is known to have written a file, or nil.
func (r *Results) LastOfFile(name string) *Attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refresh(Stamp{})
	return r.index.byFile[name]
}

// LastSuccessOfFile returns the latest successful attempt that has written a file, or nil. If isOld is false, the file
// is newer than this invocation, and no log is read.
func (r *Results) LastSuccessOfFile(name string, isOld bool) *Attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	if isOld {
		r.refresh(Stamp{})
	}
	return r.index.doneByFile[name]
}

// FindWriter returns the attempt that has left a file in its present state, perhaps through a power cut, or else one that was
// cut off and may have done so, or nil.
func (r *Results) FindWriter(name string, now Stamp) *Attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a := r.index.byFile[name]; a != nil && a.Left(name, now) {
		return a
	}
	r.refresh(now)
	last := r.index.byFile[name]
	if last != nil && last.Left(name, now) {
		return last
	}
	if last.IsCutShort(name, now) {
		return last
	}
	if last != nil && last.State == Done && now.Ctime <= last.Ctime { // its stdout was never renamed to the target
		return last
	}
	var writer *Attempt
	for _, attempts := range r.index.started {
		for _, a := range attempts {
			isMatch := slices.ContainsFunc(a.Patterns, func(pattern string) bool { return fileglob.Match(pattern, name) })
			if isMatch && now.Ctime > a.Ctime && a.isAtLeastAsRecent(last) {
				writer, last = a, a
			}
		}
	}
	return writer
}

// HasChangedInRun reports whether name, a key of author.Programs, is in Author.Changed of the same invocation or of a
// later invocation of the command.
func (r *Results) HasChangedInRun(author *Author, name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.index.changed[commandFile{author.Command, name}] >= author.Segment
}

// IsRunning reports whether the process of a Started attempt is still running.
func (r *Results) IsRunning(a *Attempt) bool { return a.Author.isLive(r.state) }

// isAtLeastAsRecent reports whether a is at least as recent as b, which may be nil.
func (a *Attempt) isAtLeastAsRecent(b *Attempt) bool { return b == nil || !a.Time.Before(b.Time) }

// resultIndex has the attempts in the logs of a directory that no later one has superseded.
type resultIndex struct {
	dir     string
	expiry  time.Time             // earlier attempts are ignored
	ownLog  string                // the name of this invocation's log, which is not read back
	cursors map[string]*logCursor // by the name of the log

	byFile     map[string]*Attempt
	doneByFile map[string]*Attempt // the latest success with each file, even if a failure has superseded it
	byJob      map[jobKey]*Attempt
	started    map[string][]*Attempt  // the attempts without an end, by their joined patterns
	changed    map[commandFile]string // the latest segment with the file in Author.Changed
}

// commandFile identifies a file that a command names, by Author.Command and a key of Author.Programs.
type commandFile struct{ command, name string }

type jobKey struct {
	line     Hash
	patterns string
}

func (a *Attempt) jobKey() jobKey { return jobKey{a.Line, joinPatterns(a.Patterns)} }

func joinPatterns(patterns []string) string { return strings.Join(patterns, "\x00") }

// logCursor is the position up to which a log has been read.
type logCursor struct {
	offset int64
	author *Author
}

func newResultIndex(dir string, now time.Time) resultIndex {
	return resultIndex{
		dir: dir, expiry: now.Add(-recordRetention), cursors: map[string]*logCursor{},
		byFile: map[string]*Attempt{}, byJob: map[jobKey]*Attempt{}, started: map[string][]*Attempt{},
		doneByFile: map[string]*Attempt{}, changed: map[commandFile]string{},
	}
}

func (x *resultIndex) add(a *Attempt) {
	if a.Time.Before(x.expiry) {
		return
	}
	for _, name := range a.Author.Changed {
		key := commandFile{a.Author.Command, name}
		x.changed[key] = max(x.changed[key], a.Author.Segment)
	}
	patterns := joinPatterns(a.Patterns)
	if key := (jobKey{a.Line, patterns}); a.isAtLeastAsRecent(x.byJob[key]) {
		x.byJob[key] = a
	}
	for _, f := range a.Files {
		if a.isAtLeastAsRecent(x.byFile[f.Name]) {
			x.byFile[f.Name] = a
		}
		if a.State == Done && a.isAtLeastAsRecent(x.doneByFile[f.Name]) {
			x.doneByFile[f.Name] = a
		}
	}
	started := slices.DeleteFunc(x.started[patterns], a.endsAttempt)
	if a.State == Started {
		started = append(started, a)
	}
	x.started[patterns] = started
	if len(started) == 0 {
		delete(x.started, patterns)
	}
}

// endsAttempt reports whether a completes a Started attempt with the same patterns, or is a success that supersedes it.
func (a *Attempt) endsAttempt(started *Attempt) bool {
	if a.Job == started.Job && a.Began.Equal(started.Began) {
		return true
	}
	isOfSameInvocation := a.Author.Segment == started.Author.Segment
	mayBeConcurrent := isOfSameInvocation && a.Job != started.Job
	isLaterSuccess := a.State == Done && a.Began.After(started.Time)
	return isLaterSuccess && !mayBeConcurrent && a.hasAllResults()
}

// hasAllResults reports whether a has a file for each pattern. A program may succeed without writing
// one, because it finds the partial file of an earlier attempt.
func (a *Attempt) hasAllResults() bool {
	for _, pattern := range a.Patterns {
		if !slices.ContainsFunc(a.Files, func(f File) bool { return fileglob.Match(pattern, f.Name) }) {
			return false
		}
	}
	return true
}

// readAll reads the new entries of all logs. A merge may replace logs meanwhile, so it repeats until a listing shows no
// new log.
func (x *resultIndex) readAll() {
	for foundNewLog := true; foundNewLog; {
		foundNewLog = false
		for _, name := range listLogs(x.dir) {
			if name == x.ownLog {
				continue
			}
			if x.cursors[name] == nil {
				x.cursors[name], foundNewLog = new(logCursor), true
			}
			_ = x.cursors[name].read(filepath.Join(x.dir, name), x.add)
		}
	}
}

// read calls visit for the attempts after the cursor, and advances it.
func (c *logCursor) read(path string, visit func(*Attempt)) (err error) {
	end := c.offset
	c.offset, err = scanFile(path, c.offset, func(offset int64, frame []byte) error {
		if offset != end { // a damaged frame was skipped, and it may have named a new author
			c.author = nil
		}
		end = offset + int64(len(frame))
		switch payload := frame[frameHeaderSize:]; payload[0] {
		case typeAuthor:
			c.author = decodeAuthor(payload)
		case typeAttempt:
			if a, err := decodeAttempt(payload); err == nil && c.author != nil {
				a.Author = c.author
				visit(a)
			}
		}
		return nil
	})
	return err
}

// listLogs returns the names of the logs in dir, oldest first.
func listLogs(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // usually there is none yet
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), mergePrefix) {
			names = append(names, e.Name())
		}
	}
	return names
}
