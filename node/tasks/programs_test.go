package tasks_test

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
)

// The rows are submitted directly, as replication would add them after a partition.
func TestPrograms_sameVersionAtBothNodes(t *testing.T) {
	for _, repair := range []string{"add", "remove"} {
		f, ctx := start(t), t.Context()
		for i, p := range [][2]string{{"v", "cat"}, {"v", "tac"}, {"same", "cat"}, {"same", "cat"}} {
			o, err := jobs.Program{ID: jobs.ID{byte(9 - i)}, Name: p[0], Version: "1", Command: p[1:]}.Order(nil)
			if err == nil {
				_, err = f.Submit(ctx, []jobs.Order{o}, jobs.AckDefault)
			}
			if err != nil {
				t.Fatal(err)
			}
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
			if got, err := f.store.ProgramConflicts(ctx); err != nil || !slices.Equal(got, conflicts) {
				t.Errorf("%s: conflicts %q, %v, want %q", repair, got, err, conflicts)
			}
		}
		check([]string{"v@1 tac", "same@1 cat"}, []string{"v@1"})
		var err error
		want := []string{"same@1 cat"}
		if repair == "add" {
			_, _, err = f.AddProgram(ctx, jobs.Program{ID: jobs.ID{20}, Name: "v", Command: []string{"cat"}}, nil)
			want = []string{"v@1 tac", "same@1 cat", "v@2 cat"}
		} else {
			_, _, err = f.RemoveProgram(ctx, "v@1")
		}
		if err != nil {
			t.Fatal(err)
		}
		check(want, nil)
	}
}
