package runner

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file gathers the facts by which rules.Plan decides under --update.

// updateChecker reads the facts of --update from a resultTracker. It is safe for concurrent use.
type updateChecker struct {
	tracker *resultTracker
	finder  *changeFinder
	owners  *ownerFinder
	changes sync.Map // caches findChanges, by *journal.Author
}

// readUpdateFacts looks at the declared results of a job, and at their records.
func (c *updateChecker) readUpdateFacts(j *JobSpec, files []journal.File) *rules.UpdateFacts {
	job := c.tracker.describeJob(j)
	job.Inputs = c.tracker.listInputs(j, c.tracker.stamper.statInput(j), files)
	u := &rules.UpdateFacts{Job: job, Last: c.tracker.results.LastOfJob(job.Line, job.Patterns), Edits: c.tracker.baseline.edits}

	var written []string // the files that the job wrote, according to the run's own journals
	if u.Last == nil {   // a release up to 0.4.0 may have run the job
		trace := c.tracker.ledger.traces()[j.Hash]
		u.HasFailed, written = trace.IsIncomplete, trace.Written
	}

	groups := statReturns(j)
	for i, p := range j.Returns {
		groups[i] = slices.DeleteFunc(groups[i], func(f journal.File) bool {
			return hasBackupSuffix(f.Name, p) && !slices.Contains(written, f.Name) && !u.IsOfLastSuccess(c.tracker.dir.resultName(f.Name), f.Stamp)
		})
		groups[i] = c.withoutResultsOfOthers(j, p, groups[i], u.Last)
	}

	if j.Target != nil {
		groups = append(groups, nil)
		if now := journal.Stat(j.Target.Name); now.Exists() {
			groups[len(groups)-1] = []journal.File{{Name: j.Target.Name, Stamp: now}}
		}
	}

	matchedInputs := stampsByName(c.tracker.findMatchedInputs(j))
	files = slices.Clip(files)
	for _, matches := range groups {
		var results []rules.ResultFacts
		for _, f := range matches {
			r := c.readResult(j, f, u)
			isInput := matchedInputs[f.Name].Exists() && !slices.Contains(written, f.Name)
			if isInput && !r.IsUnfinished() && !c.isJobResult(u, r.Name) {
				files = append(files, journal.File{Name: f.Name, Stamp: f.Stamp})
			} else {
				results = append(results, r)
			}
		}
		u.Results = append(u.Results, results)
	}

	u.NamedResults = c.tracker.listNamedResults(j)
	u.IsPartMissing = isPartMissing(u)
	u.NewestInput = c.findNewestInput(j, files, written, u.Last)
	return u
}

// withoutResultsOfOthers removes from the matches of a pattern those that have no record and belong to other jobs. last is
// the job's last attempt, or nil.
func (c *updateChecker) withoutResultsOfOthers(j *JobSpec, p fileglob.Pattern, matches []journal.File, last *journal.Attempt) []journal.File {
	isOfLast := func(f journal.File) bool {
		return journal.FindFile(last.Files, c.tracker.dir.resultName(f.Name)) != nil
	}
	if last != nil && last.State == journal.Done && slices.ContainsFunc(matches, isOfLast) {
		return matches // rules.Plan uses last to pick this job's files from the matches
	}
	return slices.DeleteFunc(matches, func(f journal.File) bool {
		return c.tracker.findWriter(c.tracker.dir.resultName(f.Name), f.Stamp) == nil && c.owners.isOfOtherJob(j, p, f.Name)
	})
}

// listNamedResults returns the results of --return that a job's input or one of its cells names.
func (b *resultTracker) listNamedResults(j *JobSpec) (names []string) {
	for _, field := range j.Input.Fields {
		glob := fileglob.Escape(b.dir.Relative(field))
		if slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool { return p.Glob == glob }) {
			names = append(names, b.dir.resultName(field))
		}
	}
	return names
}

// listCreated returns the entries for journal.Attempt.HasCreated, before the attempt a starts.
func (b *resultTracker) listCreated(j *JobSpec, a *journal.Attempt) (files []journal.File) {
	for _, name := range b.listNamedResults(j) {
		if !Exists(name) || b.results.LastOfJob(a.Line, a.Patterns).HasCreated(name) {
			files = append(files, journal.File{Name: name, Role: journal.Returned})
		}
	}
	return files
}

// findMatchedInputs returns the possible inputs of a job that a --return pattern matches through a wildcard or a
// directory.
func (b *resultTracker) findMatchedInputs(j *JobSpec) (files []journal.File) {
	if len(j.Returns) == 0 {
		return nil
	}

	for _, f := range append(b.front.namedFiles(j), NamedFile{Name: j.Name, MayBeDir: true}) {
		name := b.dir.Relative(f.Name)
		i := slices.IndexFunc(j.Returns, func(p fileglob.Pattern) bool { return p.Matches(b.dir.spellLike(name, p.Glob)) })
		if i < 0 || f.IsRedirection || rules.NamesExactly(b.describeJob(j), b.dir.resultName(name)) {
			continue
		}

		name = b.dir.spellLike(name, j.Returns[i].Glob)
		names := []string{name}
		if f.MayBeDir && journal.Stat(name).IsDir {
			names = new(fileglob.Finder).Find(".", fileglob.Pattern{Glob: fileglob.Escape(name)})
		}
		for _, name := range names {
			if stamp := journal.Stat(name); stamp.Exists() && !stamp.IsDir {
				files = append(files, journal.File{Name: name, Stamp: stamp})
			}
		}
	}

	return files
}

// isJobResult reports whether a record shows that a job has written a file, which may have changed since.
func (c *updateChecker) isJobResult(u *rules.UpdateFacts, name string) bool {
	if u.Last != nil && journal.FindFile(u.Last.Files, name) != nil {
		return true
	}
	a := c.tracker.results.LastOfFile(name)
	return a != nil && a.Line == u.Job.Line && a.Author.Command == u.Job.Author.Command
}

// mayBeShared reports whether other jobs may match a result too, because its name does not tie it to this job.
func (c *updateChecker) mayBeShared(j *JobSpec, u *rules.UpdateFacts, name string) bool {
	return !rules.NamesExactly(u.Job, name) && !returnMatcher{c.tracker}.matchesInputPattern(j, u.Job, name)
}

func (c *updateChecker) readResult(j *JobSpec, f journal.File, u *rules.UpdateFacts) rules.ResultFacts {
	r := rules.ResultFacts{Name: c.tracker.dir.resultName(f.Name), Stamp: f.Stamp}
	mayBeShared := c.mayBeShared(j, u, r.Name)
	isOfLast := u.IsOfLastSuccess(r.Name, r.Stamp) || u.Last.IsCutShort(r.Name, r.Stamp)
	if mayBeShared && isOfLast {
		r.Writer = u.Last // a concurrent attempt may have listed the file too
	} else {
		r.Writer = c.tracker.findWriter(r.Name, r.Stamp)
	}
	if r.Writer == nil {
		r.Writer = c.findAcceptance(u, r.File, mayBeShared)
	}

	switch {
	case r.Writer == nil:
	case r.Writer.State == journal.Done:
		r.Changes = c.findChanges(r.Writer.Author)
		r.ChangedFiles = c.selectReadFiles(r.Writer.Author, r.Changes)
		if hasDroppedCell(c.tracker.command, j, r.Writer.Author.Programs) {
			r.Changes = rules.MergeNames(r.Changes, []string{emptyCellChange})
		}
	case r.Writer.State == journal.Started:
		isInput := slices.ContainsFunc(j.Input.Fields, func(field string) bool { return c.tracker.dir.resultName(field) == r.Name })
		r.IsInUse = isInput || c.tracker.results.IsRunning(r.Writer)
	}

	return r
}

// findChanges returns the files and variables of the command that have changed since an author's attempts.
func (c *updateChecker) findChanges(author *journal.Author) []string {
	names, ok := c.changes.Load(author)
	if !ok {
		names = slices.DeleteFunc(c.finder.changedFrom(author.Programs), func(name string) bool {
			return c.tracker.results.HasChangedInRun(author, name) && c.tracker.baseline.isUnchanged(name)
		})
		c.changes.Store(author, names)
	}
	return names.([]string)
}

// selectReadFiles returns the files among the changes since an author's attempts, without those that jobs write. Running
// the jobs again after a change of such a file, as of a log or a database, would repeat their edits.
func (c *updateChecker) selectReadFiles(author *journal.Author, changes []string) []string {
	isWritten := func(name string) bool { return c.tracker.results.HasChangedInRun(author, name) }
	return slices.DeleteFunc(c.tracker.version.selectFiles(changes), isWritten)
}

// isPartMissing reports whether a file that a successful attempt of the job wrote for one of its patterns no longer exists.
// A file that the job no longer writes is not in its last success, so removing it ends its doubt without running the job.
func isPartMissing(u *rules.UpdateFacts) bool {
	attempts := map[*journal.Attempt]bool{u.Last: true}
	for _, r := range slices.Concat(u.Results...) {
		attempts[r.Writer] = true
	}

	for a := range attempts {
		if a == nil || a.State != journal.Done || a.Line != u.Job.Line {
			continue
		}
		for _, f := range a.Files {
			isDeclared := slices.ContainsFunc(u.Job.Patterns, func(pattern string) bool { return fileglob.Match(pattern, f.Name) })
			if isDeclared && !Exists(f.Name) {
				return true
			}
		}
	}

	return false
}

// findNewestInput returns the input with the latest mtime. written and last, which may be nil, show which of
// the files the job writes itself.
func (c *updateChecker) findNewestInput(j *JobSpec, files []journal.File, written []string, last *journal.Attempt) (newest journal.File) {
	add := func(name string, stamp journal.Stamp) {
		if stamp.Mtime > newest.Stamp.Mtime {
			newest = journal.File{Name: name, Stamp: stamp}
		}
	}

	if !c.tracker.dir.TouchesResult(j, j.Name) {
		add(j.Name, c.tracker.stamper.statInput(j))
	} else if stamp := journal.Stat(j.Name); stamp.IsDir { // the results themselves change the directory
		add(j.Name, c.findNewestInDir(j))
	}

	for _, f := range files {
		isWritten := slices.Contains(written, f.Name)
		var recorded time.Time
		if last != nil {
			recorded = last.Time
			was := journal.FindFile(last.Inputs, c.tracker.dir.resolveName(f.Name))
			isWritten = was != nil && was.Role != journal.Read
		}

		isInput := f.Role == journal.Read && !isWritten
		if isInput || c.tracker.baseline.edits.IsEditedAfter(f.Name, recorded) {
			add(f.Name, f.Stamp)
		}
	}

	for _, f := range c.tracker.with {
		add(f.Name, f.Stamp)
	}
	return newest
}

// findNewestInDir returns the newest file below a job's input directory that is not one of its results.
func (c *updateChecker) findNewestInDir(j *JobSpec) (newest journal.Stamp) {
	_ = filepath.WalkDir(j.Name+"/", func(name string, d os.DirEntry, err error) error { // ignore errors: the program cannot read those files either
		if err == nil && !d.IsDir() && !c.tracker.dir.TouchesResult(j, name) {
			newest.Mtime = max(newest.Mtime, journal.Stat(name).Mtime)
		}
		return nil
	})
	return newest
}

// backupSuffix matches the end of the name of a failed attempt's file, or of a replaced file.
var backupSuffix = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(\.failed|\.~\d+~)+$`) })

// hasBackupSuffix reports whether a match of a pattern has a name that a run gives to files that are not results.
func hasBackupSuffix(name string, p fileglob.Pattern) bool {
	suffix := backupSuffix().FindString(name)
	return suffix != "" && !strings.HasSuffix(p.Glob, filepath.Ext(suffix))
}

// trimBackupSuffix returns the name that a file had before it was set aside, and any other name as it is.
func trimBackupSuffix(name string) string { return backupSuffix().ReplaceAllString(name, "") }
