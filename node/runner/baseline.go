package runner

import (
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// baseline holds the state that some files had when a run last ended in this directory: the matches of --needs and
// the files of the command that changed while jobs ran. The jobs may have written them, so such a change is ignored, but a
// change between two runs counts as an edit by the user. An entry is the stored state of one such file. All commands share the
// entries for --needs, so that one command's writes do not count as edits for another. It is safe for concurrent use.
type baseline struct {
	cfg     *Config
	dir     Dir
	command *CommandLine
	version *commandVersion
	front   frontend
	ledger  *ledger
	results *journal.Results // nil if the run does not track files
	author  *journal.Author

	// edits has, for each match of --needs that changed between runs, the time when a run last saw that. It is nil
	// unless the run has --needs, and is read-only after open.
	edits rules.Edits

	mu           sync.Mutex               // guards the rest
	needs        map[string]journal.Stamp // the entries for matches of --needs; nil unless the run has --needs
	fingerprints map[string]string        // the entries for keys of commandVersion.fingerprints; nil until load
	initial      map[string]journal.Stamp // the stamp that each file in needs had before the first job
	edited       []string                 // the files in needs that differed from their entries at that time
	unrecorded   map[string]bool          // the matches of --needs that jobs have changed, and that have no entry
	isSuspended  bool                     // suspend has removed entries from the stored baseline
	isModified   bool                     // the stored baseline differs from this one
}

// The entries for --needs are stored in the journal of results as a dummy journal.Attempt. needsPattern identifies it: no
// real job has this result pattern. The attempt's inputs with the role Read are the entries, and those with the role Written
// have the time of an edit as their mtime.
const needsPattern = "\x00needs"

// open compares the matches of --needs with their entries. It is called before the first job.
func (b *baseline) open() {
	if b.results == nil || len(b.cfg.Needs) == 0 {
		return // most runs never read the baseline
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.load()
	b.loadNeeds()
	for name, was := range b.needs {
		now := journal.StatTree(name)
		b.initial[name] = now
		if b.hasChanged(name, was, now) {
			b.edited = append(b.edited, name)
			b.edits[name] = time.Now()
			b.edits[b.dir.resolveName(name)] = b.edits[name]
		}
	}
}

// hasChanged compares a match of --needs with its entry. Under --key only the content counts, and a removed file counts
// as unchanged.
func (b *baseline) hasChanged(name string, was, now journal.Stamp) bool {
	if now.HasSameSizeAndMtime(was) {
		return false
	}
	if b.cfg.Key == "" {
		return true
	}
	sum, err := journal.Sum(name)
	return err == nil && sum != was.Sum
}

// loadNeeds reads the entries for --needs, and the edits. b.mu is held.
func (b *baseline) loadNeeds() {
	b.needs, b.edits = map[string]journal.Stamp{}, rules.Edits{}
	b.initial, b.unrecorded = map[string]journal.Stamp{}, map[string]bool{}
	for _, f := range b.read(needsPattern) {
		if f.Role == journal.Read {
			b.needs[f.Name] = f.Stamp
		} else {
			b.edits[f.Name] = time.Unix(0, f.Stamp.Mtime)
		}
	}
}

// load reads the fingerprints once. b.mu is held.
func (b *baseline) load() {
	if b.fingerprints != nil {
		return
	}
	b.fingerprints = map[string]string{}
	for _, f := range b.read(b.commandPattern()) {
		b.fingerprints[f.Name] = f.Stamp.Sum
	}
}

// commandPattern is like needsPattern, for the fingerprints of the command.
func (b *baseline) commandPattern() string { return "\x00baseline\x00" + b.command.hash }

// read returns the files that write last stored under a pattern.
func (b *baseline) read(pattern string) []journal.File {
	if a := b.results.LastOfJob(journal.Hash{}, []string{pattern}); a != nil {
		b.results.Retain(a)
		return a.Inputs
	}
	return nil
}

// write stores files in the journal of results, as a dummy attempt with the given pattern.
func (b *baseline) write(pattern string, files []journal.File) {
	a := &journal.Attempt{Author: b.author, State: journal.Released, Time: time.Now(), Patterns: []string{pattern}, Inputs: files}
	_ = b.ledger.write(func(w *journal.Writer) error { return b.results.Append(w, a, false) }) // an error stops the run
}

// store appends a baseline and the edits to the journal of results. It omits a part that has no entries in b. b.mu is held.
func (b *baseline) store(needs map[string]journal.Stamp, fingerprints map[string]string) {
	if len(b.needs) > 0 {
		var files []journal.File
		for name, stamp := range needs {
			files = append(files, journal.File{Name: name, Stamp: stamp, Role: journal.Read})
		}
		for name, seen := range b.edits {
			files = append(files, journal.File{Name: name, Stamp: journal.Stamp{Mtime: seen.UnixNano()}, Role: journal.Written})
		}
		b.write(needsPattern, files)
	}
	if len(b.fingerprints) > 0 {
		var files []journal.File
		for name, sum := range fingerprints {
			files = append(files, journal.File{Name: name, Stamp: journal.Stamp{Sum: sum}, Role: journal.Written})
		}
		b.write(b.commandPattern(), files)
	}
}

// suspend removes the entries that jobs may make stale from the stored baseline, if it has been read. It is called before
// a job starts, so that after a kill the job's writes are not taken for the user's.
func (b *baseline) suspend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isSuspended || len(b.needs)+len(b.fingerprints) == 0 {
		return
	}
	b.isSuspended, b.isModified = true, true
	fingerprints := maps.Clone(b.fingerprints)
	maps.DeleteFunc(fingerprints, func(name, sum string) bool { return sum == b.version.fingerprints[name] })
	b.store(nil, fingerprints)
}

// noteChangedCommand is called when files of the command have changed while jobs ran. It loads and suspends the baseline, so
// that close can store new entries for those files.
func (b *baseline) noteChangedCommand() {
	if b.results == nil {
		return
	}
	b.mu.Lock()
	b.load()
	b.mu.Unlock()
	b.suspend()
}

// isUnchanged reports whether a file of the command that has changed during an earlier run is as that run left it. A file
// without an entry is watched from now on.
func (b *baseline) isUnchanged(name string) bool {
	if b == nil || b.results == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.load()
	now := b.version.fingerprints[name]
	if _, ok := b.fingerprints[name]; !ok {
		b.fingerprints[name] = now
		b.isModified = true
	}
	return b.fingerprints[name] == now
}

// noteWritten makes close add entries for the matches of --needs that changed during a job. files is from the job's record.
func (b *baseline) noteWritten(j *JobSpec, files []journal.File) {
	isWritten := func(f journal.File) bool { return f.Role == journal.Written }
	if b.edits == nil || !slices.ContainsFunc(files, isWritten) {
		return
	}
	for _, named := range b.front.namedFiles(j) {
		if !named.IsNeeded || named.IsRedirection || named.TouchesResult {
			continue
		}
		f := journal.FindFile(files, named.Name)
		if f == nil {
			f = journal.FindFile(files, b.dir.resolveName(named.Name))
		}
		if f != nil && isWritten(*f) {
			b.addUnrecorded(named.Name)
		}
	}
}

func (b *baseline) addUnrecorded(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.needs[name]; !ok {
		b.unrecorded[name] = true
	}
}

// close stores the present state of the files that have changed during this run. changed names the command's files among them.
func (b *baseline) close(changed []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fingerprints == nil {
		return
	}
	if b.isSuspended {
		for _, name := range b.edited {
			b.unrecorded[name] = true
		}
		for name, was := range b.initial {
			if journal.StatTree(name) != was {
				b.unrecorded[name] = true
			}
		}
	}
	for name := range b.unrecorded {
		stamp := journal.StatTree(name)
		if b.cfg.Key != "" {
			stamp.Sum, _ = journal.Sum(name) // an unreadable file has no sum, so it counts as changed once readable
		}
		b.needs[name] = stamp
	}
	for _, name := range changed {
		b.fingerprints[name] = b.version.fingerprintAgain(name)
	}
	if b.isModified || len(b.unrecorded)+len(changed) > 0 {
		b.store(b.needs, b.fingerprints)
	}
}
