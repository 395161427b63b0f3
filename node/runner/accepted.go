package runner

import (
	"fmt"
	"slices"
	"time"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file keeps watching a result that the user has touched or edited, once --update has accepted it by its age.
//
// An acceptance is a dummy journal.Attempt for one file, with the command and the inputs of that moment. The file's name
// has a prefix there, so only --update finds it. For a resume or a key, the file stays the user's and is kept.

// acceptedName returns the name of a result in its acceptance. No real file or pattern has such a name.
func acceptedName(name string) string { return "\x00accepted\x00" + name }

// accept records the results of a skipped job that were judged by their age, if some job has written them before.
func (c *updateChecker) accept(j *JobSpec, u *rules.UpdateFacts) {
	for _, r := range rules.SelectResults(u) {
		if r.Writer != nil {
			continue
		}
		former := c.tracker.results.LastOfFile(r.Name)
		if former == nil {
			continue
		}
		isOwn := former.Line == u.Job.Line || c.isJobResult(u, r.Name)
		if !isOwn && c.mayBeShared(j, u, r.Name) { // otherwise each job would record every file of a shared directory
			continue
		}
		c.warnIfStale(j, u, r, former)
		a := *u.Job
		a.State = journal.Released
		a.ID = former.ID // purging that job erases the acceptance too
		a.Time = time.Now()
		a.InputChange = former.InputChange
		a.Patterns = []string{acceptedName(r.Name)}
		a.Files = []journal.File{{Name: acceptedName(r.Name), Stamp: r.Stamp}}
		a.Inputs = copyRoles(a.Inputs, former.Inputs)
		// The acceptance is not indexed, since it must not affect this invocation's other jobs that match the file.
		_ = c.tracker.ledger.write(func(w *journal.Writer) error { return c.tracker.results.Append(w, &a, false) }) // an error stops the run
	}
}

// warnIfStale warns if a result that is about to be accepted would be out of date without the user's change. former is the
// last attempt that wrote it.
func (c *updateChecker) warnIfStale(j *JobSpec, u *rules.UpdateFacts, r rules.ResultFacts, former *journal.Attempt) {
	mayBeShared := c.mayBeShared(j, u, r.Name)
	if mayBeShared && u.Last != nil && journal.FindFile(u.Last.Files, r.Name) != nil {
		former = u.Last // a concurrent attempt may have listed the file too
	}
	for _, a := range c.listAcceptances(u, r.Name, mayBeShared) {
		if a.Time.After(former.Time) {
			former = a
		}
	}
	if former.State == journal.Failed { // its inputs are not recorded
		return
	}
	r.Writer = former
	if why := rules.ExplainStale(u, r); why != "" {
		c.tracker.resultWarnings.warn(fmt.Sprintf("%s is accepted although %s, since it was touched or edited; remove it to run its job", r.Name, why))
	}
}

// copyRoles returns a copy of inputs in which the files that a job wrote, according to its recorded inputs, have that role.
func copyRoles(inputs, recorded []journal.File) []journal.File {
	inputs = slices.Clone(inputs)
	for i, f := range inputs {
		if was := journal.FindFile(recorded, f.Name); was != nil && was.Role == journal.Written {
			inputs[i].Role = journal.Written
		}
	}
	return inputs
}

// listAcceptances returns the acceptances of a result that apply to a job, its own first. Each job that matches a shared
// file has its own acceptance. For other files, the acceptance of any line counts, since a cell may have been edited.
func (c *updateChecker) listAcceptances(u *rules.UpdateFacts, result string, mayBeShared bool) (all []*journal.Attempt) {
	name := acceptedName(result)
	if a := c.tracker.results.LastOfJob(u.Job.Line, []string{name}); a != nil {
		all = append(all, a)
	}
	isOfKnownJob := mayBeShared && u.Last != nil
	if a := c.tracker.results.LastOfFile(name); a != nil && !isOfKnownJob {
		all = append(all, a)
	}
	return all
}

// findAcceptance returns the acceptance of a result in its present state, as a success that has written it, or nil.
func (c *updateChecker) findAcceptance(u *rules.UpdateFacts, result journal.File, mayBeShared bool) *journal.Attempt {
	for _, a := range c.listAcceptances(u, result.Name, mayBeShared) {
		if a.Left(acceptedName(result.Name), result.Stamp) {
			success := *a
			success.State = journal.Done
			success.Files = []journal.File{result}
			return &success
		}
	}
	return nil
}
