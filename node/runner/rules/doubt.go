package rules

import (
	"fmt"
	"slices"

	"workmanager/node/runner/journal"
)

// StandingDoubts returns the doubts that still apply, each with only its unchanged files. stat returns the present state
// of a file. A user thus accepts a result by touching it.
func StandingDoubts(doubts []journal.Doubt, stat func(name string) journal.Stamp) (standing []journal.Doubt) {
	hasChanged := func(f journal.File) bool {
		now := stat(f.Name)
		return !now.Exists() || !now.HasSameSizeAndMtime(f.Stamp)
	}
	for _, d := range doubts {
		unchanged := slices.DeleteFunc(slices.Clone(d.Files), hasChanged)
		if len(d.Files) == 0 || len(unchanged) > 0 {
			standing = append(standing, journal.Doubt{Kind: d.Kind, Files: unchanged})
		}
	}
	return standing
}

// EditsInPlace reports whether a command is presumed to change its inputs itself, given what each of its jobs did. Such
// a change is then no reason for a doubt. Jobs that have seen the same change of a shared file count as one.
//
// At least two jobs must have changed their inputs, and none may have kept them. A directory changes with any file in it, so
// "make -C {}" raises a doubt if it builds in only some of the directories.
func EditsInPlace(jobs map[journal.Hash]journal.InputChange) bool {
	changed := 0
	identified := map[journal.InputChange]bool{}
	for _, change := range jobs {
		switch {
		case change == journal.InputKept:
			return false
		case change == journal.InputChanged:
			changed++
		case change.HasChanged():
			identified[change] = true
		}
	}
	return changed+len(identified) >= 2
}

// identifyChange returns the InputChange of an attempt, given the inputs that changed during it.
func identifyChange(e *Evidence, changed []WatchedInput) journal.InputChange {
	if len(changed) == 0 {
		return journal.InputKept
	}
	description := ""
	for _, input := range changed {
		if input.Name == e.Name { // other jobs have other inputs
			return journal.InputChanged
		}
		description += fmt.Sprintln(input.Name, input.Before.Size, input.Before.Mtime, input.After.Size, input.After.Mtime)
	}
	return journal.NewInputChange(description)
}

// addDoubt records a doubt about some of a job's results.
func (v *Verdict) addDoubt(kind journal.DoubtKind, files ...journal.File) {
	v.Doubts = append(v.Doubts, journal.Doubt{Kind: kind, Files: files[:min(len(files), MaxRecordedResults)]})
}

// judgeDoubts adds the doubts that concern all results of an attempt.
func (v *Verdict) judgeDoubts(e *Evidence) {
	isReplaced := false
	var changed []WatchedInput
	for _, input := range e.Watched {
		if !input.Before.Exists() || input.Before.HasSameSizeAndMtime(input.After) {
			continue
		}
		changed = append(changed, input)
		runsAgain := v.HasMissedInput && slices.Contains(e.Grown, input.Name)
		if input.After.Exists() && !runsAgain {
			isReplaced = true
		}
	}
	v.InputChange = identifyChange(e, changed)
	hasResult := e.HasOtherResult || e.Result.Output.Size() > 0
	v.HasReplacedInput = isReplaced && hasResult
	if v.HasReplacedInput || e.HasStdinGrown { // --key files the output under the old content, which may return
		v.addDoubt(journal.InputReplaced, v.listResults(e)...)
	}
	if len(e.LeftOnHost) > 0 {
		v.addDoubt(journal.LeftOnHost, v.listResults(e)...)
	}
}

// listResults returns the target and the matches of --return that the job has written. If there are none, it returns all
// matches of --return.
func (v *Verdict) listResults(e *Evidence) (files []journal.File) {
	if e.Target != "" {
		files = append(files, e.targetFile())
	}
	for _, f := range v.Files {
		if f.Role == journal.Returned && f.Name != e.Target {
			files = append(files, f)
		}
	}
	if len(files) == 0 {
		return slices.Concat(e.ReturnsAfter...)
	}
	return files
}

func (e *Evidence) targetFile() journal.File {
	return journal.File{Name: e.Target, Stamp: e.TargetAfter, Role: journal.Returned}
}
