package store

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// ExpireBlobs selects its rows before its write begins. This test retries the job between those two steps.
func TestExpireBlobs_jobRetriedMeanwhileKeepsItsInput(t *testing.T) {
	for _, state := range []string{"ready", "leased", "failed again"} {
		t.Run(state, func(t *testing.T) {
			ctx := t.Context()
			s := keptInputStore{newQuotaStore(t)}
			input := "input"
			id := s.submit(input)
			lease := func() string {
				l, err := s.Leases.LeaseJob(ctx, id, "w", time.Minute)
				jobstest.Check(t, err)
				return l.Ticket
			}
			fail := func() {
				out, err := s.Leases.Report(ctx, []jobs.TaskReport{{Ticket: lease(), Error: "exit 1", Final: true}})
				jobstest.Check(t, err)
				jobstest.Check(t, out[0].Err)
			}
			fail()
			dueBy := time.Now().Add(DefaultKeep + time.Hour)
			var n int64
			jobstest.Check(t, s.lookup(ctx, dueRowsSQL, int64(jobs.Over), micros(dueBy), int64(1)).Scan(&n))

			retry := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Retry(at()) }
			_, err := s.JobTable.Record(ctx, []Fact{{ID: id, Apply: retry}})
			jobstest.Check(t, err)
			switch state {
			case "leased":
				lease()
			case "failed again":
				s.opt.KeepContents += 2 * time.Hour // the new expiry is after dueBy
				fail()
			}

			jobstest.Check(t, s.write(ctx, 1, func(w *writer) error { return w.jobs.expireBlobs(n, dueBy) }))
			s.wantBlob(id, "input", &input)
			s.wantUsage(len(input))
		})
	}
}
