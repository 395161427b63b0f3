package pairtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/nodetest/fakerun"
	"workmanager/web/api"
	"workmanager/web/client"
)

// queuedAndRunning returns the queued and running jobs of the kind "nap" in every view of a node.
func queuedAndRunning(t *testing.T, c *client.Client) map[string][2]int64 {
	ctx, views := t.Context(), map[string][2]int64{}
	for _, r := range jobstest.Must(c.Runs(ctx, api.JobFilter{}, 0)).Runs {
		views["runs"] = [2]int64{r.Totals.Queued, r.Totals.Leased}
	}
	for _, k := range jobstest.Must(c.Kinds(ctx, api.JobFilter{}, 0)).Kinds {
		views["kinds"] = [2]int64{k.Totals.Queued, k.Totals.Leased}
	}
	for _, k := range jobstest.Must(c.Status(ctx)).Kinds {
		views["status"] = [2]int64{k.Queued, k.Leased}
	}
	for name, f := range map[string]api.JobFilter{"all": {}, "run": {Run: "nap"}, "kind": {Kind: "nap"}, "recent": {Since: "1h"}} {
		var listed [2]int64
		var totals jobs.Totals
		for i, state := range []string{"queued", "leased"} {
			f.State = state
			page, got, err := c.Find(ctx, client.Search{JobFilter: f})
			if err != nil {
				t.Fatal(err)
			}
			listed[i], totals = int64(len(page.Jobs)), got
		}
		views["totals of "+name] = [2]int64{totals.Queued, totals.Leased}
		views["list of "+name] = [2]int64{listed[0] + totals.Unsubmitted, listed[1]}
	}
	return views
}

func TestHeartbeat_everyViewIsTrueAtBothNodes(t *testing.T) {
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		r := fakerun.Start(t, a.newClient(), "nap~1", 10)
		for _, s := range p.nodes() {
			c := s.newClient()
			expect := func(queued, running int64, started ...int) {
				t.Helper()
				var views map[string][2]int64
				for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
					r.Send(started...)
					views = queuedAndRunning(t, c)
					isTrue := len(views) == 11
					for _, got := range views {
						isTrue = isTrue && got == [2]int64{queued, running}
					}
					if isTrue {
						return
					}
				}
				t.Fatalf("node %s: want %d queued and %d running, got %v", s.cfg.Name, queued, running, views)
			}
			expect(23, 2, 0, 1)
			if v := jobstest.Must(c.Job(t.Context(), r.Owned[0].ID, 0)); !v.Leased || time.Since(v.Task.Since) < 40*time.Second {
				t.Errorf("a running job: leased %v since %v", v.Leased, v.Task.Since)
			}
			if e := jobstest.Must(c.Explain(t.Context(), r.Owned[5].ID)); e.State != "queued" || !strings.Contains(e.Text, "free slot") {
				t.Errorf("a job that is leased ahead: %+v", e)
			}
			if _, totals, _ := c.Find(t.Context(), client.Search{JobFilter: api.JobFilter{Search: "line"}}); totals != (jobs.Totals{Queued: 8, Leased: 2}) {
				t.Errorf("totals of a search: %+v", totals)
			}
			if s == b {
				r.Beat.Ended = true
				expect(10, 0)
			}
		}
	})
}

func TestHeartbeat_cancelAtEitherNodeStopsCoveredRuns(t *testing.T) {
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		for i, test := range []struct {
			filter    api.JobFilter
			dryRun    bool
			submitted int
			stops     bool
		}{
			{filter: api.JobFilter{Run: "nap"}, submitted: 2, stops: true},
			{filter: api.JobFilter{Run: "nap"}, stops: true},
			{filter: api.JobFilter{Kind: "nap", Label: "night"}, submitted: 2, stops: true},
			{filter: api.JobFilter{Run: "nap"}, dryRun: true},
			{filter: api.JobFilter{Run: "na"}},
			{filter: api.JobFilter{Label: "day"}},
			{filter: api.JobFilter{Run: "nap", Search: "line"}, submitted: 2},
			{filter: api.JobFilter{Run: "nap", State: "leased"}, submitted: 2},
		} {
			for _, s := range p.nodes() {
				r := fakerun.Start(t, a.newClient(), fmt.Sprint("nap~", i, s.cfg.Name), test.submitted)
				jobstest.Must(s.newClient().Act(t.Context(), api.ActionRequest{Do: api.DoCancel, Filter: &test.filter, DryRun: test.dryRun}, func(api.Action) {}))
				if got := r.Send().Cancelled; got != test.stops {
					t.Errorf("%+v at node %s: cancelled is %v", test, s.cfg.Name, got)
				}
				r.Submit(1) // was in flight
				r.Beat.Ended = true
				r.Send()
				if got := a.viewOf(r.Owned[test.submitted].ID).Rank; (got == jobs.Cancelled) != test.stops {
					t.Errorf("%+v at node %s: the last job is %v", test, s.cfg.Name, got)
				}
				r.Beat.Invocation, r.Beat.Ended = "second", false
				if r.Send().Cancelled {
					t.Errorf("%+v at node %s: a later invocation is cancelled", test, s.cfg.Name)
				}
			}
		}
	})
}
