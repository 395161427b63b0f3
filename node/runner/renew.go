package runner

import (
	"time"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// renewer selects the records of results that a run relies on, so that they do not expire; see journal.Results.Retain.
type renewer struct {
	tracker *resultTracker
}

// retainSkipped retains the records of a job that --update skips.
func (r renewer) retainSkipped(u *rules.UpdateFacts) {
	var names []string
	for _, result := range rules.SelectResults(u) {
		names = append(names, result.Name)
	}
	r.retain(u.Job, names)
}

// retainReused retains the records of a job that a resume or a key reuses, since a later --update depends on them.
func (r renewer) retainReused(j *Job) {
	if r.tracker.results == nil || j.Reason != rules.Reuse {
		return
	}
	if time.Since(j.Record.Time) <= journal.RenewalAge { // most resumes never read the journal of results
		return
	}
	var names []string
	for _, f := range j.Record.Files {
		if f.Role == journal.Returned {
			names = append(names, r.tracker.dir.resultName(f.Name))
		}
	}
	if j.Target != nil {
		names = append(names, r.tracker.dir.resultName(j.Target.Name))
	}
	r.retain(r.tracker.describeJob(j.JobSpec), names)
}

// retainDoubted retains the records of the --return files that a job's attempt has left in doubt. If the program did not
// write such a file, only an older record shows that it is unfinished or out of date.
func (r renewer) retainDoubted(j *Job) {
	if r.tracker.results == nil || j.Origin != FromAttempt {
		return
	}
	var names []string
	for _, d := range j.Record.Doubts {
		for _, f := range d.Files {
			if f.Name != j.OutputName() { // every success records its target again
				names = append(names, r.tracker.dir.resultName(f.Name))
			}
		}
	}
	if len(names) > 0 {
		r.retain(r.tracker.describeJob(j.JobSpec), names)
	}
}

// retainExcluded retains the record that keeps a result out of --with. Its job may keep failing, and so never record it again.
func (r renewer) retainExcluded(name string, writer *journal.Attempt) {
	if time.Since(writer.Time) > journal.RenewalAge {
		r.retain(writer, []string{name})
	}
}

// retain retains the last attempt of a job, and the writers and acceptances of the named results.
func (r renewer) retain(job *journal.Attempt, names []string) {
	results := r.tracker.results
	attempts := []*journal.Attempt{results.LastOfJob(job.Line, job.Patterns)}
	for _, name := range names {
		accepted := acceptedName(name)
		attempts = append(attempts,
			results.LastOfFile(name),
			results.LastOfFile(accepted),
			results.LastOfJob(job.Line, []string{accepted}),
		)
	}
	results.Retain(attempts...)
}

// renew renews the retained records. All jobs must have ended.
func (r renewer) renew() {
	results := r.tracker.baseline.results // the tracker's own is nil if no results are declared
	if results == nil {
		return
	}
	if err := results.Renew(); err != nil {
		r.tracker.cfg.Observer.Notice("warning: renew the records of results: " + err.Error())
	}
}
