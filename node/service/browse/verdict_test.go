package browse

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// failPermanently fails the next job without a retry.
func (f *fixture) failPermanently(worker, failure string) {
	l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: worker, TTL: time.Minute}))
	report := jobs.TaskReport{Ticket: l.Ticket, Error: failure, Final: true}
	jobstest.Must(0, jobstest.Must(f.tasks.Dispatcher.Report(f.alice, []jobs.TaskReport{report}))[0].Err)
}

func TestVerdict_blamesAMachineOnlyOnEvidence(t *testing.T) {
	const failure = "no space"
	for _, c := range []struct {
		name        string
		firstError  string // the error that a completed job had on w1, if any
		succeedsOn  string
		isPermanent bool
		want        string
	}{
		{name: "a job with the error succeeds elsewhere", firstError: failure, succeedsOn: "w2", want: api.VerdictMachine},
		{name: "an unrelated job succeeds elsewhere", succeedsOn: "w2"},
		{name: "a job with another error succeeds elsewhere", firstError: "timeout", succeedsOn: "w2"},
		{name: "a job with the error succeeds on the same worker", firstError: failure, succeedsOn: "w1"},
		{name: "the failure is permanent", firstError: failure, succeedsOn: "w2", isPermanent: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			f.submit(1, 1)
			if c.firstError != "" {
				f.work("w1", c.firstError)
			}
			f.work(c.succeedsOn, "")
			if c.isPermanent {
				f.submit(1, 2)
				f.failPermanently("w1", failure)
			} else {
				f.submit(1, 0)
				f.work("w1", failure)
			}
			failures := jobstest.Must(f.Failures(f.alice, jobs.Filter{}, 10)).Failures
			if len(failures) != 1 || failures[0].Verdict != c.want {
				t.Errorf("failures = %+v, want the verdict %q", failures, c.want)
			}
		})
	}
}
