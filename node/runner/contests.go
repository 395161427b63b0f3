package runner

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file handles contests: cases in which two different attempts have written the same result file.

// currentJobs is the set of jobs on whose results this invocation relies, so that no other job may replace them.
// It is safe for concurrent use.
type currentJobs struct {
	mayCollide bool // without --return, jobs never share a result, and the set stays empty
	ids        sync.Map
}

func (c *currentJobs) add(id jobs.ID) {
	if c.mayCollide {
		c.ids.Store(id, nil)
	}
}

// addWriters adds the jobs that wrote the results of a job that --update skips.
func (c *currentJobs) addWriters(u *rules.UpdateFacts) {
	for _, r := range rules.SelectResults(u) {
		if r.Writer != nil {
			c.add(r.Writer.ID)
		}
	}
}

func (c *currentJobs) has(id jobs.ID) bool {
	_, ok := c.ids.Load(id)
	return ok
}

// claimReturned reserves the --return files of a successful attempt. It returns an error if the attempt has
// overwritten the result of another job. files is from the attempt's verdict.
func (b *resultTracker) claimReturned(j *Job, files []journal.File) error {
	if j.attempts.entry == nil || len(j.Returns) == 0 {
		return nil
	}
	before := stampsByName(listPriorResults(j))

	b.mu.Lock()
	defer b.mu.Unlock()
	own := *j.attempts.entry
	for _, f := range files {
		if f.Role != journal.Returned {
			continue
		}
		was := before[f.Name]
		f.Name = b.dir.resultName(f.Name)
		if j.Arrivals != nil {
			f.Role = journal.Received
		}
		if err := b.checkCollision(j, &own, f, was); err != nil {
			return err
		}
		own.Files = append(own.Files, f)
	}

	j.attempts.returned = own.Files
	for _, f := range own.Files {
		b.claimed[f.Name] = &own
	}
	return nil
}

// checkCollision applies rules.JudgeCollision to a file of the attempt own. was is the file's earlier stamp. b.mu is held.
func (b *resultTracker) checkCollision(j *Job, own *journal.Attempt, f journal.File, was journal.Stamp) error {
	if f.Stamp == was {
		return nil
	}
	other := b.claimed[f.Name]
	if other == nil {
		other = b.results.LastSuccessOfFile(f.Name, was.Exists()) // a failed attempt, even j's own, must not hide it
	}
	if other == nil || !rules.IsOfOtherJob(own, other) {
		return nil
	}

	last := b.results.LastOfFile(f.Name)
	contest := rules.Contest{
		File: f, Own: own, Other: other, IsCurrent: b.current.has(other.ID),
		WasLeftByFailure: last != nil && last.State == journal.Failed,
		IsOwnPattern:     returnMatcher{b}.matchesInputPattern(j.JobSpec, other, f.Name),
	}
	switch rules.JudgeCollision(contest, was) {
	case rules.Fail:
		return rules.CollisionError(f.Name)
	case rules.AcceptWithWarning:
		b.resultWarnings.warn(fmt.Sprintf("%s: its result replaces %s, which an earlier run made from another input", j.Name, f.Name))
	}
	return nil
}

// isListed reports whether other is an attempt of a different job whose input is also in this invocation's input list.
func (b *resultTracker) isListed(own, other *journal.Attempt) bool {
	if !rules.IsOfOtherJob(own, other) {
		return false
	}
	return other.Author.Segment == own.Author.Segment || b.listedJobs()[other.Job]
}

// checkReused checks a result file that a reused job's program wrote. If another attempt has overwritten the
// file, it returns a *rules.LostResult if the job must run again, and another error if the job fails.
func (b *resultTracker) checkReused(j *Job, name string, now journal.Stamp) error {
	f := journal.File{Name: b.dir.resultName(name), Stamp: now}
	other := b.findWriter(f.Name, now)
	if other == nil { // a user has changed the file
		return nil
	}
	if other.State == journal.Done && other.ID == j.Record.ID {
		if other.IsCutShort(f.Name, now) { // an adopted record does not show that
			return cutShort(name)
		}
		return nil
	}
	own := b.describeJob(j.JobSpec)
	isLaterJob := rules.IsOfOtherJob(own, other) && other.Time.After(j.Record.Time)
	// Streamed inputs are not known in advance, so the other job's input may still appear in this invocation.
	mayBeListedLater := isLaterJob && b.listedJobs() == nil
	switch rules.JudgeReuse(rules.Contest{File: f, Own: own, Other: other, IsListed: mayBeListedLater || b.isListed(own, other)}) {
	case rules.RunAgain:
		return &rules.LostResult{Cause: rules.Replaced, Text: "another attempt has written " + name}
	case rules.Fail:
		return rules.CollisionError(f.Name)
	}
	return nil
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
		if m.isConstant(p) || !rules.ContainsToken(p.Glob, stem) {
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

// findLeftReturn returns a LostResult if a new pattern of --return matches a file that the job left on another machine,
// and otherwise nil.
func (m returnMatcher) findLeftReturn(j *Job) *rules.LostResult {
	i := slices.IndexFunc(j.Record.LostFiles, func(name string) bool {
		return slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool { return p.Matches(name) })
	})
	if i < 0 {
		return nil
	}

	job := m.tracker.describeJob(j.JobSpec)
	if last := m.tracker.results.LastOfJob(job.Line, job.Patterns); last != nil && last.ID == j.Record.ID {
		return nil // the job had these patterns, so another attempt would not return the file either
	}
	return &rules.LostResult{Cause: rules.Unreturned, Text: j.Record.LostFiles[i] + " was left on another machine"}
}

// isConstant reports whether a pattern of --return has no placeholder.
func (m returnMatcher) isConstant(p fileglob.Pattern) bool {
	return slices.ContainsFunc(m.tracker.cfg.Return, func(text string) bool { return m.tracker.dir.Relative(text) == p.Glob })
}
