package runner

import (
	"fmt"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file looks at the files of a job: for rules.Judge after an attempt, and before a result is reused.

// inodeAt returns the inode number of a file, or 0.
func inodeAt(name string) uint64 {
	stamp, _ := disk.StampOfTarget(name)
	return stamp.Inode
}

// inodesOf returns the inode numbers of the files that a job's input or its cells name.
func inodesOf(j *JobSpec) map[string]uint64 {
	inodes := map[string]uint64{}
	for _, name := range j.Input.Fields {
		if inode := inodeAt(name); inode != 0 {
			inodes[name] = inode
		}
	}
	return inodes
}

// findGrown returns the files, named by the input or a cell, that have the same inode as before and are longer.
func findGrown(e *rules.Evidence, inodes map[string]uint64) (names []string) {
	check := func(name string, was, now journal.Stamp) {
		isLonger := was.Exists() && !now.IsDir && now.Size > was.Size
		if inode, ok := inodes[name]; ok && isLonger && inodeAt(name) == inode {
			names = append(names, name)
		}
	}
	check(e.Name, e.InputBefore, e.InputAfter)
	for _, now := range e.FilesAfter {
		if was := journal.FindFile(e.FilesBefore, now.Name); was != nil && was.Role == journal.Read {
			check(now.Name, was.Stamp, now.Stamp)
		}
	}
	return names
}

// gatherEvidence looks at the files of an attempt that has ended.
func (r *Recorder) gatherEvidence(j *Job, x *execution) rules.Evidence {
	record := j.Record
	e := rules.Evidence{Name: j.Name, Result: x.Result, Err: x.Err, MaxOutput: r.cfg.MaxOutput, InputBefore: record.Input, InputAfter: record.Input}

	// The slot has checked a stdin. One that grew keeps its old stamp, so that the job runs again.
	isStdin := j.Input.IsFile && !r.command.IsInputInArgs
	e.HasStdinGrown = x.hasStdinGrown
	if e.Err == nil && !isStdin {
		e.InputAfter, e.Err = r.stamper.stampInput(j.JobSpec, record.Input)
	}
	if e.Err != nil {
		return e
	}

	e.HadGrown, e.HasOtherResult = record.HasGrown, r.dir.hasOtherResult(j.JobSpec)
	e.FilesBefore, e.FilesAfter = record.Files, r.stamper.statFiles(j.JobSpec, e.InputAfter)
	e.Grown = findGrown(&e, j.attempts.inodes)
	r.gatherReturns(j, &e)
	if j.Target != nil {
		r.gatherTarget(j, &e)
	}

	e.Outdated = r.tracker.findOutdated(j)
	e.LeftByFailure = r.tracker.findLeftByFailure(j)
	e.Watched = r.listWatchedInputs(j, &e)
	return e
}

// listWatchedInputs returns the input, the files that the cells name, and the matches of --needs, unless the job is
// known to write them. It omits an input directory that holds a result of the job, as with --out '{}/make.log'.
func (r *Recorder) listWatchedInputs(j *Job, e *rules.Evidence) (inputs []rules.WatchedInput) {
	holdsResults := e.InputAfter.IsDir && r.dir.TouchesResult(j.JobSpec, j.Name)
	if !holdsResults {
		inputs = append(inputs, rules.WatchedInput{Name: j.Name, Before: e.InputBefore, After: e.InputAfter})
	}

	if slices.Equal(e.FilesBefore, e.FilesAfter) {
		return inputs
	}

	before, after := stampsByName(e.FilesBefore), stampsByName(e.FilesAfter)
	for _, f := range r.stamper.front.namedFiles(j.JobSpec) {
		isInputCell := slices.Contains(j.Input.Fields, f.Name) && !j.attempts.isOutputCell[f.Name]
		isDeclared := f.IsNeeded && !f.IsRedirection
		if isInputCell || isDeclared {
			inputs = append(inputs, rules.WatchedInput{Name: f.Name, Before: before[f.Name], After: after[f.Name]})
		}
	}
	return inputs
}

// findOutputCells reports for each cell of a job whether it names an output. It does if no such file exists before the job's
// first attempt, or if the job is known to write that file.
func (b *resultTracker) findOutputCells(j *Job) map[string]bool {
	recorded := sync.OnceValue(func() []journal.File {
		if b.results == nil {
			return nil
		}
		job := b.describeJob(j.JobSpec)
		last := b.results.LastOfJob(job.Line, job.Patterns)
		// If an input may have changed during that attempt, a file with the role Written may be that input.
		if last == nil || last.InputChange != journal.InputKept {
			return nil
		}
		return last.Inputs
	})

	isWritten := func(f *journal.File) bool { return f != nil && f.Role == journal.Written }
	cells := map[string]bool{}
	for _, cell := range j.Input.Fields {
		if cell == j.Name {
			continue
		}
		f := journal.FindFile(j.Record.Files, cell)
		cells[cell] = f == nil || isWritten(f) || isWritten(journal.FindFile(recorded(), b.dir.resolveName(cell)))
	}
	return cells
}

// listUntouchedResults returns the declared results that are as they were before a job's first attempt.
func listUntouchedResults(j *Job) []journal.File {
	return slices.DeleteFunc(listPriorResults(j), func(f journal.File) bool { return !f.Stamp.Exists() || journal.Stat(f.Name) != f.Stamp })
}

// findLeftByFailure returns the declared results that are still as a failed or cut-off attempt of the job left them, in
// this invocation or an earlier one, or that a power cut has shortened.
func (b *resultTracker) findLeftByFailure(j *Job) map[string]bool {
	if b.results == nil {
		return nil
	}

	names := map[string]bool{}
	for _, f := range j.attempts.leftByFailure {
		names[f.Name] = journal.Stat(f.Name) == f.Stamp
	}

	for _, f := range listUntouchedResults(j) {
		name := b.dir.resultName(f.Name)
		a := b.findWriter(name, f.Stamp)
		if a == nil || a.Job != j.Hash {
			continue
		}
		if a.State == journal.Done && !a.IsCutShort(name, f.Stamp) {
			continue
		}
		mayBeOfOthers := a.IsShared || a.State == journal.Started // another job may have written the file
		names[f.Name] = !mayBeOfOthers || rules.NamesExactly(a, name)
	}
	return names
}

// findOutdated returns the declared results that an earlier success of the job made from different inputs, or under
// --update with an older command, and that have not changed since.
func (b *resultTracker) findOutdated(j *Job) map[string]bool {
	if b.results == nil {
		return nil
	}

	job := sync.OnceValue(func() *journal.Attempt {
		a := b.describeJob(j.JobSpec)
		a.Inputs = b.listInputs(j.JobSpec, j.Record.Input, j.Record.Files)
		return a
	})

	outdated := map[string]bool{}
	for _, f := range listUntouchedResults(j) {
		r := rules.ResultFacts{Name: b.dir.resultName(f.Name), Stamp: f.Stamp}
		r.Writer = b.results.LastOfFile(r.Name)
		if slices.Contains(j.attempts.outdated, r.Name) {
			outdated[f.Name] = true
		} else if r.Writer != nil && !r.IsUnfinished() && b.isEarlierResult(j, job(), r) {
			outdated[f.Name] = rules.ExplainStale(&rules.UpdateFacts{Job: job()}, r) != ""
		}
	}
	return outdated
}

// isEarlierResult reports whether a result file was written by an attempt of the same job, whose input line may have been
// edited since.
func (b *resultTracker) isEarlierResult(j *Job, own *journal.Attempt, r rules.ResultFacts) bool {
	// A concurrent job may have written the file, if it is matched only by a wildcard or a directory.
	mayBeOfOthers := r.Writer.IsShared && !rules.NamesExactly(own, r.Name)
	switch {
	case r.Writer.Author.Command != own.Author.Command, mayBeOfOthers:
		return false
	case r.Writer.Line == own.Line:
		return true
	case own.IsFile || !slices.Equal(r.Writer.Patterns, own.Patterns) || b.isListed(own, r.Writer):
		return false
	}
	return returnMatcher{b}.matchesPlaceholderPattern(j.JobSpec, r.Name)
}

func (r *Recorder) gatherTarget(j *Job, e *rules.Evidence) {
	e.Target, e.HasPlaceholder = j.Target.Name, r.command.IsInputInArgs
	e.TargetBefore, e.TargetAfter = j.Record.Target, journal.Stat(j.Target.Name)
	if e.TargetAfter.Exists() && e.TargetAfter == e.TargetBefore {
		e.TargetAuthor = r.findAuthor(j)
	}
}

// gatherReturns inspects the job's declared result files. For an attempt on a host, it uses the files that the host reported.
func (r *Recorder) gatherReturns(j *Job, e *rules.Evidence) {
	e.Patterns, e.ReturnsBefore = j.Returns, j.attempts.returnsBefore
	if j.Arrivals == nil {
		e.ReturnsAfter, e.Salvaged = statReturns(j.JobSpec), r.receipts.ReturnedEarlier(j.JobSpec, journal.Salvaged)
	} else {
		e.ReturnsAfter = matchDelivered(j.Returns, j.Arrivals.Delivered, e.ReturnsBefore)
	}
	if slices.ContainsFunc(e.ReturnsBefore, func(matches []journal.File) bool { return len(matches) > 0 }) {
		e.Written = r.ledger.traces()[j.Hash].Written
	}
	if r.policy.TracksFiles {
		e.Cells, e.LeftOnHost = j.Input.Fields, e.Result.Changed
	}
	if r.policy.FailsOnLoss {
		e.Children = e.Result.Warning()
	}
}

// matchDelivered groups the files that a host delivered by the pattern that they match. If a pattern has no delivered file,
// it matched an unchanged input on the host, so it keeps its matches from before the attempt.
func matchDelivered(patterns []fileglob.Pattern, delivered []journal.File, before [][]journal.File) [][]journal.File {
	all := make([][]journal.File, len(patterns))
	for i, p := range patterns {
		all[i] = slices.DeleteFunc(slices.Clone(delivered), func(f journal.File) bool { return !p.Matches(f.Name) })
		if len(all[i]) == 0 {
			all[i] = before[i]
		}
	}
	return all
}

// findAuthor returns what wrote a target that this attempt did not touch.
func (r *Recorder) findAuthor(j *Job) rules.Author {
	isRecordedStdout := func() bool {
		name := r.dir.resultName(j.Target.Name)
		return isStdout(r.tracker.findWriter(name, j.Record.Target), name)
	}
	isOwnRecordedFile := func() bool {
		writer := r.tracker.findWriter(r.dir.resultName(j.Target.Name), j.Record.Target)
		return writer != nil && writer.State == journal.Done && writer.Job == j.Hash
	}

	if r.cfg.Update && isRecordedStdout() {
		return rules.ByStdout
	}

	trace := r.ledger.traces()[j.Hash]
	switch {
	case trace.WroteTarget:
		return rules.ByProgram
	case j.Record.WroteTarget && !isRecordedStdout():
		return rules.ByFailure
	case trace.HasSucceeded:
		return rules.ByStdout
	case r.cfg.Update && isOwnRecordedFile(): // a renewed record outlives the run's trace
		return rules.ByProgram
	case r.writesTargets.Load() || j.namesTarget():
		return rules.LikelyProgram
	}
	return rules.UnknownAuthor
}

// CheckFiles looks at the declared results of a job with a valid record. isComplete means that the target is
// in place, so the stored output is not needed. The error may be a *rules.LostResult. Under --key, a missing file that the
// program wrote is not an error, since the user may remove it.
func (r *Recorder) CheckFiles(j *Job) (isComplete bool, _ error) {
	record := j.Record
	j.Bytes = record.Output.Size
	doubtHistory{r.tracker}.dropAcceptedDoubts(record)

	if loss := r.findRejectedResult(j); loss != nil {
		return false, loss
	}
	if loss := r.findMissingReturn(j); loss != nil && r.cfg.Key == "" {
		return false, loss
	}
	if loss := (returnMatcher{r.tracker}).findLeftReturn(j); loss != nil {
		return false, loss
	}
	if err := r.checkReplaced(j); err != nil {
		return false, err
	}

	if j.Target == nil {
		return false, nil
	}

	r.ledger.removeLeftovers(j, record.Key)
	now := journal.Stat(j.Target.Name)
	switch {
	case record.WroteTarget && !now.Exists() && r.cfg.Key == "":
		return false, &rules.LostResult{Cause: rules.Removed, Text: "the program wrote " + j.Target.Name + ", and that file is gone"}
	case record.WroteTarget:
	case j.Target.Has(jobs.Content{Sum: record.Sum, Size: record.Output.Size}):
	case !now.Exists() || now == record.Target || !record.HasFiles: // perhaps a crash came before the rename to the target
		return false, nil
	case r.hasOtherStdout(j, now):
		return false, nil
	default:
		r.resultWarnings.warn(fmt.Sprintf("%s has changed since its job wrote it, and is kept; remove it to get the job's output", j.Target.Name))
	}

	j.Bytes = now.Size
	return true, nil
}

// findMissingReturn returns a LostResult if a file of --return is missing, and otherwise nil.
func (r *Recorder) findMissingReturn(j *Job) *rules.LostResult {
	if p := r.returned.Unmatched(".", j.Returns); p != nil {
		return &rules.LostResult{Cause: rules.Removed, Text: "no file matches --return " + p.Glob}
	}
	for _, f := range j.Record.Files {
		if f.Role == journal.Returned && !Exists(f.Name) {
			return &rules.LostResult{Cause: rules.Removed, Text: "the program wrote " + f.Name + ", and that file is gone"}
		}
	}
	return nil
}

// checkReplaced returns a *rules.LostResult if a power cut has shortened a file that the program wrote, and the error of
// checkReused if another attempt has overwritten one.
func (r *Recorder) checkReplaced(j *Job) error {
	files := j.Record.Files
	if j.Target != nil && j.Record.WroteTarget {
		files = append(slices.Clip(files), journal.File{Name: j.Target.Name, Stamp: j.Record.Target, Role: journal.Returned})
	}

	for _, f := range files {
		if f.Role != journal.Returned || r.tracker.results == nil {
			continue
		}
		now := journal.Stat(f.Name)
		if !now.Exists() || now.HasSameSizeAndMtime(f.Stamp) {
			continue
		}
		if f.IsCutShort(now, j.Record.Attempt.At, j.Record.Time) {
			return cutShort(f.Name)
		}
		if err := r.tracker.checkReused(j, f.Name, now); err != nil {
			return err
		}
	}
	return nil
}

// cutShort returns the loss of a result that a power cut has shortened.
func cutShort(name string) *rules.LostResult {
	return &rules.LostResult{Cause: rules.Damaged, Text: name + " is shorter than its job left it, as after a power cut"}
}

// hasOtherStdout reports whether the target of a reused job is the unchanged stdout of another attempt.
func (r *Recorder) hasOtherStdout(j *Job, now journal.Stamp) bool {
	name := r.dir.resultName(j.Target.Name)
	a := r.tracker.findWriter(name, now)
	return isStdout(a, name) && a.Left(name, now)
}
