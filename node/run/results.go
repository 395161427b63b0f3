package run

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/node/run/fileglob"
	"workmanager/node/run/hosts/link"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
)

// This file writes the attempts of jobs to the journal of results, which all commands of a directory share.

// resultBook is an invocation's access to the journal of results. It is safe for concurrent use.
type resultBook struct {
	cfg     *Config
	dir     currentDir
	command *commandLine
	version *commandVersion
	front   frontend
	source  *jobSource
	stamper *stamper
	ledger  *ledger
	doubts  *doubts
	results *journal.Results // nil unless the run declares results and is recorded

	leftOut map[string]bool // the files below a directory of --with that the run itself writes
	// with has one entry for each name of --with. It is set before the first job.
	with []journal.File
	// listedJobs returns the jobs of the inputs, or nil for a stream.
	listedJobs func() map[journal.Hash]bool

	mu        sync.Mutex // guards the rest, and orders the ends of attempts
	author    *journal.Author
	running   map[*job]*journal.Attempt // the attempts with patterns of --return
	abandoned []abandonedAttempt
}

// abandonedAttempt is an attempt on a host with this file system, for whose end the run has stopped waiting.
type abandonedAttempt struct {
	job     *job
	attempt *journal.Attempt
	host    *link.Host
}

// noteChangedFiles adds to the records of further attempts that files of the command have changed while jobs ran.
func (b *resultBook) noteChangedFiles(names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	author := *b.author
	author.Changed = rules.MergeNames(author.Changed, names)
	b.author = &author
}

func (b *resultBook) currentAuthor() *journal.Author {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.author
}

// describeJob returns the fields of an attempt that follow from its job.
func (b *resultBook) describeJob(j *jobSpec) *journal.Attempt {
	record := j.Record
	record.Fields = slices.Clone(j.Fields)
	for i, field := range record.Fields {
		if j.IsFile || exists(field) {
			record.Fields[i] = b.dir.resolveName(field)
		}
	}
	if len(record.Fields) == 1 {
		record.Text = ""
	}
	words := b.command.parsed.Words(record)
	if !b.command.isInputInArgs && !j.IsFile { // the program reads the text itself
		words = append(words, j.name)
	}
	line, expanded := journal.Digest(record.Fields...), journal.Digest(words...)
	a := &journal.Attempt{Author: b.currentAuthor(), Job: j.hash, Line: journal.Hash(line[:]), Words: journal.Hash(expanded[:]), IsFile: j.IsFile}
	for _, p := range j.returns {
		a.Patterns = append(a.Patterns, b.dir.resolvePattern(p))
	}
	if j.target != nil {
		a.Patterns = append(a.Patterns, fileglob.Escape(b.dir.resultName(j.target.Name)))
	}
	return a
}

func (b *resultBook) newAttempt(j *job, state journal.State) *journal.Attempt {
	a := b.describeJob(j.jobSpec)
	a.State = state
	a.ID = j.id
	a.Began = time.Now()
	a.HasGrown = j.record.HasGrown
	return a
}

// listInputs returns the inputs of a job as an Attempt has them, given the input itself and the further inputs.
func (b *resultBook) listInputs(j *jobSpec, input journal.Stamp, files []journal.File) []journal.File {
	inputs := slices.Clone(b.with)
	matched := slices.DeleteFunc(b.findMatchedInputs(j), func(f journal.File) bool { return f.Name == b.dir.relative(j.name) })
	for i, f := range matched {
		if journal.FindFile(files, f.Name) != nil { // as a result
			matched[i].Role = journal.Written
		}
	}
	for _, f := range slices.Concat([]journal.File{{Name: j.name, Stamp: input}}, files, matched) {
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

func (b *resultBook) append(a *journal.Attempt) error {
	a.Time = time.Now()
	isIndexed := len(b.cfg.Return) > 0 // two jobs never have one target
	return b.ledger.write(func(w *journal.Writer) error { return b.results.Append(w, a, isIndexed) })
}

// begin records that a job's program is about to start.
func (b *resultBook) begin(j *job) error {
	if b.results == nil {
		return nil
	}
	a := b.newAttempt(j, journal.Started)
	a.Ctime = latestCtime(listBefore(j))
	b.mu.Lock()
	b.abandoned = slices.DeleteFunc(b.abandoned, func(old abandonedAttempt) bool { return old.job == j })
	b.mu.Unlock()
	own := *a // the journal keeps a
	j.attempts.entry = &own
	if len(j.returns) > 0 && j.receiver == nil {
		b.noteOverlaps(j)
	}
	return b.append(a)
}

// listBefore returns the declared results of a job before its first attempt.
func listBefore(j *job) []journal.File {
	files := slices.Concat(j.attempts.returnsBefore...)
	if j.target != nil {
		files = append(files, journal.File{Name: j.target.Name, Stamp: j.record.Target})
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
func (b *resultBook) noteOverlaps(j *job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for other, a := range b.running {
		for _, p := range j.returns {
			if slices.ContainsFunc(other.returns, func(q fileglob.Pattern) bool { return mayOverlap(p, q) }) {
				a.IsShared, j.attempts.entry.IsShared = true, true
			}
		}
	}
	b.running[j] = j.attempts.entry
}

// take ends a job's attempt without a record, and returns it, or nil if none is in progress.
func (b *resultBook) take(j *job) *journal.Attempt {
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

// endUnfinished records what an attempt has left, unless it has succeeded. Its program must be dead.
func (b *resultBook) endUnfinished(j *job) {
	if a := b.take(j); a != nil {
		b.appendUnfinished(j, a)
	}
}

// abandon leaves a job's attempt without an end, since its program may still write.
func (b *resultBook) abandon(j *job, host *link.Host) {
	if a := b.take(j); a != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.abandoned = append(b.abandoned, abandonedAttempt{j, a, host})
	}
}

// endAbandoned ends the abandoned attempts whose programs are known to be dead. It follows the end of all jobs and links.
func (b *resultBook) endAbandoned() {
	for _, a := range b.abandoned {
		if a.host.HasStopped() {
			b.appendUnfinished(a.job, a.attempt)
		}
	}
}

func (b *resultBook) appendUnfinished(j *job, a *journal.Attempt) {
	files := slices.Concat(statReturns(j.jobSpec)...)
	if j.target != nil {
		files = append(files, journal.File{Name: j.target.Name, Stamp: journal.Stat(j.target.Name), Role: journal.Returned})
	}
	if j.receiver != nil {
		for _, f := range j.receiver.files {
			files = append(files, journal.File{Name: f.Name, Stamp: journal.Stat(f.Name), Role: journal.Salvaged})
		}
	}
	b.recordChangedFiles()
	a.State = journal.Failed
	a.Author = b.currentAuthor()
	a.Ctime = latestCtime(files)
	before := stampsByName(listBefore(j))
	for _, f := range files {
		if f.Stamp.Exists() && f.Stamp != before[f.Name] && len(a.Files) < rules.MaxRecordedResults {
			f.Name = b.dir.resultName(f.Name)
			a.Files = append(a.Files, f)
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

// endDone records the success that j.record describes. A target for stdout is still to be renamed.
func (b *resultBook) endDone(j *job) error {
	started := b.take(j)
	if started == nil {
		return nil
	}
	record := j.record
	a := b.newAttempt(j, journal.Done) // the job may have created or removed a file that its line names
	a.Began = started.Began
	a.IsShared = started.IsShared
	a.Inputs = b.listInputs(j.jobSpec, record.Input, record.Files)
	if j.target != nil {
		target := journal.File{Name: b.dir.resultName(j.target.Name), Stamp: journal.Stat(j.target.Name), Role: journal.Returned}
		if !record.WroteTarget {
			a.Ctime = target.Stamp.Ctime
			target.Stamp.Size, target.Stamp.Mtime = j.target.StatTemporary()
			target.Role = journal.Written
		}
		a.Files = append(a.Files, target)
	}

	before := stampsByName(listBefore(j))
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range record.Files {
		if f.Role != journal.Returned {
			continue
		}
		was := before[f.Name]
		f.Name = b.dir.resultName(f.Name)
		if j.receiver != nil {
			f.Role = journal.Received
		}
		a.Files = append(a.Files, f)
		if f.Stamp != was && b.hasCollided(j, a, f, was) {
			b.warnOfCollision(f.Name)
		}
	}
	return b.append(a)
}

// noteDelivered records that a stored output, or a worker's output, has become a job's target.
func (b *resultBook) noteDelivered(j *job) error {
	record := j.record
	a := b.newAttempt(j, journal.Done)
	input, files := record.Input, record.Files
	if j.origin == fromEarlier { // under --key, the files may have been touched since
		input = b.stamper.statInput(j.jobSpec)
		files = b.stamper.stampFiles(j.jobSpec, input, record.Files)
	}
	a.Inputs = b.listInputs(j.jobSpec, input, files)
	a.Files = []journal.File{{Name: b.dir.resultName(j.target.Name), Stamp: journal.Stat(j.target.Name), Role: journal.Written}}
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

// findWriter returns the attempt that has left a result as it is now, or that may have done so, or nil.
func (b *resultBook) findWriter(name string, now journal.Stamp) *journal.Attempt {
	return b.results.FindWriter(name, now)
}

// isStdout reports whether an attempt, which may be nil, has left its stdout under a name.
func isStdout(a *journal.Attempt, name string) bool {
	if a == nil {
		return false
	}
	f := journal.FindFile(a.Files, name)
	return f != nil && f.Role == journal.Written
}

// hashTree returns a hash of the names, sizes and mtimes below an input directory, without the job's results.
func (b *resultBook) hashTree(j *jobSpec, dir string) string {
	var parts []string
	for name, stamp := range journal.Tree(dir) {
		path := filepath.Join(dir, name)
		if strings.Contains(name, ".workmanager-") || b.dir.touchesResult(j, trimSetAside(path)) {
			continue
		}
		if stamp.IsDir { // its times change with its entries
			stamp = journal.Stamp{}
		}
		parts = append(parts, name, describeStamp(stamp))
	}
	return journal.Identity(parts...)
}
