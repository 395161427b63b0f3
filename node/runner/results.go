package runner

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/rules"
)

// This file writes the attempts of jobs to the journal of results, which all commands of a directory share.

// resultTracker is an invocation's access to the journal of results. It is safe for concurrent use.
type resultTracker struct {
	cfg            *Config
	dir            Dir
	command        *CommandLine
	version        *commandVersion
	front          frontend
	source         *jobSource
	stamper        *stamper
	ledger         *ledger
	resultWarnings *resultWarnings
	results        *journal.Results // nil unless the run declares results and is recorded
	baseline       *baseline
	current        *currentJobs

	ownOutputs map[string]bool // the files below a directory of --with that the run itself writes
	// with has one entry for each name of --with. It is set before the first job.
	with []journal.File
	// listedJobs returns the set of this invocation's jobs, or nil if the inputs are a stream.
	listedJobs func() map[journal.Hash]bool

	mu        sync.Mutex                // guards the rest, and orders the ends of attempts
	author    *journal.Author           // describes this invocation in the attempts that it records
	running   map[*Job]*journal.Attempt // the attempts with patterns of --return
	abandoned []abandonedAttempt
	claimed   map[string]*journal.Attempt // by their --return files, the successes that are not recorded yet
}

// abandonedAttempt is an attempt that the run has stopped waiting for, on a host that shares this file system.
type abandonedAttempt struct {
	job     *Job
	attempt *journal.Attempt
	host    pool.Host
}

// noteChangedFiles makes later attempts record that the named files of the command changed while jobs ran.
func (b *resultTracker) noteChangedFiles(names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	author := *b.author
	author.Changed = rules.MergeNames(author.Changed, names)
	b.author = &author
}

func (b *resultTracker) currentAuthor() *journal.Author {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.author
}

// describeJob returns the fields of an attempt that follow from its job.
func (b *resultTracker) describeJob(j *JobSpec) *journal.Attempt {
	record := j.Input
	record.Fields = slices.Clone(j.Input.Fields)
	for i, field := range record.Fields {
		if j.Input.IsFile || Exists(field) {
			record.Fields[i] = b.dir.resolveName(field)
		}
	}
	if len(record.Fields) == 1 {
		record.Text = ""
	}

	words := b.command.Parsed.Words(record)
	if !b.command.IsInputInArgs && !j.Input.IsFile { // the program reads the text itself
		words = append(words, j.Name)
	}

	line, expanded := journal.Digest(record.Fields...), journal.Digest(words...)
	a := &journal.Attempt{Author: b.currentAuthor(), Job: j.Hash, Line: journal.Hash(line[:]), Words: journal.Hash(expanded[:]), IsFile: j.Input.IsFile}
	for _, p := range j.Returns {
		a.Patterns = append(a.Patterns, b.dir.resolvePattern(p))
	}
	if j.Target != nil {
		a.Patterns = append(a.Patterns, fileglob.Escape(b.dir.resultName(j.Target.Name)))
	}

	return a
}

func (b *resultTracker) newAttempt(j *Job, state journal.State) *journal.Attempt {
	a := b.describeJob(j.JobSpec)
	a.State = state
	a.ID = j.ID
	a.Began = time.Now()
	a.HasGrown = j.Record.HasGrown
	return a
}

// listInputs returns a job's inputs in the form of Attempt.Inputs, given the input itself and the further inputs.
func (b *resultTracker) listInputs(j *JobSpec, input journal.Stamp, files []journal.File) []journal.File {
	inputs := slices.Clone(b.with)
	matched := slices.DeleteFunc(b.findMatchedInputs(j), func(f journal.File) bool { return f.Name == b.dir.Relative(j.Name) })
	for i, f := range matched {
		if journal.FindFile(files, f.Name) != nil { // the job recorded it as a result
			matched[i].Role = journal.Written
		}
	}

	for _, f := range slices.Concat([]journal.File{{Name: j.Name, Stamp: input}}, matched, files) {
		if f.Role == journal.Expansions && f.Name != "" { // attempts, which are recorded since 0.5.0, always have the first separator's files
			inputs = append(inputs, f)
			continue
		}
		if !f.Stamp.Exists() || f.Stamp.Size < 0 || f.Role == journal.Returned {
			continue
		}

		stamp := journal.Stamp{Size: f.Stamp.Size, Mtime: f.Stamp.Mtime}
		if f.Stamp.IsDir {
			stamp = journal.Stamp{Sum: b.hashTree(j, f.Name)}
		}
		inputs = append(inputs, journal.File{Name: b.dir.resolveName(f.Name), Stamp: stamp, Role: f.Role})
	}

	return inputs
}

func (b *resultTracker) append(a *journal.Attempt) error {
	a.Time = time.Now()
	isIndexed := len(b.cfg.Return) > 0 // jobs can write each other's --return files, but never share a target
	return b.ledger.write(func(w *journal.Writer) error { return b.results.Append(w, a, isIndexed) })
}

// begin records that a job's program is about to start.
func (b *resultTracker) begin(j *Job) error {
	if b.results == nil {
		return nil
	}
	a := b.newAttempt(j, journal.Started)
	a.Ctime = latestCtime(listPriorResults(j))
	a.Inputs = b.listCreated(j.JobSpec, a)
	b.current.add(j.ID)

	b.mu.Lock()
	b.abandoned = slices.DeleteFunc(b.abandoned, func(old abandonedAttempt) bool { return old.job == j })
	b.mu.Unlock()
	own := *a // copy, because the journal retains a
	j.attempts.entry = &own
	if len(j.Returns) > 0 && j.Arrivals == nil {
		b.noteOverlaps(j)
	}
	return b.append(a)
}

// listPriorResults returns the declared results of a job before its first attempt.
func listPriorResults(j *Job) []journal.File {
	files := slices.Concat(j.attempts.returnsBefore...)
	if j.Target != nil {
		files = append(files, journal.File{Name: j.Target.Name, Stamp: j.Record.Target})
	}
	return files
}

func latestCtime(files []journal.File) (ctime int64) {
	for _, f := range files {
		ctime = max(ctime, f.Stamp.Ctime)
	}
	return ctime
}

// noteOverlaps marks the running attempts that may write the same files as j.
func (b *resultTracker) noteOverlaps(j *Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for other, a := range b.running {
		for _, p := range j.Returns {
			if slices.ContainsFunc(other.Returns, func(q fileglob.Pattern) bool { return mayOverlap(p, q) }) {
				a.IsShared, j.attempts.entry.IsShared = true, true
			}
		}
	}
	b.running[j] = j.attempts.entry
}

// take removes and returns a job's current attempt without recording its end. It returns nil if none is in progress.
func (b *resultTracker) take(j *Job) *journal.Attempt {
	a := j.attempts.entry
	if a == nil {
		return nil
	}
	j.attempts.entry = nil
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.running, j)
	return a
}

// endUnfinished records the files left by an attempt that did not succeed. Its program must have exited.
func (b *resultTracker) endUnfinished(j *Job) {
	if a := b.take(j); a != nil {
		b.appendUnfinished(j, a)
	}
}

// abandon stops tracking a job's attempt without recording its end, since its program may still be writing.
func (b *resultTracker) abandon(j *Job, host pool.Host) {
	if a := b.take(j); a != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.abandoned = append(b.abandoned, abandonedAttempt{j, a, host})
	}
}

// endAbandoned ends the abandoned attempts whose programs are known to be dead. It is called after all jobs have ended and
// all host connections are closed.
func (b *resultTracker) endAbandoned() {
	for _, a := range b.abandoned {
		if a.host.HasStopped() {
			b.appendUnfinished(a.job, a.attempt)
		}
	}
}

func (b *resultTracker) appendUnfinished(j *Job, a *journal.Attempt) {
	files := slices.Concat(statReturns(j.JobSpec)...)
	if j.Target != nil {
		files = append(files, journal.File{Name: j.Target.Name, Stamp: journal.Stat(j.Target.Name), Role: journal.Returned})
	}
	if j.Arrivals != nil {
		for _, name := range j.Arrivals.Names {
			files = append(files, journal.File{Name: name, Stamp: journal.Stat(name), Role: journal.Salvaged})
		}
	}

	b.recordChangedFiles()
	a.State = journal.Failed
	a.Author = b.currentAuthor()
	a.Ctime = latestCtime(files)

	before := stampsByName(listPriorResults(j))
	j.attempts.leftByFailure = nil
	for _, f := range files {
		if !f.Stamp.Exists() || f.Stamp == before[f.Name] || len(a.Files) == rules.MaxRecordedResults {
			continue
		}

		name := b.dir.resultName(f.Name)
		a.Files = append(a.Files, journal.File{Name: name, Stamp: f.Stamp, Role: f.Role})
		if !a.IsShared || rules.NamesExactly(a, name) { // otherwise a concurrent job may have written it
			j.attempts.leftByFailure = append(j.attempts.leftByFailure, f)
		}
	}

	_ = b.append(a) // an error stops the run
}

func stampsByName(files []journal.File) map[string]journal.Stamp {
	stamps := make(map[string]journal.Stamp, len(files))
	for _, f := range files {
		stamps[f.Name] = f.Stamp
	}
	return stamps
}

// endDone records the success that j.Record describes. If stdout goes to a target, that file is not yet renamed into place.
func (b *resultTracker) endDone(j *Job) error {
	started := b.take(j)
	if started == nil {
		return nil
	}
	record := j.Record
	a := b.newAttempt(j, journal.Done) // not a copy of started: the job may have created or removed a file that its input names
	a.Began = started.Began
	a.IsShared = started.IsShared
	a.InputChange, a.Doubts = record.InputChange, record.Doubts
	a.Inputs = append(b.listInputs(j.JobSpec, record.Input, record.Files), started.Inputs...)
	if j.Target != nil {
		target := journal.File{Name: b.dir.resultName(j.Target.Name), Stamp: journal.Stat(j.Target.Name), Role: journal.Returned}
		if !record.WroteTarget {
			a.Ctime = target.Stamp.Ctime
			target.Stamp.Size, target.Stamp.Mtime = j.Target.StatTemporary()
			target.Role = journal.Written
		}
		a.Files = append(a.Files, target)
	}

	a.Files = append(a.Files, j.attempts.returned...)

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range j.attempts.returned {
		if other := b.claimed[f.Name]; other != nil && other.Job == j.Hash {
			delete(b.claimed, f.Name)
		}
	}
	return b.append(a)
}

// noteDelivered records that a stored output, or a worker's output, has become a job's target.
func (b *resultTracker) noteDelivered(j *Job) error {
	if err := restoreDoubtedMtime(j); err != nil {
		return err
	}

	record := j.Record
	a := b.newAttempt(j, journal.Done)
	a.InputChange, a.Doubts = record.InputChange, record.Doubts
	target := journal.File{Name: j.Target.Name, Stamp: journal.Stat(j.Target.Name)}
	if len(record.LostFiles) > 0 && len(a.Doubts) == 0 { // a worker has run the job
		a.Doubts = []journal.Doubt{{Kind: journal.LeftOnHost, Files: []journal.File{target}}}
	}
	if j.unwatched != nil { // a.Inputs gets that input's present stamp, which would hide the doubt from --update
		a.Doubts = append(slices.Clip(a.Doubts), journal.Doubt{Kind: journal.Unwatched, Files: []journal.File{target}})
	}

	input, files := record.Input, record.Files
	if j.Origin == FromEarlier { // under --key, the files may have been touched since
		input = b.stamper.statInput(j.JobSpec)
		files = b.stamper.stampFiles(j.JobSpec, input, record.Files)
	}
	a.Inputs = b.listInputs(j.JobSpec, input, files)

	a.Files = []journal.File{{Name: b.dir.resultName(j.Target.Name), Stamp: target.Stamp, Role: journal.Written}}
	for _, f := range record.Files {
		if f.Role == journal.Returned {
			f.Name = b.dir.resultName(f.Name)
			a.Files = append(a.Files, f)
		}
	}

	if source := record.Source; source != nil && source.Invocation != nil && source.Invocation.Version != b.version.hash {
		author := *a.Author
		author.Programs = source.Invocation.Programs
		a.Author = &author
	}

	return b.append(a)
}

// findWriter returns the attempt that wrote, or may have written, the current version of a result file, or nil.
func (b *resultTracker) findWriter(name string, now journal.Stamp) *journal.Attempt {
	return b.results.FindWriter(name, now)
}

// isStdout reports whether the named file holds the stdout of the attempt a. It returns false if a is nil.
func isStdout(a *journal.Attempt, name string) bool {
	if a == nil {
		return false
	}
	f := journal.FindFile(a.Files, name)
	return f != nil && f.Role == journal.Written
}

// hashTree returns a hash of the names, sizes and mtimes below an input directory, without the job's results.
func (b *resultTracker) hashTree(j *JobSpec, dir string) string {
	var parts []string
	for name, stamp := range journal.Tree(dir) {
		path := filepath.Join(dir, name)
		if strings.Contains(name, ".workmanager-") || b.dir.TouchesResult(j, trimBackupSuffix(path)) {
			continue
		}
		if stamp.IsDir { // its times change with its entries
			stamp = journal.Stamp{}
		}
		parts = append(parts, name, describeStamp(stamp))
	}
	return journal.Identity(parts...)
}
