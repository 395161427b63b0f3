package status

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/node/service/fleet"
	"workmanager/web/api"
)

func TestExplain_jobOfAServedKind(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	f.fleet = api.FleetStatus{Kind: fleet.Process, Max: 2}
	submit := func(n byte, owner string) jobs.ID {
		o := jobs.TaskSpec{ID: jobs.ID{n}, Owner: owner, Action: jobs.Action{Kind: "thumbnail"}}
		return jobstest.Must(f.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{o}, jobs.AckDefault))[0].Job.ID
	}
	own, other := submit(1, "shop"), submit(2, "anna")
	f.expect(own, "'workmanager program add NAME --serves thumbnail --as shop")

	row := jobstest.Must(registry.Program{ID: jobs.ID{9}, Name: "app", Version: "1", Command: []string{"true"}, Serves: []string{"thumbnail"}, As: "shop"}.TaskSpec(nil))
	jobstest.Must(f.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{row}, jobs.AckDefault))
	f.cfg.Unfit = func(handler *registry.Program, _ jobs.Needs) string { return handler.Kind() + " is blocked" }
	f.expect(own, "runs the handler program app@1", "The fleet launches nothing for this job: app@1 is blocked.")
	f.expect(other, "the fleet runs only the thumbnail jobs of client shop")
	if text := f.explain(rights.WithOwner(ctx, "anna"), other); !strings.Contains(text, "of another client") || strings.Contains(text, "shop") {
		t.Errorf("a client reads:\n%s", text)
	}
}
