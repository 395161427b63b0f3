package store_test

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestRetry_countsAgainstOpenJobLimits(t *testing.T) {
	one := jobs.DefaultLimits()
	one.OpenJobs = 1
	for name, row := range map[string]struct {
		limits jobs.Limits
		want   jobs.Code
	}{
		"all jobs": {one, jobs.CodeBusy},
		"a client": {sharedBy(1), jobs.CodeLimited},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := storetest.Open(t, dir, store.Options{Limits: row.limits})
			record := func(b jobs.Job, apply func(j jobs.Job, at store.Clock) (jobs.Job, bool)) store.Effect {
				t.Helper()
				e, err := s.JobTable.Record(t.Context(), []store.Fact{{ID: b.ID, Apply: apply}})
				if err != nil {
					t.Fatal(err)
				}
				return e[0]
			}
			retry := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) }
			first, second := workOf(t, "alice", 1, 5), workOf(t, "alice", 1, 5)
			taken(t, s, first)
			record(first[0], func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("why", at()) })
			taken(t, s, second)
			if e := record(first[0], retry); jobs.CodeOf(e.Err) != row.want || e.Changed || e.Job.Rank != jobs.Failed {
				t.Errorf("a retry over the limit: %v, %v, want %s", e.Job.Rank, e.Err, row.want)
			}
			record(second[0], func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) })
			if e := record(first[0], retry); e.Err != nil || e.Job.Rank != jobs.Open || e.Job.Retries != 1 {
				t.Errorf("a retry with room: %+v", e)
			}
			mustClose(t, s)
			s = storetest.Open(t, dir, store.Options{Limits: row.limits})
			if j, _, err := s.Job(t.Context(), first[0].ID); err != nil || j.Retries != 1 || s.JobTable.OpenOf("alice") != 1 || s.Counts().Open != 1 {
				t.Errorf("after a restart: %d retries, %d open of alice, %+v, %v", j.Retries, s.JobTable.OpenOf("alice"), s.Counts(), err)
			}
		})
	}
}
