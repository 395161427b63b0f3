package rules

import (
	"errors"
	"fmt"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
)

// Evidence holds the facts that Judge needs about an attempt that exited without being stopped.
type Evidence struct {
	Name      string // the input's name
	Result    *exec.Result
	Err       error
	MaxOutput int64

	InputBefore, InputAfter journal.Stamp
	Grown                   []string // the inputs that have the same inode as before, and are longer
	HasStdinGrown           bool     // the input is the program's stdin, and was appended to; InputAfter does not show that
	HadGrown                bool     // the job runs again because an input grew
	HasOtherResult          bool     // the job declares a result in addition to its input

	Watched                 []WatchedInput
	FilesBefore, FilesAfter []journal.File // the further inputs
	// The matches of each pattern of --return.
	ReturnsBefore, ReturnsAfter [][]journal.File
	Written                     []string // files that a recorded attempt wrote
	Patterns                    []fileglob.Pattern
	Salvaged                    map[string]bool // files returned by failed attempts and unchanged since
	Outdated                    map[string]bool // the results that an earlier success has made from other inputs
	LeftByFailure               map[string]bool // the results that are still as an unfinished attempt of the job left them

	Cells      []string // the input's name, or the cells of its row
	LeftOnHost []string // new or changed files that were not returned
	Children   string   // describes the children that outlived the program; see exec.Result.Warning

	Target                    string // "" means stdout
	TargetBefore, TargetAfter journal.Stamp
	TargetAuthor              Author // who wrote the file that TargetBefore describes
	HasPlaceholder            bool   // the program may derive the target's name from its arguments
}

// WatchedInput is a file whose change during an attempt raises a doubt: the input, a cell's file or a match of --needs.
type WatchedInput struct {
	Name          string
	Before, After journal.Stamp
}

// Author is what is known about the origin of an existing target.
type Author int

const (
	UnknownAuthor Author = iota
	ByStdout             // a recorded attempt's stdout
	ByProgram            // the program wrote it in a recorded successful attempt
	ByFailure            // it changed during or after an attempt that did not succeed
	LikelyProgram        // the command names it, or the program has written the targets of other jobs
)

// Placement describes where the result of a successful attempt belongs.
type Placement int

const (
	ToStdout Placement = iota
	ToTarget           // stdout becomes the target
	InTarget           // the program has written the target itself
)

// Verdict is the result of Judge.
type Verdict struct {
	Err       error // nil if the attempt has succeeded
	Placement Placement
	// KeepsOldTarget means that the existing target is renamed to a backup instead of being overwritten.
	KeepsOldTarget bool

	// HasChangedInput means that the input changed during the attempt, so the job must not run again: it would find another input.
	HasChangedInput bool
	// HasMissedInput means that the job has not seen all of its input, and runs once more next time.
	HasMissedInput bool
	// HasReplacedInput means that a watched input changed during the attempt, and that the results are in doubt for it.
	HasReplacedInput bool
	Files            []journal.File // see journal.Record
	InputChange      journal.InputChange

	// Warnings are shown at once, and Doubts are stored with the result. A replaced input has no warning here, since
	// whether it needs one depends on the other jobs; see EditsInPlace.
	Warnings []string
	Doubts   []journal.Doubt
}

// Judge decides what an attempt has produced.
func Judge(e Evidence) Verdict {
	if errors.Is(e.Err, command.ErrTooLarge) {
		return Verdict{Err: joberr.Final(OutputTooLarge(e.MaxOutput))}
	}
	if e.Err != nil {
		return Verdict{Err: e.Err}
	}
	if err := e.checkResults(); err != nil {
		return Verdict{Err: err}
	}

	var v Verdict
	if e.Target != "" {
		v.JudgeTarget(&e, e.Result.Output.Size())
	}
	if v.Err != nil {
		return Verdict{Err: v.Err}
	}

	v.judgeInput(&e)
	v.judgeFiles(&e)
	v.judgeReturns(&e)
	v.judgeDoubts(&e)
	return v
}

// checkResults returns an error if the program has exited with 0, and its result is nevertheless missing.
func (e *Evidence) checkResults() error {
	if e.Children != "" {
		reason := e.Children
		if len(e.Result.KilledInGroup) == 0 { // otherwise the text has the remedy
			reason += "; make the program wait for its children, or add --wait-children"
		}
		return joberr.Final(exec.NewFailure(reason, e.Result, nil))
	}

	hasResultFile := e.Target != "" || len(e.Patterns) > 0
	if !hasResultFile && IsResultLeft(e.LeftOnHost, e.Cells, e.Result.Output.Size()) {
		return joberr.Final(fmt.Errorf("the program changed %s, which no --return matches; add --return PATTERN, or --shared-fs", display.List(e.LeftOnHost)))
	}

	for i, p := range e.Patterns {
		matches := e.ReturnsAfter[i]
		isResult := func(f journal.File) bool { return !e.Salvaged[f.Name] }
		if len(matches) > 0 && !slices.ContainsFunc(matches, isResult) {
			return exec.NewFailure(p.UnmatchedText(), e.Result, nil)
		}
	}
	return nil
}

// JudgeTarget decides whether size bytes of stdout become the target. It never replaces a file that the program wrote.
// If stdout is empty and the command has a placeholder, the program may have written a target of unknown origin, so that
// file is kept as a backup.
func (v *Verdict) JudgeTarget(e *Evidence, size int64) {
	hasWritten := e.TargetAfter != e.TargetBefore
	v.Placement = ToTarget
	switch {
	case !e.TargetAfter.Exists():
	case hasWritten && size > 0:
		v.failFinally(e, fmt.Sprintf("the program wrote %s itself and also printed %s; the file was kept. Remove --out, or let the program write only to stdout",
			e.Target, jobs.Plural(size, "byte")))
	case hasWritten && e.LeftByFailure[e.Target]:
		v.Placement = InTarget
		v.doubtUnwritten(e, e.targetFile())
	case hasWritten:
		v.Placement = InTarget
	case e.TargetAuthor == ByStdout:
	case e.TargetAuthor == ByProgram && size > 0:
		v.failFinally(e, fmt.Sprintf("the program wrote %s itself in an earlier run, and now printed %s; the file was kept. Remove the file or --out, or let the program print nothing",
			e.Target, jobs.Plural(size, "byte")))
	case size > 0:
		v.KeepsOldTarget = e.TargetAuthor == ByFailure
	case e.TargetAuthor == UnknownAuthor:
		v.KeepsOldTarget = e.HasPlaceholder && e.TargetAfter.Size > 0
	case e.TargetAuthor == LikelyProgram, e.TargetAuthor == ByFailure, e.LeftByFailure[e.Target]:
		v.Placement = InTarget
		v.doubtUnwritten(e, e.targetFile())
	case e.Outdated[e.Target]:
		v.Placement = InTarget
		v.doubtOutdated(e, e.targetFile())
	default: // the program skipped an up-to-date file, as make does
		v.Placement = InTarget
	}
}

// failFinally fails the attempt with an error that is not retried.
func (v *Verdict) failFinally(e *Evidence, reason string) {
	v.Err = joberr.Final(exec.NewFailure(reason, e.Result, nil))
}

// doubtUnwritten warns of results that existed before the attempt and that it did not write, and records a doubt.
func (v *Verdict) doubtUnwritten(e *Evidence, files ...journal.File) {
	v.Warnings = append(v.Warnings, fmt.Sprintf("%s: the job did not write %s, which was there before", e.Name, files[0].Name))
	v.addDoubt(journal.Unwritten, files...)
}

// doubtOutdated warns of results that the attempt did not rewrite although its inputs have changed, and records a doubt.
func (v *Verdict) doubtOutdated(e *Evidence, files ...journal.File) {
	var names []string
	for _, f := range files {
		names = append(names, f.Name)
	}
	v.Warnings = append(v.Warnings, fmt.Sprintf("%s: the job did not write %s again, although its inputs or its command have changed; remove what is out of date", e.Name, display.List(names)))
	v.addDoubt(journal.Outdated, files...)
}

// judgeInput decides who has changed the input. Usually the job has, but if the input only grew and the job has another
// result, someone else probably appended to it.
func (v *Verdict) judgeInput(e *Evidence) {
	v.HasChangedInput = e.InputBefore.Exists() && !e.InputAfter.HasSameMetadata(e.InputBefore)
	v.HasMissedInput = len(e.Grown) > 0 && e.HasOtherResult && !e.HadGrown
	if v.HasMissedInput {
		v.Warnings = append(v.Warnings, fmt.Sprintf("%s grew while its job ran, so the result may be incomplete; the job runs once more next time", display.List(e.Grown)))
	}
	if e.HasStdinGrown {
		v.Warnings = append(v.Warnings, e.Name+" grew while its job ran, so the result may be incomplete; the job runs again next time")
	}
}

// judgeFiles separates the further inputs from the files that the job has created or changed.
func (v *Verdict) judgeFiles(e *Evidence) {
	for _, now := range e.FilesAfter {
		was := journal.FindFile(e.FilesBefore, now.Name)
		isUnchanged := was != nil && was.Stamp.HasSameMetadata(now.Stamp)
		isMissed := v.HasMissedInput && slices.Contains(e.Grown, now.Name) // the old stamp makes the job run again
		if isUnchanged || isMissed {
			now = *was
		} else {
			now.Role = journal.Written
		}
		v.Files = append(v.Files, now)
	}
}

// judgeReturns records the matches of --return that the job has written. It warns of outdated matches, of those that
// a failed attempt has left, and of a pattern for which the job wrote nothing.
func (v *Verdict) judgeReturns(e *Evidence) {
	remaining := MaxRecordedResults
	isWritten := map[string]bool{}
	for _, name := range e.Written {
		isWritten[name] = true
	}

	for i, matches := range e.ReturnsAfter {
		isOld := map[journal.File]bool{}
		for _, f := range e.ReturnsBefore[i] {
			isOld[f] = !isWritten[f.Name] || e.Outdated[f.Name]
		}

		var outdated, unfinished []journal.File
		for _, f := range matches {
			if e.Outdated[f.Name] {
				outdated = append(outdated, f)
			} else if e.LeftByFailure[f.Name] && !e.Salvaged[f.Name] {
				unfinished = append(unfinished, f)
			}
		}

		own := slices.DeleteFunc(slices.Clone(matches), func(f journal.File) bool { return isOld[f] || e.Salvaged[f.Name] })
		if len(outdated) > 0 {
			v.doubtOutdated(e, outdated...)
		} else if len(own) == 0 && len(matches) > 0 {
			unfinished = matches
		}
		if len(unfinished) > 0 {
			v.doubtUnwritten(e, unfinished...)
		}

		own = own[:min(len(own), remaining)]
		remaining -= len(own)
		v.Files = append(v.Files, own...)
	}
}

// Occupant describes the existing file that a returned file would replace.
type Occupant int

const (
	Vacant       Occupant = iota // there is no such file
	OfSameJob                    // returned by an earlier attempt, and unchanged
	OfOtherJob                   // returned by another job, and unchanged
	OfCurrentJob                 // like OfOtherJob, and this invocation has made or reused that result
	OfUnknown                    // any other existing file
)

// ArrivalEvidence holds the facts that JudgeArrival needs about a file that a host has returned.
type ArrivalEvidence struct {
	Old       Occupant
	IsSent    bool // the old file was sent to the host
	IsOwnName bool // the file's name derives from the job's input
	HasFailed bool // the attempt has failed, so the file is not a result
	IsSame    bool // IsContested holds, but the old file has the same content as the returned one
}

// IsContested reports whether overwriting the existing file could lose data that belongs to someone else. A file that was
// not sent to the host is missing there, so the result of a program that appends to it would lack the old content.
func (e ArrivalEvidence) IsContested() bool {
	if e.Old == OfUnknown {
		return !e.IsSent && !e.IsOwnName
	}
	return e.Old == OfOtherJob || e.Old == OfCurrentJob
}

// ArrivalVerdict is the result of JudgeArrival.
type ArrivalVerdict struct {
	IsCollision bool // the old file stays, and the job fails with CollisionError
	// KeepsOld, unless "", describes the old file, which is renamed to a backup instead of being overwritten.
	KeepsOld string
	// HoldsOld means that the old file is only presumed to be an earlier result of the job, so the caller keeps a copy in
	// memory.
	HoldsOld bool
	// Role is Received if a later attempt may remove the file, and otherwise Returned.
	Role journal.Role
}

// JudgeArrival decides whether a returned file may replace the old one.
func JudgeArrival(e ArrivalEvidence) ArrivalVerdict {
	v := ArrivalVerdict{Role: journal.Received, HoldsOld: e.Old == OfUnknown && e.IsOwnName && !e.IsSent}
	if e.IsSent || e.IsSame {
		v.Role = journal.Returned
	}
	switch {
	case !e.IsContested() || e.IsSame:
	case e.Old == OfCurrentJob && !e.HasFailed:
		v.IsCollision = true
	case e.Old != OfUnknown:
		v.KeepsOld = "that of another job"
	default:
		v.KeepsOld = "a file that the host did not have"
	}
	return v
}

// Contest describes a result of one job that another attempt has written too.
type Contest struct {
	File       journal.File // its role is Received if a host returned it for Own
	Own, Other *journal.Attempt
	IsListed   bool // Other belongs to a different job among the current inputs
	IsCurrent  bool // this invocation has made or reused the result of Other
	// WasLeftByFailure is set if a failed attempt had written the file before Own began.
	WasLeftByFailure bool
	// IsOwnPattern is set if the file matches a pattern that both attempts have, and that derives from the name of Own's input.
	IsOwnPattern bool
}

// IsOfOtherJob reports whether two attempts have the same command and different inputs.
func IsOfOtherJob(a, b *journal.Attempt) bool {
	return a.Author.Command == b.Author.Command && a.Line != b.Line
}

// isFromHost reports whether a host has returned a file of an attempt. JudgeArrival handles collisions between such files.
func isFromHost(a *journal.Attempt, name string) bool {
	f := journal.FindFile(a.Files, name)
	return f != nil && f.Role == journal.Received
}

// ContestVerdict is the result of JudgeCollision and JudgeReuse.
type ContestVerdict int

const (
	Accept ContestVerdict = iota
	AcceptWithWarning
	RunAgain
	Fail // with CollisionError
)

// CollisionError returns the error of a job that shares a result with another job of its run.
func CollisionError(name string) error {
	return joberr.Final(fmt.Errorf("%s is the result of another job too; give each job its own result names, and keep a shared file out of --return", name))
}

// JudgeCollision decides about an attempt that has written a file after e.Other, the file's previous success. was is the
// file's stamp before the first attempt of e.Own's job.
func JudgeCollision(e Contest, was journal.Stamp) ContestVerdict {
	name, other := e.File.Name, e.Other
	isBetweenHosts := e.File.Role == journal.Received && isFromHost(other, name)
	if !IsOfOtherJob(e.Own, other) || isBetweenHosts {
		return Accept
	}

	isExact := NamesExactly(e.Own, name) || e.IsOwnPattern
	if !isExact && other.IsShared { // concurrent jobs in one directory see each other's files
		return Accept
	}

	wasIntact := other.Left(name, was)
	isWrittenByJobs := isExact || wasIntact || e.WasLeftByFailure // otherwise some other process may keep changing the file
	switch {
	case e.IsCurrent && isWrittenByJobs:
		return Fail
	case wasIntact && e.Own.IsFile && other.IsFile: // a different line may just be an edit of this job's line
		return AcceptWithWarning
	}
	return Accept
}

// JudgeReuse decides about a finished job whose result file a later attempt has overwritten.
func JudgeReuse(e Contest) ContestVerdict {
	isExact := NamesExactly(e.Own, e.File.Name)
	mayBeShared := e.Other.IsShared || e.Other.State == journal.Started
	switch {
	case e.IsListed && isExact && !isFromHost(e.Other, e.File.Name):
		return Fail
	case e.IsListed, !isExact && mayBeShared && IsOfOtherJob(e.Own, e.Other):
		return Accept
	}
	return RunAgain
}

// OutputTooLarge returns the error of an output above --max-output.
func OutputTooLarge(limit int64) error {
	return fmt.Errorf("%w: more than %s bytes; --max-output raises the limit", command.ErrTooLarge, jobs.Commas(limit))
}

// NamesExactly reports whether a file is a declared result by its exact name, rather than by a wildcard or a directory.
func NamesExactly(a *journal.Attempt, name string) bool {
	return slices.Contains(a.Patterns, fileglob.Escape(name))
}

// MaxRecordedResults bounds the matches of --return that the record of one job names.
const MaxRecordedResults = 1000
