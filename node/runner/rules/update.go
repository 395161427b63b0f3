package rules

import (
	"slices"

	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
)

// UpdateFacts holds the facts that Plan needs about the declared results of a job under --update.
type UpdateFacts struct {
	Job  *journal.Attempt // the job as it would be recorded now
	Last *journal.Attempt // the latest attempt with the same line and patterns, of any command, or nil
	// HasFailed is set if Last is nil, and the last attempt in the run's own journals has failed or was cut off.
	HasFailed bool

	Results       [][]ResultFacts // the matches of each pattern
	IsPartMissing bool            // a result file selected by a directory or wildcard pattern no longer exists
	NewestInput   journal.File
	Edits         Edits
	// NamedResults has the results of --return that the job's input or one of its cells names.
	NamedResults []string
}

// editsInPlace reports whether running the job again may apply an edit twice. change is from its last success.
func (u *UpdateFacts) editsInPlace(change journal.InputChange) bool {
	if len(u.NamedResults) == 0 {
		return change.HasChanged()
	}
	return slices.ContainsFunc(u.NamedResults, func(name string) bool { return !u.Last.HasCreated(name) })
}

// IsOfLastSuccess reports whether the job's last attempt succeeded and the file is unchanged since that attempt.
func (u *UpdateFacts) IsOfLastSuccess(name string, now journal.Stamp) bool {
	return u.Last != nil && u.Last.State == journal.Done && u.Last.Left(name, now)
}

// ResultFacts describes an existing result.
type ResultFacts struct {
	journal.File
	// Writer is the attempt that left the file in its current state, or a Started one that may have. If it is nil, the
	// file is judged by its age.
	Writer  *journal.Attempt
	Changes []string // the files and variables of the command that have changed since Writer
	// ChangedFiles is Changes without variables, programs on the PATH and files that jobs write. Those may change without
	// affecting a result.
	ChangedFiles []string
	IsInUse      bool // the file is the job's input, or Writer is still running
}

// IsUnfinished reports whether an attempt began the result, and did not finish it.
func (r ResultFacts) IsUnfinished() bool {
	if r.Writer == nil {
		return false
	}
	return r.Writer.State != journal.Done || !r.Writer.Left(r.Name, r.Stamp)
}

// planUpdate decides whether --update skips a job. d is the decision without --update.
func planUpdate(f Facts, d Decision) Decision {
	u := f.Update
	results := SelectResults(u)
	for _, r := range results {
		if r.Writer != nil && r.Writer.State == journal.Started && !r.IsInUse {
			d.SetAside = append(d.SetAside, r.Name)
		}
	}
	unfinished := slices.IndexFunc(results, ResultFacts.IsUnfinished)
	isIncomplete := unfinished >= 0 || isJobIncomplete(f, d)
	switch {
	case isIncomplete && d.Reason.ContinuesRecord():
		return d
	case unfinished >= 0:
		d.Explanation = "an attempt began " + results[unfinished].Name + " and did not finish"
		return d
	case isIncomplete:
		d.Explanation = "its last attempt failed or was cut off"
		return d
	case u.Last == nil && f.Last != nil && f.Last.HasGrown:
		return d
	case u.IsPartMissing || slices.ContainsFunc(u.Results, func(matches []ResultFacts) bool { return len(matches) == 0 }):
		d.Explanation = "a result is missing"
		return d
	}

	skip := Decision{Reason: UpToDate, Explanation: "up to date", Doubts: listDoubts(u, results)}
	for _, r := range results {
		if why := ExplainStale(u, r); why != "" {
			d.Explanation = why
			return d
		}
		if hasLeftResult(u, r.Writer) {
			d.Explanation = "a newly declared result may have been left on another machine"
			return d
		}
		skip.Changes = MergeNames(skip.Changes, slices.Concat(r.Changes, listCommandChanges(u, r)))
		if r.Writer != nil && skip.Unwatched == nil { // compare with the mtime, since a renewal advances Writer.Time
			skip.Unwatched = findNewer(listUnknown(u.Job.Inputs, r.Writer.Inputs), r.Name, r.Stamp.Mtime)
		}
	}

	if changes, outdated := findOutdated(u, results); len(changes) > 0 {
		d.Explanation = display.List(changes) + " changed"
		d.Outdated = outdated
		return d
	}

	if len(skip.Changes) > 0 {
		skip.Explanation += ", but " + display.List(skip.Changes) + " changed since"
	}
	return skip
}

// hasLeftResult reports whether an attempt, which may be nil, left files on another machine, and lacked a pattern that
// the job has now.
func hasLeftResult(u *UpdateFacts, a *journal.Attempt) bool {
	if a == nil || !slices.ContainsFunc(a.Doubts, func(d journal.Doubt) bool { return d.Kind == journal.LeftOnHost }) {
		return false
	}
	hasRunWithPatterns := u.Last != nil && !u.Last.Time.Before(a.Time)
	isNew := func(pattern string) bool { return !slices.Contains(a.Patterns, pattern) }
	return !hasRunWithPatterns && slices.ContainsFunc(u.Job.Patterns, isNew)
}

// listCommandChanges returns how the command or its files differ from those that made a result.
func listCommandChanges(u *UpdateFacts, r ResultFacts) []string {
	if r.Writer != nil && r.Writer.Author.Command != u.Job.Author.Command {
		return []string{"the command"}
	}
	return r.ChangedFiles
}

// findOutdated returns the changes of the command for which a job runs again, and the job's results that precede them.
func findOutdated(u *UpdateFacts, results []ResultFacts) (changes, outdated []string) {
	for _, r := range results {
		names := listCommandChanges(u, r)
		if len(names) == 0 {
			continue
		}
		if u.editsInPlace(r.Writer.InputChange) {
			return nil, nil
		}

		changes = MergeNames(changes, names)
		if !r.Writer.IsShared || NamesExactly(u.Job, r.Name) { // otherwise a concurrent job may have written it
			outdated = append(outdated, r.Name)
		}
	}
	return changes, outdated
}

// listDoubts returns the doubts of the attempts that wrote a job's results. It includes those of the job's last attempt, even
// if that wrote no result.
func listDoubts(u *UpdateFacts, results []ResultFacts) (doubts []journal.Doubt) {
	if u.Last != nil {
		doubts = slices.Clone(u.Last.Doubts)
	}
	isListed := map[*journal.Attempt]bool{nil: true, u.Last: true}
	for _, r := range results {
		if !isListed[r.Writer] {
			isListed[r.Writer] = true
			doubts = append(doubts, r.Writer.Doubts...)
		}
	}
	return doubts
}

// SelectResults returns the results that belong to a job. A directory or a wildcard may also have the files of
// other jobs, which the job's last success does not list.
func SelectResults(u *UpdateFacts) (all []ResultFacts) {
	last := u.Last
	if last == nil || last.State != journal.Done {
		return slices.Concat(u.Results...)
	}

	for _, matches := range u.Results {
		own := slices.DeleteFunc(slices.Clone(matches), func(r ResultFacts) bool {
			if journal.FindFile(last.Files, r.Name) == nil {
				return true
			}
			// A concurrent job has written the file while the last success ran.
			return last.IsShared && !NamesExactly(last, r.Name) && r.Writer != nil && IsOfOtherJob(last, r.Writer)
		})
		if len(own) == 0 {
			own = matches
		}
		all = append(all, own...)
	}

	return all
}

// isJobIncomplete reports whether a job's last attempt did not succeed, and its results have not changed since.
func isJobIncomplete(f Facts, d Decision) bool {
	u := f.Update
	if d.Reason.ContinuesRecord() && !supersedes(u.Last, f.Last) {
		return true
	}
	if u.Last == nil {
		return u.HasFailed
	}
	hasChanged := func(r ResultFacts) bool { return r.Stamp.Ctime > u.Last.Ctime }
	return u.Last.State != journal.Done && !slices.ContainsFunc(slices.Concat(u.Results...), hasChanged)
}

// supersedes reports whether an attempt, which may be nil, is the one that a record describes, or a later one. The
// journal of results lacks the attempts of workers, and those made up to 0.4.0.
func supersedes(a *journal.Attempt, r *journal.Record) bool {
	if a == nil {
		return false
	}
	isSame := HasRun(r) && a.ID == r.ID
	return isSame || a.Time.After(r.Time)
}

// HasRun reports whether a record describes an attempt that did not succeed.
func HasRun(r *journal.Record) bool {
	return r.State == journal.Started || r.State == journal.Retrying || r.State == journal.Failed
}

// ExplainStale returns why a finished result is out of date, or "".
func ExplainStale(u *UpdateFacts, r ResultFacts) string {
	was, now := r.Writer, u.Job
	if was == nil {
		if r.Stamp.Mtime < u.NewestInput.Stamp.Mtime {
			return u.NewestInput.Name + " is newer than a result"
		}
		return ""
	}

	switch {
	case was.Line != now.Line && now.IsFile:
		return r.Name + " was made from another input"
	case was.Line != now.Line:
		return "its line or a cell changed"
	case was.Words != now.Words && was.Author.Command == now.Author.Command:
		return "an argument changed"
	case was.HasGrown:
		return "an input grew while the job ran"
	}

	for _, input := range cutUnknown(now.Inputs, was.Inputs) {
		if input.Role == journal.Read && journal.FindFile(was.Inputs, input.Name) == nil {
			return input.Name + " is a new input"
		}
	}

	for _, old := range was.Inputs {
		switch input := journal.FindFile(now.Inputs, old.Name); {
		case old.Role == journal.Written && u.Edits.IsEditedAfter(old.Name, was.Time):
			return old.Name + " changed"
		case old.Role != journal.Read:
		case input == nil:
			return old.Name + " is no longer an input"
		case input.Stamp != old.Stamp:
			return old.Name + " changed"
		}
	}

	return ""
}

// MergeNames returns the sorted union of two lists.
func MergeNames(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
