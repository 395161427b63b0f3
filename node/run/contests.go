package run

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/run/fileglob"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
)

// This file handles contests: cases in which two different attempts have written the same result file.

// hasCollided reports whether an attempt has overwritten the result of another job. was is the file's earlier stamp.
func (b *resultTracker) hasCollided(j *Job, a *journal.Attempt, f journal.File, was journal.Stamp) bool {
	other := b.results.LastSuccessOfFile(f.Name, was.Exists()) // a failed attempt, even j's own, must not hide it
	if other == nil {
		return false
	}
	return rules.JudgeCollision(rules.Contest{File: f, Own: a, Other: other, IsListed: b.isListed(a, other), IsOwnPattern: returnMatcher{b}.matchesInputPattern(j.JobSpec, other, f.Name)}, was)
}

// isListed reports whether other is an attempt of a different job whose input is also in this invocation's input list.
func (b *resultTracker) isListed(own, other *journal.Attempt) bool {
	if !rules.IsOfOtherJob(own, other) {
		return false
	}
	return other.Author.Segment == own.Author.Segment || b.listedJobs()[other.Job]
}

func (b *resultTracker) warnOfCollision(name string) {
	b.resultWarnings.warn(fmt.Sprintf("%s is the result of another job too, and the last one wins. Give each job its own result names", name))
}

// checkReused checks a result file that a reused job's program wrote. It returns a LostResult if another attempt has
// overwritten the file and the job must run again, and otherwise nil.
func (b *resultTracker) checkReused(j *Job, name string, now journal.Stamp) *rules.LostResult {
	f := journal.File{Name: b.dir.resultName(name), Stamp: now}
	other := b.findWriter(f.Name, now)
	if other == nil { // a user has changed the file
		return nil
	}
	if other.State == journal.Done && other.ID == j.Record.ID {
		return nil
	}
	own := b.describeJob(j.JobSpec)
	isLaterJob := rules.IsOfOtherJob(own, other) && other.Time.After(j.Record.Time)
	// Streamed inputs are not known in advance, so the other job's input may still appear in this invocation.
	mayBeListedLater := isLaterJob && b.listedJobs() == nil
	switch rules.JudgeReuse(rules.Contest{File: f, Own: own, Other: other, IsListed: mayBeListedLater || b.isListed(own, other)}) {
	case rules.RunAgain:
		return &rules.LostResult{Cause: rules.Replaced, Text: "another attempt has written " + name}
	case rules.KeepWithWarning:
		b.warnOfCollision(f.Name)
	}
	return nil
}

// ContainsToken reports whether text has token, other than within a longer word or number.
func ContainsToken(text, token string) bool {
	for i := range len(text) - len(token) + 1 {
		if strings.HasPrefix(text[i:], token) && isBoundary(text, i) && isBoundary(text, i+len(token)) {
			return true
		}
	}
	return false
}

// isBoundary reports whether position i of text is not between two digits or between two ASCII letters.
func isBoundary(text string, i int) bool {
	if i == 0 || i == len(text) {
		return true
	}
	pair := strings.ToLower(text[i-1 : i+1])
	return strings.Trim(pair, "0123456789") != "" && strings.Trim(pair, "abcdefghijklmnopqrstuvwxyz") != ""
}

// returnMatcher reports which patterns of --return match a result.
type returnMatcher struct {
	tracker *resultTracker
}

// matchesInputPattern reports whether the named file matches a --return pattern that is named after j's input (its base name
// without extensions), and that the other attempt also used.
func (m returnMatcher) matchesInputPattern(j *JobSpec, other *journal.Attempt, name string) bool {
	stem, _, _ := strings.Cut(filepath.Base(j.Name), ".")
	return stem != "" && slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool {
		if m.isConstant(p) || !ContainsToken(p.Glob, stem) {
			return false
		}
		glob := m.tracker.dir.resolvePattern(p)
		return fileglob.Match(glob, name) && slices.Contains(other.Patterns, glob)
	})
}

// matchesPlaceholderPattern reports whether a resultName matches one of j's --return patterns that has a placeholder.
func (m returnMatcher) matchesPlaceholderPattern(j *JobSpec, name string) bool {
	return slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool {
		return !m.isConstant(p) && fileglob.Match(m.tracker.dir.resolvePattern(p), name)
	})
}

// mayBeForeign reports whether a resultName is outside the current directory, and j declares it only by a wildcard or a
// directory that is the same for every input. Any other program may keep its files there.
func (m returnMatcher) mayBeForeign(j *JobSpec, name string) bool {
	return !filepath.IsLocal(name) && !rules.NamesExactly(m.tracker.describeJob(j), name) && !m.matchesPlaceholderPattern(j, name)
}

// isConstant reports whether a pattern of --return has no placeholder.
func (m returnMatcher) isConstant(p fileglob.Pattern) bool {
	return slices.ContainsFunc(m.tracker.cfg.Return, func(text string) bool { return m.tracker.dir.Relative(text) == p.Glob })
}
