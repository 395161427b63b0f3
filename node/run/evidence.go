package run

import (
	"fmt"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/disk"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/journal"
)

// This file looks at the files of a job: for judge after an attempt, and before a result is reused.

// inodeAt returns the inode number of a file, or 0.
func inodeAt(name string) uint64 {
	stamp, _ := disk.StampOfTarget(name)
	return stamp.Inode
}

// inodesOf returns the inode numbers of the files that a job's input or its cells name.
func inodesOf(j *jobSpec) map[string]uint64 {
	inodes := map[string]uint64{}
	for _, name := range j.Fields {
		if inode := inodeAt(name); inode != 0 {
			inodes[name] = inode
		}
	}
	return inodes
}

// findGrown returns the files, named by the input or a cell, that have the same inode as before and are longer.
func (e *evidence) findGrown(inodes map[string]uint64) (names []string) {
	check := func(name string, was, now journal.Stamp) {
		isLonger := was.Exists() && !now.IsDir && now.Size > was.Size
		if inode, ok := inodes[name]; ok && isLonger && inodeAt(name) == inode {
			names = append(names, name)
		}
	}
	check(e.name, e.inputBefore, e.inputAfter)
	for _, now := range e.filesAfter {
		if was := findFile(e.filesBefore, now.Name); was != nil && was.Role == journal.Read {
			check(now.Name, was.Stamp, now.Stamp)
		}
	}
	return names
}

// gatherEvidence looks at the files of an attempt that has ended.
func (r *recorder) gatherEvidence(j *job, x *execution) evidence {
	record := j.record
	e := evidence{name: j.name, result: x.Result, err: x.Err, maxOutput: r.MaxOutput, inputBefore: record.Input, inputAfter: record.Input}
	isStdin := j.IsFile && !r.isInputInArgs // the slot has verified that the file did not change
	if e.err == nil && !isStdin {
		e.inputAfter, e.err = r.stampInput(j.jobSpec, record.Input)
	}
	if e.err != nil {
		return e
	}
	e.hadGrown, e.hasOtherResult = record.HasGrown, r.hasOtherResult(j.jobSpec)
	e.filesBefore, e.filesAfter = record.Files, r.statFiles(j.jobSpec, e.inputAfter)
	e.grown = e.findGrown(j.attempts.inodes)
	r.gatherReturns(j, &e)
	if j.target != nil {
		r.gatherTarget(j, &e)
	}
	e.outdated = r.book.findOutdated(j)
	return e
}

// findOutdated returns the declared results that are as a success of the job has left them with other inputs.
func (b *resultBook) findOutdated(j *job) map[string]bool {
	before := listBefore(j)
	if b.results == nil || len(before) == 0 {
		return nil
	}
	job := sync.OnceValue(func() *journal.Attempt {
		a := b.describeJob(j.jobSpec)
		a.Inputs = b.listInputs(j.jobSpec, j.record.Input, j.record.Files)
		return a
	})
	outdated := map[string]bool{}
	for _, f := range before {
		if !f.Stamp.Exists() || journal.Stat(f.Name) != f.Stamp {
			continue
		}
		r := resultFacts{File: journal.File{Name: resultName(b.workDir, f.Name), Stamp: f.Stamp}}
		r.writer = b.results.LastOfFile(r.Name, true)
		if r.writer != nil && !r.isUnfinished() && b.isEarlierResult(j, job(), r) {
			outdated[f.Name] = explainStale(&updateFacts{job: job()}, r) != ""
		}
	}
	return outdated
}

// isEarlierResult reports whether the writer of a result is an attempt of the same job, perhaps with an edited line.
func (b *resultBook) isEarlierResult(j *job, own *journal.Attempt, r resultFacts) bool {
	mayBeOfOthers := r.writer.IsShared && !namesExactly(own, r.Name)
	switch {
	case r.writer.Author.Command != own.Author.Command, mayBeOfOthers:
		return false
	case r.writer.Line == own.Line:
		return true
	case own.IsFile || !slices.Equal(r.writer.Patterns, own.Patterns) || b.isListed(own, r.writer):
		return false
	}
	return slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool { return p.Matches(r.Name) && !b.isConstant(p) })
}

func (r *recorder) gatherTarget(j *job, e *evidence) {
	e.target, e.hasPlaceholder = j.target.Name, r.isInputInArgs
	e.targetBefore, e.targetAfter = j.record.Target, journal.Stat(j.target.Name)
	if e.targetAfter.Exists() && e.targetAfter == e.targetBefore {
		e.targetAuthor = r.findAuthor(j)
	}
}

// gatherReturns looks at the declared results. A host has reported them itself.
func (r *recorder) gatherReturns(j *job, e *evidence) {
	e.patterns, e.returnsBefore = j.returns, j.attempts.returnsBefore
	if j.receiver == nil {
		e.returnsAfter, e.salvaged = statReturns(j.jobSpec), r.returnedEarlier(j.jobSpec, journal.Salvaged)
	} else {
		e.returnsAfter = matchDelivered(j.returns, j.receiver.delivered, e.returnsBefore)
		e.hasArrivals = len(j.receiver.delivered) > 0
	}
	if slices.ContainsFunc(e.returnsBefore, func(matches []journal.File) bool { return len(matches) > 0 }) {
		e.written = r.traces()[j.hash].Written
	}
	if r.policy.TracksFiles {
		e.leftOnHost = e.result.Changed
	}
}

// matchDelivered returns the delivered files by pattern. A pattern without one has matched an unchanged input.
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

// findAuthor returns who has written a target that the job has left alone.
func (r *recorder) findAuthor(j *job) author {
	isRecordedStdout := func() bool {
		name := resultName(r.workDir, j.target.Name)
		return isStdout(r.book.findWriter(name, j.record.Target), name)
	}
	if r.Update && isRecordedStdout() {
		return byStdout
	}
	trace := r.traces()[j.hash]
	switch {
	case trace.WroteTarget:
		return byProgram
	case j.record.WroteTarget && !isRecordedStdout():
		return byFailure
	case trace.HasSucceeded:
		return byStdout
	case r.writesTargets.Load() || j.namesTarget():
		return likelyProgram
	}
	return unknownAuthor
}

// checkFiles looks at the declared results of a job with a valid record. isComplete means that the stored
// output is not needed. The error is a *lostResult. Under --key, a user may remove what the program has delivered.
func (r *recorder) checkFiles(j *job) (isComplete bool, _ error) {
	record := j.record
	j.bytes = record.Output.Size
	if loss := r.findMissingReturn(j); loss != nil && r.Key == "" {
		return false, loss
	}
	if loss := r.findReplacedResult(j); loss != nil {
		return false, loss
	}
	if j.target == nil {
		return false, nil
	}
	r.removeLeftovers(j, record.Key)
	now := journal.Stat(j.target.Name)
	switch {
	case record.WroteTarget && !now.Exists() && r.Key == "":
		return false, &lostResult{removed, "the program wrote " + j.target.Name + ", and that file is gone"}
	case record.WroteTarget:
	case j.target.Has(jobs.Content{Sum: record.Sum, Size: record.Output.Size}):
	case !now.Exists() || now == record.Target || !record.HasFiles: // a crash may have preceded the rename
		return false, nil
	case r.hasOtherStdout(j, now):
		return false, nil
	default:
		r.doubts.warn(fmt.Sprintf("%s has changed since its job wrote it, and is kept; remove it to get the job's output", j.target.Name))
	}
	j.bytes = now.Size
	return true, nil
}

// findMissingReturn returns the loss of a file of --return, or nil.
func (r *recorder) findMissingReturn(j *job) *lostResult {
	if p := r.returned.Unmatched(".", j.returns); p != nil {
		return &lostResult{removed, "no file matches --return " + p.Glob}
	}
	for _, f := range j.record.Files {
		if f.Role == journal.Returned && !exists(f.Name) {
			return &lostResult{removed, "the program wrote " + f.Name + ", and that file is gone"}
		}
	}
	return nil
}

// findReplacedResult returns the loss of a result of the program that another attempt has written since, or nil.
func (r *recorder) findReplacedResult(j *job) *lostResult {
	files := j.record.Files
	if j.target != nil && j.record.WroteTarget {
		files = append(slices.Clip(files), journal.File{Name: j.target.Name, Role: journal.Returned})
	}
	for _, f := range files {
		if f.Role != journal.Returned || r.results == nil {
			continue
		}
		now := journal.Stat(f.Name)
		if !now.Exists() || now.HasSameSizeAndMtime(f.Stamp) {
			continue
		}
		if loss := r.book.checkReused(j, f.Name, now); loss != nil {
			return loss
		}
	}
	return nil
}

// hasOtherStdout reports whether the target of a reused job is the unchanged stdout of another attempt.
func (r *recorder) hasOtherStdout(j *job, now journal.Stamp) bool {
	name := resultName(r.workDir, j.target.Name)
	a := r.book.findWriter(name, now)
	return isStdout(a, name) && a.Left(name, now)
}
