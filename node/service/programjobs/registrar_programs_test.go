package programjobs_test

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights/rightstest"
)

// The rows are submitted directly, as replication would add them after a partition.
//
// Guarantee: partitions.
func TestPrograms_sameVersionAtBothNodes(t *testing.T) {
	for _, repair := range []string{"add", "remove"} {
		f, ctx := start(t), t.Context()
		for i, p := range [][2]string{{"v", "cat"}, {"v", "tac"}, {"same", "cat"}, {"same", "cat"}} {
			o, err := registry.Program{ID: jobs.ID{byte(9 - i)}, Name: p[0], Version: "1", Command: p[1:]}.TaskSpec(nil)
			if err == nil {
				_, err = f.Submit(ctx, []jobs.TaskSpec{o}, jobs.AckDefault)
			}
			jobstest.Check(t, err)
			f.pass(time.Second)
		}
		check := func(programs, conflicts []string) {
			t.Helper()
			all, err := f.Programs(ctx)
			var got []string
			for _, p := range all {
				got = append(got, p.Kind()+" "+p.Command[0])
			}
			if err != nil || !slices.Equal(got, programs) {
				t.Errorf("%s: programs %q, %v, want %q", repair, got, err, programs)
			}
			if got, err := f.store.Registry.ProgramConflicts(ctx); err != nil || !slices.Equal(got, conflicts) {
				t.Errorf("%s: conflicts %q, %v, want %q", repair, got, err, conflicts)
			}
		}
		check([]string{"v@1 tac", "same@1 cat"}, []string{"v@1"})
		var err error
		want := []string{"same@1 cat"}
		if repair == "add" {
			_, _, err = f.AddProgram(ctx, registry.Program{ID: jobs.ID{20}, Name: "v", Command: []string{"cat"}}, nil)
			want = []string{"v@1 tac", "same@1 cat", "v@2 cat"}
		} else {
			_, _, err = f.RemoveProgram(ctx, "v@1")
		}
		jobstest.Check(t, err)
		check(want, nil)
	}
}

func TestPrograms_clientCannotChangeWhatRuns(t *testing.T) {
	f, ctx := start(t), t.Context()
	script := f.upload("#!/bin/sh\n")
	files := []jobs.TaskSpecFile{{Path: "k.sh", Upload: script, Executable: true}}
	p := registry.Program{ID: jobs.ID{9}, Name: "k", Command: []string{"k.sh", "first"}, Needs: jobs.Needs{Cores: 2, Arch: "arm64"}}
	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Env: map[string]string{"A": "b"}}}) // before the registration
	for range 2 {
		added, _, err := f.AddProgram(ctx, p, files)
		jobstest.Check(t, err)
		f.want("version", added.Kind(), "k@1")
	}
	_, _, err := f.AddProgram(ctx, registry.Program{ID: jobs.ID{8}, Name: "k", Version: "1", Command: []string{"cat"}}, nil)
	f.want("changed version", code(err), jobs.CodeConflict)
	for name, c := range map[string]struct {
		order jobs.TaskSpec
		want  jobs.Code
	}{
		"arguments":       {jobs.TaskSpec{Action: jobs.Action{Kind: "k", Args: []jobs.Arg{"x"}}}, ""},
		"unregistered":    {jobs.TaskSpec{Action: jobs.Action{Kind: "other", Program: "sh"}}, ""},
		"variables":       {jobs.TaskSpec{Action: jobs.Action{Kind: "k", Env: map[string]string{"LD_PRELOAD": "x"}}}, jobs.CodeForbidden},
		"program":         {jobs.TaskSpec{Action: jobs.Action{Kind: "k", Program: "sh"}}, jobs.CodeForbidden},
		"replaced file":   {jobs.TaskSpec{Action: jobs.Action{Kind: "k"}, Files: []jobs.TaskSpecFile{{Path: "k.sh", Upload: f.upload("other")}}}, jobs.CodeForbidden},
		"reserved kind":   {jobs.TaskSpec{Action: jobs.Action{Kind: jobs.ProgramKind}}, jobs.CodeForbidden},
		"unknown version": {jobs.TaskSpec{Action: jobs.Action{Kind: "k@9"}}, jobs.CodeInvalid},
		"architecture":    {jobs.TaskSpec{Action: jobs.Action{Kind: "k"}, Needs: jobs.Needs{Arch: "amd64"}}, jobs.CodeInvalid},
	} {
		f.want(name, code(f.Allows(ctx, &c.order)), c.want)
	}

	worker := rightstest.WithWorker(ctx, "w")
	_, err = f.Leased(worker, f.ask("w", time.Hour).Ticket)
	if code(err) != jobs.CodeLeaseEnded || f.view(jobs.ID{1}).Rank != jobs.Failed {
		t.Errorf("a job with variables that predates the registration: %v", err)
	}
	f.order(jobs.TaskSpec{ID: jobs.ID{2}, Action: jobs.Action{Args: []jobs.Arg{"x"}}})
	if l, err := f.Lease(worker, jobs.LeaseQuery{Worker: "w", Has: jobs.Needs{Cores: 1}}); l != nil || err != nil || f.Enrolled()["w"].Cores != 1 {
		t.Fatalf("a worker with too few cores leases %v, %v", l, err)
	}
	ticket := f.ask("w", time.Hour).Ticket
	l, err := f.Leased(worker, ticket)
	jobstest.Check(t, err)
	if a, _ := jobs.DecodeAction(l.Task.Action); a.Program != "k.sh" || !slices.Equal(a.Args, []jobs.Arg{"first", "x"}) || l.Task.Needs.Cores != 2 {
		t.Errorf("the worker gets %+v with %+v", a, l.Task.Needs)
	}
	f.want("script", read(f.File(worker, ticket, script.Content().Sum)), "#!/bin/sh\n")
	_, _, err = f.RemoveProgram(ctx, "k")
	jobstest.Check(t, err)
	f.want("script after removal", read(f.File(worker, ticket, script.Content().Sum)), "lease_ended")
}
