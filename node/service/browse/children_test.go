package browse

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// familyModel has jobs whose names are their paths in a tree, such as "root/child".
type familyModel struct {
	*filterModel
	ids map[string]jobs.ID
}

// add submits a job, after its parent.
func (m familyModel) add(name string) {
	spec := jobs.TaskSpec{ID: jobs.KeyID("", "", name), Owner: "alice", Name: name, Action: jobs.Action{Kind: "root"}, Tags: jobs.Tags{Label: "acme"}}
	if parent, key, isChild := strings.CutLast(name, "/"); isChild {
		spec.Action = jobs.Action{Kind: "child", Parent: m.ids[parent]}
		jobstest.Check(m.t, m.tasks.Steps.Adopt(m.alice, &spec, key))
	}
	jobstest.Check(m.t, jobstest.Must(m.tasks.Dispatcher.Submit(m.t.Context(), []jobs.TaskSpec{spec}, jobs.AckDefault))[0].Err)
	m.ids[name] = spec.ID
}

func (m familyModel) end(name string, state jobs.State) {
	ctx := m.t.Context()
	r := jobs.TaskReport{Ticket: jobstest.Must(m.tasks.Dispatcher.LeaseJob(ctx, m.ids[name], "w", time.Hour)).Ticket}
	if state == jobs.StateFailed {
		r.Error, r.Final = "no", true
	} else {
		r.Output = jobstest.Must(m.tasks.Blobs.Receive(ctx, strings.NewReader("out")))
	}
	jobstest.Check(m.t, jobstest.Must(m.tasks.Dispatcher.Report(ctx, []jobs.TaskReport{r}))[0].Err)
}

func (m familyModel) job(name string) jobs.View {
	return jobstest.Must(m.Queue.Job(m.alice, m.ids[name], 0))
}

// familyJobs are listed so that each parent precedes its children.
var familyJobs = []struct {
	name  string
	state jobs.State
}{
	{"open", jobs.StateQueued},
	{"open/queued", jobs.StateQueued},
	{"open/done", jobs.StateCompleted},
	{"open/done/done", jobs.StateCompleted},
	{"open/failed", jobs.StateFailed},
	{"open/failed/done", jobs.StateCompleted},
	{"failed", jobs.StateFailed},
	{"failed/done", jobs.StateCompleted},
	{"retried", jobs.StateFailed},
	{"retried/done", jobs.StateCompleted},
	{"done", jobs.StateCompleted},
	{"done/done", jobs.StateCompleted},
	{"done/failed", jobs.StateFailed},
}

func newFamilyModel(t *testing.T) familyModel {
	m := familyModel{newFilterModel(t, nil), map[string]jobs.ID{}}
	for _, j := range familyJobs {
		m.add(j.name)
	}
	for _, j := range slices.Backward(familyJobs) {
		if j.state != jobs.StateQueued {
			m.end(j.name, j.state)
		}
	}
	jobstest.Must(m.Queue.Retry(t.Context(), []jobs.ID{m.ids["retried"]}, jobs.AckDefault))
	return m
}

func TestAct_purgeOfAStateSkipsTheEndedChildrenOfJobsThatMayRunAgain(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		filter           api.JobFilter
		ids              []string // instead of the filter, of which only the state counts
		changed, skipped int64
		erased           string
	}{
		{filter: api.JobFilter{Kind: "child", State: "completed"}, changed: 2, skipped: 4, erased: "open/done/done done/done"},
		{filter: api.JobFilter{Kind: "child", State: "failed"}, changed: 1, skipped: 1, erased: "done/failed"},
		{filter: api.JobFilter{Kind: "child", State: "queued"}, changed: 1, erased: "open/queued"},
		{filter: api.JobFilter{Kind: "root", State: "failed"}, changed: 1, erased: "failed failed/done"},
		{filter: api.JobFilter{State: "failed"}, changed: 2, skipped: 1, erased: "failed failed/done done/failed"},
		{filter: api.JobFilter{State: "completed"}, ids: []string{"open/done", "done/done"}, changed: 1, skipped: 1, erased: "done/done"},
		{ids: []string{"open/done"}, changed: 1, erased: "open/done open/done/done"},
		{filter: api.JobFilter{Label: "acme"}, changed: int64(len(familyJobs)), erased: "all"},
	} {
		t.Run(fmt.Sprint(c.filter.Names(), c.filter.Kind, c.filter.State, c.ids), func(t *testing.T) {
			m := newFamilyModel(t)
			req := api.ActionRequest{Do: api.DoPurge, Filter: &c.filter, DryRun: true}
			if c.ids != nil {
				req.Filter, req.State = nil, c.filter.State
			}
			for _, name := range c.ids {
				req.IDs = append(req.IDs, m.ids[name].String())
			}

			plan, _ := m.post(req)
			if plan.Jobs != c.changed+c.skipped || *plan.WouldChange != c.changed || strings.Contains(plan.Why, "child") != (c.skipped > 0) {
				t.Errorf("the dry run would change %d of %d jobs (%s), want %d and %d skipped", *plan.WouldChange, plan.Jobs, plan.Why, c.changed, c.skipped)
			}

			req.DryRun = false
			a, _ := m.post(req)
			if a.Changed != c.changed || a.Skipped != c.skipped || c.skipped > 0 && !strings.Contains(a.Why, "is a child of job ") {
				t.Errorf("got %+v, want %d changed and %d skipped", a, c.changed, c.skipped)
			}
			if c.skipped == 1 && !strings.Contains(a.Why, m.ids["open"].String()) {
				t.Errorf("the reason %q does not name the parent", a.Why)
			}

			for _, j := range familyJobs {
				want := c.erased == "all" || slices.Contains(strings.Fields(c.erased), j.name)
				if got := m.job(j.name).Purged; got != want {
					t.Errorf("%s: purged is %v", j.name, got)
				}
			}
		})
	}
}
