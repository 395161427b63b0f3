package programjobs_test

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
)

func TestLease_withoutKindTakesOnlyJobsOfRuns(t *testing.T) {
	for _, c := range []struct {
		name, runKind string
		isFair        bool
	}{
		{name: "another kind", runKind: "gzip"},
		{name: "the same kind", runKind: "sync"},
		{name: "a fair kind", runKind: "sync", isFair: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := start(t)
			anna := rights.WithView(t.Context(), "anna")
			lease := func(kind string) *jobs.TaskLease {
				return jobstest.Must(f.Lease(anna, jobs.LeaseQuery{Kind: kind, Worker: "w" + kind, TTL: time.Hour}))
			}
			if c.isFair {
				jobstest.Must(f.SetLimit(t.Context(), jobs.KindLimit{ID: jobs.ID{98}, Kind: "sync", Fair: true}))
			}

			backlog := make([]jobs.TaskSpec, 1100)
			for i := range backlog {
				backlog[i] = jobs.TaskSpec{ID: jobs.ID{99, byte(i >> 8), byte(i)}, Owner: "anna", Action: jobs.Action{Kind: "sync"}}
				backlog[i].Tags.Label = fmt.Sprint(i % 50)
			}
			jobstest.Must(f.Submit(t.Context(), backlog, jobs.AckDefault))
			if l := lease(""); l != nil {
				t.Fatalf("the worker got the application's job %v", l.Job.ID)
			}

			for id := range byte(3) {
				f.submitInRun(1+id, "anna", c.runKind, "r")
			}
			for id := range byte(3) {
				if l := lease(""); l == nil || l.Job.ID != (jobs.ID{1 + id}) {
					t.Fatalf("got %+v, want job %d of the run behind the backlog", l, id+1)
				}
			}
			if l := lease(""); l != nil {
				t.Fatalf("after the run, the worker got the application's job %v", l.Job.ID)
			}
			if lease("sync") == nil {
				t.Error("a worker that names the kind got no job")
			}
		})
	}
}
