package programjobs_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

func TestBacklog_countsOnlyTheJobsOfTheHandlersClient(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f, ctx := start(t), t.Context()
	hasToken := true
	f.close()
	f.use(programjobstest.Open(t, f.dir, store.Options{Now: f.clock}, programjobs.Config{
		FleetRuns: registry.RunsHandlers, HasClient: func(string) bool { return hasToken },
	}))
	submitted := 0
	submit := func(n int, o jobs.TaskSpec) {
		batch := make([]jobs.TaskSpec, n)
		for i := range batch {
			submitted++
			o.ID, o.Action.Kind = jobs.ID{1, byte(submitted >> 8), byte(submitted)}, "k"
			batch[i] = o
		}
		_, err := f.Submit(ctx, batch, jobs.AckDefault)
		jobstest.Check(t, err)
	}
	lease := func(owner string) *jobs.TaskLease {
		l, err := f.Lease(rights.WithView(ctx, owner), jobs.LeaseQuery{Kind: "k", Worker: owner + "-laptop", TTL: time.Hour})
		jobstest.Check(t, err)
		return l
	}
	backlog := func() (b registry.ProgramBacklog, queued int64) {
		all, err := f.Backlog(ctx)
		if err != nil || len(all) != 1 {
			t.Fatalf("Backlog() = %+v, %v", all, err)
		}
		for _, q := range all[0].Queued {
			queued += q.Count
		}
		return all[0], queued
	}
	submit(5, jobs.TaskSpec{Owner: "web"})
	if b, queued := backlog(); queued != 0 || b.Unserved != (registry.UnservedJobs{Count: 5, Owner: "web"}) {
		t.Errorf("without a program: %+v", b)
	}

	_, _, err := f.AddProgram(ctx, registry.Program{ID: jobs.ID{9}, Name: "app", Command: []string{"true"}, Serves: []string{"k"}, As: "web"}, nil)
	jobstest.Check(t, err)
	submit(7, jobs.TaskSpec{Owner: "anna"})
	submit(2, jobs.TaskSpec{Owner: "web", RunAt: f.clock().Add(time.Hour)})
	for _, owner := range []string{"web", "anna"} {
		_, err := f.Report(ctx, []jobs.TaskReport{{Ticket: lease(owner).Ticket, Error: "no", Final: true}})
		jobstest.Check(t, err)
		lease(owner)
	}
	b, queued := backlog()
	others := registry.UnservedJobs{Count: 5, Cause: registry.UnservedOtherClient, Owner: "anna"}
	if queued != 3 || b.Ended != 1 || len(b.Running) != 2 || b.Unserved != others || !slices.Equal(b.Workers, []string{"web-laptop"}) {
		t.Errorf("with a program: %+v", b)
	}

	submit(store.MaxReadyCount, jobs.TaskSpec{Owner: "web"})
	if b, queued := backlog(); queued != store.MaxReadyCount+3 || b.Unserved != others {
		t.Errorf("beyond the rows that are counted: %+v", b)
	}

	submit(1, jobs.TaskSpec{Owner: "web", Needs: jobs.Needs{Cores: 64, Memory: 1 << 40}})
	b, _ = backlog()
	for _, q := range b.Queued {
		if q.Needs.Cores > 1 || q.Needs.Memory > 0 {
			t.Errorf("a job needs %+v, although it takes one slot", q.Needs)
		}
	}

	hasToken = false
	if b, queued := backlog(); queued != 0 || b.Unserved.Count == 0 || !strings.Contains(b.Unserved.Problem, "no valid token") {
		t.Errorf("without a token: %+v", b)
	}
}
