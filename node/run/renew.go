package run

import (
	"time"

	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
)

// This file selects the records of results that a run relies on, so that they do not expire; see journal.Results.Retain.

// retainSkipped retains the records of a job that --update skips.
func (b *resultTracker) retainSkipped(u *rules.UpdateFacts) {
	var names []string
	for _, r := range rules.SelectResults(u) {
		names = append(names, r.Name)
	}
	b.retain(u.Job, names)
}

// retainReused retains the records of a job that a resume or a key reuses, since a later --update depends on them.
func (b *resultTracker) retainReused(j *Job) {
	if b.results == nil || j.Reason != rules.Reuse {
		return
	}
	if time.Since(j.Record.Time) <= journal.RenewalAge { // most resumes never read the journal of results
		return
	}
	var names []string
	for _, f := range j.Record.Files {
		if f.Role == journal.Returned {
			names = append(names, b.dir.resultName(f.Name))
		}
	}
	if j.Target != nil {
		names = append(names, b.dir.resultName(j.Target.Name))
	}
	b.retain(b.describeJob(j.JobSpec), names)
}

// retain retains the last attempt of a job, and the writers and acceptances of the named results.
func (b *resultTracker) retain(job *journal.Attempt, names []string) {
	attempts := []*journal.Attempt{b.results.LastOfJob(job.Line, job.Patterns)}
	for _, name := range names {
		accepted := acceptedName(name)
		attempts = append(attempts,
			b.results.LastOfFile(name, true),
			b.results.LastOfFile(accepted, true),
			b.results.LastOfJob(job.Line, []string{accepted}),
		)
	}
	b.results.Retain(attempts...)
}

// renew renews the retained records. All jobs must have ended.
func (b *resultTracker) renew() {
	results := b.baseline.results // b.results is nil if no results are declared
	if results == nil {
		return
	}
	if err := results.Renew(); err != nil {
		b.cfg.Observer.Notice("warning: renew the records of results: " + err.Error())
	}
}
