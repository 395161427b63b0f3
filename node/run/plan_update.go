package run

import (
	"slices"

	"workmanager/node/run/journal"
)

// updateFacts is what plan knows about the declared results of a job under --update.
type updateFacts struct {
	job  *journal.Attempt // the job as it would be recorded now
	last *journal.Attempt // the latest attempt with the same line and patterns, of any command, or nil
	// hasFailed is set if last is nil, and the last attempt in the run's own journals has failed or was cut off.
	hasFailed bool

	results       [][]resultFacts // the matches of each pattern
	isPartMissing bool            // a file of a directory or a wildcard is gone
	newestInput   journal.File
}

// isOfLastSuccess reports whether the job's last attempt has succeeded, and has left a file as it is.
func (u *updateFacts) isOfLastSuccess(name string, now journal.Stamp) bool {
	return u.last != nil && u.last.State == journal.Done && u.last.Left(name, now)
}

// resultFacts describes an existing result.
type resultFacts struct {
	journal.File
	// writer is the attempt that has left the file as it is, or a Started one that may have. nil leaves only the age.
	writer  *journal.Attempt
	changes []string // the files and variables of the command that have changed since writer
	isInUse bool     // the file is the job's input, or writer is still running
}

// isUnfinished reports whether an attempt began the result, and did not finish it.
func (r resultFacts) isUnfinished() bool {
	if r.writer == nil {
		return false
	}
	return r.writer.State != journal.Done || !r.writer.Left(r.Name, r.Stamp)
}

// planUpdate decides whether --update skips a job. d is the decision without --update.
func planUpdate(f facts, d decision) decision {
	u := f.update
	results := selectResults(u)
	for _, r := range results {
		if r.writer != nil && r.writer.State == journal.Started && !r.isInUse {
			d.setAside = append(d.setAside, r.Name)
		}
	}
	unfinished := slices.IndexFunc(results, resultFacts.isUnfinished)
	isIncomplete := unfinished >= 0 || isJobIncomplete(f, d)
	switch {
	case isIncomplete && d.reason.continuesRecord():
		return d
	case unfinished >= 0:
		d.explanation = "an attempt began " + results[unfinished].Name + " and did not finish"
		return d
	case isIncomplete:
		d.explanation = "its last attempt failed or was cut off"
		return d
	case u.last == nil && f.last != nil && f.last.HasGrown:
		return d
	case u.isPartMissing || slices.ContainsFunc(u.results, func(matches []resultFacts) bool { return len(matches) == 0 }):
		d.explanation = "a result is missing"
		return d
	}

	skip := decision{reason: isUpToDate, explanation: "up to date"}
	for _, r := range results {
		if why := explainStale(u, r); why != "" {
			d.explanation = why
			return d
		}
		skip.changes = mergeNames(skip.changes, r.changes)
		if r.writer != nil && r.writer.Author.Command != u.job.Author.Command {
			skip.changes = mergeNames(skip.changes, []string{"the command"})
		}
	}
	if len(skip.changes) > 0 {
		skip.explanation += ", but " + ListText(skip.changes) + " changed since"
	}
	return skip
}

// selectResults returns the results that belong to a job. A directory or a wildcard may also have the files of
// other jobs, which the job's last success does not list.
func selectResults(u *updateFacts) (all []resultFacts) {
	last := u.last
	if last == nil || last.State != journal.Done {
		return slices.Concat(u.results...)
	}
	for _, matches := range u.results {
		own := slices.DeleteFunc(slices.Clone(matches), func(r resultFacts) bool {
			if findFile(last.Files, r.Name) == nil {
				return true
			}
			// A concurrent job has written the file while the last success ran.
			return last.IsShared && !namesExactly(last, r.Name) && r.writer != nil && isOfOtherJob(last, r.writer)
		})
		if len(own) == 0 {
			own = matches
		}
		all = append(all, own...)
	}
	return all
}

// isJobIncomplete reports whether a job's last attempt did not succeed, and its results are still as then.
func isJobIncomplete(f facts, d decision) bool {
	u := f.update
	if d.reason.continuesRecord() && !supersedes(u.last, f.last) {
		return true
	}
	if u.last == nil {
		return u.hasFailed
	}
	hasChanged := func(r resultFacts) bool { return r.Stamp.Ctime > u.last.Ctime }
	return u.last.State != journal.Done && !slices.ContainsFunc(slices.Concat(u.results...), hasChanged)
}

// supersedes reports whether an attempt, which may be nil, is the one that a record describes, or a later one. The
// journal of results lacks the attempts of earlier releases and of workers.
func supersedes(a *journal.Attempt, r *journal.Record) bool {
	if a == nil {
		return false
	}
	isSame := hasRun(r) && a.ID == r.ID
	return isSame || a.Time.After(r.Time)
}

// hasRun reports whether a record describes an attempt that did not succeed.
func hasRun(r *journal.Record) bool {
	return r.State == journal.Started || r.State == journal.Retrying || r.State == journal.Failed
}

// explainStale returns why a finished result is out of date, or "".
func explainStale(u *updateFacts, r resultFacts) string {
	was, now := r.writer, u.job
	if was == nil {
		if r.Stamp.Mtime < u.newestInput.Stamp.Mtime {
			return u.newestInput.Name + " is newer than a result"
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
	for _, input := range now.Inputs {
		if input.Role == journal.Read && findFile(was.Inputs, input.Name) == nil {
			return input.Name + " is a new input"
		}
	}
	for _, old := range was.Inputs {
		switch input := findFile(now.Inputs, old.Name); {
		case old.Role != journal.Read:
		case input == nil:
			return old.Name + " is no longer an input"
		case input.Stamp != old.Stamp:
			return old.Name + " changed"
		}
	}
	return ""
}
