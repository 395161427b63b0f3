package store_test

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestSubmit_parentRefusesOnlyItsOwnLines(t *testing.T) {
	s := storetest.Open(t, t.TempDir(), store.Options{})
	order := func(id jobs.ID, owner, group string, parent jobs.ID) jobs.TaskSpec {
		o := jobs.TaskSpec{ID: id, Owner: owner, Action: jobs.Action{Kind: "k"}, Parent: parent}
		if group != "" {
			o.Group = jobs.Group{Key: group, Mode: jobs.Parallel}
		}
		return o
	}
	purged, cancelled, foreign, absent, none := jobs.ID{1}, jobs.ID{2}, jobs.ID{3}, jobs.ID{4}, jobs.ID{}
	jobstest.Must(s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{order(purged, "web", "", none), order(cancelled, "web", "g", none), order(foreign, "shop", "", none)}))
	mustPurge(t, s, purged)
	mustPurge(t, s, foreign)
	mustRecord(t, s, []store.Fact{{ID: cancelled, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }}})

	lines := []struct {
		name, owner, group string
		parent             jobs.ID
		want               jobs.Code
	}{
		{"no parent", "web", "g", none, ""},
		{"purged parent", "web", "", purged, jobs.CodeParentEnded},
		{"absent parent", "web", "", absent, ""},
		{"group of a cancelled parent", "web", "g", cancelled, jobs.CodeParentEnded},
		{"another group", "web", "h", cancelled, ""},
		{"another owner's group", "", "g", cancelled, ""},
		{"invisible parent", "web", "", foreign, ""},
	}
	var batch []jobs.TaskSpec
	for i, l := range lines {
		batch = append(batch, order(jobs.ID{9, byte(i)}, l.owner, l.group, l.parent))
	}
	out := jobstest.Must(s.TaskTable.Submit(rights.WithView(t.Context(), "web"), batch))

	for i, l := range lines {
		_, isStored, err := s.Job(t.Context(), batch[i].ID)
		jobstest.Check(t, err)
		if got := jobs.CodeOf(out[i].Err); got != l.want || isStored != (l.want == "") {
			t.Errorf("%s: got the code %q, and stored is %v; want %q", l.name, got, isStored, l.want)
		}
	}
}
