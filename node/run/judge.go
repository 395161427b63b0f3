package run

import (
	"errors"
	"fmt"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/journal"
)

// evidence is what judge knows about an attempt that has ended by itself.
type evidence struct {
	name      string // of the input
	result    *exec.Result
	err       error
	maxOutput int64

	inputBefore, inputAfter journal.Stamp
	grown                   []string // see findGrown
	hadGrown                bool     // the job runs again because an input grew
	hasOtherResult          bool     // the job declares a result in addition to its input

	filesBefore, filesAfter []journal.File // the further inputs
	// The matches of each pattern of --return.
	returnsBefore, returnsAfter [][]journal.File
	written                     []string // by a recorded attempt
	patterns                    []fileglob.Pattern
	salvaged                    map[string]bool // the unchanged files that failed attempts have returned
	outdated                    map[string]bool // see findOutdated

	leftOnHost  []string // new or changed files that were not returned
	hasArrivals bool     // a host has returned files

	target                    string // "" means stdout
	targetBefore, targetAfter journal.Stamp
	targetAuthor              author // of targetBefore
	hasPlaceholder            bool   // the program may know the name of the target
}

// author is what is known about the origin of an existing target.
type author int

const (
	unknownAuthor author = iota
	byStdout             // a recorded attempt's stdout
	byProgram            // a recorded success has written it
	byFailure            // it changed during or after an attempt that did not succeed
	likelyProgram        // the command names it, or the program has written the targets of other jobs
)

// placement describes where the result of a successful attempt belongs.
type placement int

const (
	toStdout placement = iota
	toTarget           // stdout becomes the target
	inTarget           // the program has written the target itself
)

// verdict is the result of judge.
type verdict struct {
	err       error // nil if the attempt has succeeded
	placement placement
	// keepsOldTarget means that the present target gets another name, instead of being replaced.
	keepsOldTarget bool

	// hasChangedInput means that the job must not run again, since it would find another input.
	hasChangedInput bool
	// hasMissedInput means that the job has not seen all of its input, and runs once more next time.
	hasMissedInput bool
	files          []journal.File // see journal.Record

	warnings []string
	// inputWarning is shown only for the first job, since a program that edits one input edits them all.
	inputWarning string
}

// judge decides what an attempt has produced.
func judge(e evidence) verdict {
	if errors.Is(e.err, command.ErrTooLarge) {
		return verdict{err: joberr.Final(outputTooLarge(e.maxOutput))}
	}
	if e.err != nil {
		return verdict{err: e.err}
	}
	if err := e.checkResults(); err != nil {
		return verdict{err: err}
	}
	var v verdict
	if e.target != "" {
		v.judgeTarget(&e, e.result.Output.Size())
	}
	if v.err != nil {
		return verdict{err: v.err}
	}
	v.judgeInput(&e)
	v.judgeFiles(&e)
	v.judgeReturns(&e)
	return v
}

// checkResults returns an error if the program has exited with 0, and its result is nevertheless missing.
func (e *evidence) checkResults() error {
	hasResultFile := e.hasArrivals || len(e.patterns) > 0
	if len(e.leftOnHost) > 0 && !hasResultFile && e.result.Output.Size() == 0 {
		return joberr.Final(fmt.Errorf("the program printed nothing and changed %s, which no --return matches; add --return PATTERN, or --shared-fs", ListText(e.leftOnHost)))
	}
	for i, p := range e.patterns {
		matches := e.returnsAfter[i]
		isResult := func(f journal.File) bool { return !e.salvaged[f.Name] }
		if len(matches) > 0 && !slices.ContainsFunc(matches, isResult) {
			return exec.NewFailure(p.UnmatchedText(), e.result, nil)
		}
	}
	return nil
}

// judgeTarget decides whether size bytes of stdout become the target. It never replaces a file that the program wrote.
func (v *verdict) judgeTarget(e *evidence, size int64) {
	hasWritten := e.targetAfter != e.targetBefore
	v.placement = toTarget
	switch {
	case !e.targetAfter.Exists():
	case hasWritten && size > 0:
		v.refuse(e, fmt.Sprintf("the program wrote %s itself and also printed %s; the file was kept. Remove --out, or let the program write only to stdout",
			e.target, jobs.Plural(size, "byte")))
	case hasWritten:
		v.placement = inTarget
	case e.targetAuthor == byStdout:
	case e.targetAuthor == byProgram && size > 0:
		v.refuse(e, fmt.Sprintf("the program wrote %s itself in an earlier run, and now printed %s; the file was kept. Remove the file or --out, or let the program print nothing",
			e.target, jobs.Plural(size, "byte")))
	case size > 0:
		v.keepsOldTarget = e.targetAuthor == byFailure
	case e.targetAuthor == unknownAuthor:
		v.keepsOldTarget = e.hasPlaceholder && e.targetAfter.Size > 0
	case e.targetAuthor == likelyProgram:
		v.placement = inTarget
		v.warnings = append(v.warnings, describeUnwritten(e.name, e.target))
	case e.outdated[e.target]:
		v.placement = inTarget
		v.warnings = append(v.warnings, describeOutdated(e.name, e.target))
	default: // as make leaves a file that is up to date
		v.placement = inTarget
	}
}

func (v *verdict) refuse(e *evidence, reason string) {
	v.err = joberr.Final(exec.NewFailure(reason, e.result, nil))
}

func describeUnwritten(job, file string) string {
	return fmt.Sprintf("%s: the job did not write %s, which was there before", job, file)
}

func describeOutdated(job string, files ...string) string {
	return fmt.Sprintf("%s: the job did not write %s again, although its inputs have changed; remove what is out of date", job, ListText(files))
}

// judgeInput decides who has changed the input: usually the job, but an append beside another result is
// probably someone else's.
func (v *verdict) judgeInput(e *evidence) {
	v.hasChangedInput = e.inputBefore.Exists() && !e.inputAfter.HasSameMetadata(e.inputBefore)
	v.hasMissedInput = len(e.grown) > 0 && e.hasOtherResult && !e.hadGrown
	isEdited := e.inputAfter.Exists() && !e.inputAfter.IsDir && e.inputAfter.Mtime != e.inputBefore.Mtime
	switch {
	case v.hasMissedInput:
		v.warnings = append(v.warnings, fmt.Sprintf("%s grew while its job ran, so the result may be incomplete; the job runs once more next time", ListText(e.grown)))
	case v.hasChangedInput && isEdited && e.result.Output.Size() > 0:
		v.inputWarning = fmt.Sprintf("%s changed while its job ran; the job is assumed to have changed it", e.name)
	}
}

// judgeFiles tells the further inputs from the files that the job has created or changed.
func (v *verdict) judgeFiles(e *evidence) {
	for _, now := range e.filesAfter {
		was := findFile(e.filesBefore, now.Name)
		isUnchanged := was != nil && was.Stamp.HasSameMetadata(now.Stamp)
		isMissed := v.hasMissedInput && slices.Contains(e.grown, now.Name) // the old stamp makes the job run again
		if isUnchanged || isMissed {
			now = *was
		} else {
			now.Role = journal.Written
		}
		v.files = append(v.files, now)
	}
}

// judgeReturns notes the matches of --return that the job has written, and warns of outdated ones and of a pattern without one.
func (v *verdict) judgeReturns(e *evidence) {
	room := maxRecordedResults
	isWritten := map[string]bool{}
	for _, name := range e.written {
		isWritten[name] = true
	}
	for i, matches := range e.returnsAfter {
		isOld := map[journal.File]bool{}
		for _, f := range e.returnsBefore[i] {
			isOld[f] = !isWritten[f.Name] || e.outdated[f.Name]
		}
		var outdated []string
		for _, f := range matches {
			if e.outdated[f.Name] {
				outdated = append(outdated, f.Name)
			}
		}
		own := slices.DeleteFunc(slices.Clone(matches), func(f journal.File) bool { return isOld[f] || e.salvaged[f.Name] })
		if len(outdated) > 0 {
			v.warnings = append(v.warnings, describeOutdated(e.name, outdated...))
		} else if len(own) == 0 && len(matches) > 0 {
			v.warnings = append(v.warnings, describeUnwritten(e.name, matches[0].Name))
		}
		own = own[:min(len(own), room)]
		room -= len(own)
		v.files = append(v.files, own...)
	}
}

// occupant describes the file that has the name of a returned file.
type occupant int

const (
	vacant     occupant = iota
	ofSameJob           // returned by an earlier attempt, and unchanged
	ofOtherJob          // returned by another job, and unchanged
	ofUnknown
)

// arrivalEvidence is what judgeArrival knows about a returned file.
type arrivalEvidence struct {
	old       occupant
	isSent    bool // the host has got a copy of the old file
	isOwnName bool // the name derives from the job's input
	isSame    bool // the old file is contested, and has the same content
}

// isContested reports whether the old file may matter to someone else. A host has not seen a file that was not
// sent, so a program that appends would lose it.
func (e arrivalEvidence) isContested() bool {
	if e.old == ofUnknown {
		return !e.isSent && !e.isOwnName
	}
	return e.old == ofOtherJob
}

// arrivalVerdict is the result of judgeArrival.
type arrivalVerdict struct {
	// keepsOld, unless "", describes the old file, which gets another name instead of being replaced.
	keepsOld string
	// holdsOld means that the old file is only presumed to be an earlier result of the job.
	holdsOld bool
	// role is Received if a later attempt may remove the file, and otherwise Returned.
	role journal.Role
}

// judgeArrival decides whether a returned file may replace the old one.
func judgeArrival(e arrivalEvidence) arrivalVerdict {
	v := arrivalVerdict{role: journal.Received, holdsOld: e.old == ofUnknown && e.isOwnName && !e.isSent}
	if e.isSent || e.isSame {
		v.role = journal.Returned
	}
	switch {
	case !e.isContested() || e.isSame:
	case e.old == ofOtherJob:
		v.keepsOld = "that of another job"
	default:
		v.keepsOld = "a file that the host did not have"
	}
	return v
}

// contest describes a result of one job that another attempt has written too.
type contest struct {
	file       journal.File // its role is Received if own has got it from a host
	own, other *journal.Attempt
	isListed   bool // the job of other is a further one among the present inputs
	// isOwnPattern is set if both have the pattern of the file, which derives from the name of the input.
	isOwnPattern bool
}

// isOfOtherJob reports whether two attempts have the same command and different inputs.
func isOfOtherJob(a, b *journal.Attempt) bool {
	return a.Author.Command == b.Author.Command && a.Line != b.Line
}

// isFromHost reports whether a host has returned a file of an attempt. judgeArrival compares such files.
func isFromHost(a *journal.Attempt, name string) bool {
	f := findFile(a.Files, name)
	return f != nil && f.Role == journal.Received
}

// judgeCollision reports whether a success has replaced the result of another job. was is the file before.
func judgeCollision(e contest, was journal.Stamp) bool {
	name, other := e.file.Name, e.other
	isOtherFile := isOfOtherJob(e.own, other) && e.own.IsFile && other.IsFile // another line may be this one, edited
	switch {
	case other.State != journal.Done, !e.isListed && !isOtherFile:
		return false
	case e.file.Role == journal.Received && isFromHost(other, name):
		return false
	case namesExactly(e.own, name) || e.isOwnPattern:
		return other.Left(name, was) || other.Author.Segment == e.own.Author.Segment
	}
	return other.Left(name, was) && !other.IsShared // concurrent jobs in one directory see each other's files
}

// reuseVerdict is the result of judgeReuse.
type reuseVerdict int

const (
	runAgain reuseVerdict = iota
	keepResult
	keepWithWarning
)

// judgeReuse decides about a finished job whose result a later attempt has written. Among the jobs of one
// command the last wins, as in a shell loop.
func judgeReuse(e contest) reuseVerdict {
	isExact := namesExactly(e.own, e.file.Name)
	mayBeShared := e.other.IsShared || e.other.State == journal.Started
	switch {
	case e.isListed && isExact && !isFromHost(e.other, e.file.Name):
		return keepWithWarning
	case e.isListed, !isExact && mayBeShared && isOfOtherJob(e.own, e.other):
		return keepResult
	}
	return runAgain
}

func outputTooLarge(limit int64) error {
	return fmt.Errorf("%w: more than %s bytes; --max-output raises the limit", command.ErrTooLarge, jobs.Commas(limit))
}
