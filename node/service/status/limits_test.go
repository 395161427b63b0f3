package status

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// limited returns a node with one running and 10 queued jobs of 4 s, and a limit.
func limited(t *testing.T, limit jobs.KindLimit) (f *fixture, last jobs.ID) {
	f = newFixture(t)
	f.lease("idle")
	for range 12 {
		last = f.order(jobs.TaskSpec{})
	}
	f.finish(f.lease("w"), "")
	f.lease("w")
	limit.ID, limit.Kind = jobs.ID{99}, "gzip"
	jobstest.Must(f.tasks.Registrar.SetLimit(t.Context(), limit))
	return f, last
}

// Guarantee: kind-limits.
func TestStatus_followsLimit(t *testing.T) {
	for want, c := range map[string]struct {
		limit    jobs.KindLimit
		forecast string
	}{
		"1 of 1 allowed gzip jobs are running.": {jobs.KindLimit{Concurrency: 1}, "11 gzip jobs left, about 44 s; limited to 1 at once"},
		"may start at a rate of 2/1m.":          {jobs.KindLimit{Rate: jobs.Rate{Count: 2, Per: time.Minute}}, "11 gzip jobs left, about 5 min; limited to 2/1m"},
	} {
		f, last := limited(t, c.limit)
		f.expect(last, want, "More workers would not help.")
		st := f.status()
		if st.Forecast.Text != c.forecast || st.OldestQueuedAt != nil || st.Kinds[0].Limit == nil {
			t.Errorf("forecast %q, oldest %v, kinds %+v; want %q and no old job", st.Forecast.Text, st.OldestQueuedAt, st.Kinds, c.forecast)
		}
	}
}

func TestStatus_backlogIsOldUnlessItWaitsOnlyForItsLimit(t *testing.T) {
	f, last := limited(t, jobs.KindLimit{Concurrency: 50})
	f.expect(last, "Queued behind 9 gzip jobs.", "limited to 50 at once")
	if st := f.status(); st.OldestQueuedAt == nil || st.Kinds[0].AtLimit {
		t.Errorf("a limit that is not reached hides the backlog: %+v", st.Kinds)
	}
	f, _ = limited(t, jobs.KindLimit{Concurrency: 1})
	f.now = f.now.Add(20 * time.Second)
	if st := f.status(); st.OldestQueuedAt == nil {
		t.Errorf("a hung job that occupies the limit hides the backlog: %+v", st.Kinds)
	}
}

func TestExplain_fairKindCountsOnlyTheLabelAndEstimatesNoWait(t *testing.T) {
	for want, limit := range map[string]jobs.KindLimit{
		"take turns.":                           {Fair: true},
		"1 of 1 allowed gzip jobs are running.": {Fair: true, Concurrency: 1},
	} {
		f, last := limited(t, limit)
		other := f.order(jobs.TaskSpec{Tags: jobs.Tags{Label: "other"}})
		jobstest.Must(0, f.store.TaskTable.SortFair(t.Context()))
		f.expect(last, want, "Queued behind 9 jobs with its label or a higher priority; the labels of gzip take turns.")
		f.expect(other, want, "Next of its label")
		if e := jobstest.Must(f.Explain(t.Context(), last)); !e.AtLeast || e.WaitSeconds != 0 {
			t.Errorf("got %+v; want a lower bound and no estimate", e)
		}
	}
}

func TestStatus_fairKindIsNotLimited(t *testing.T) {
	f, _ := limited(t, jobs.KindLimit{Fair: true})
	jobstest.Must(0, f.store.TaskTable.SortFair(t.Context()))
	if st := f.status(); st.OldestQueuedAt == nil || st.Kinds[0].AtLimit || st.Kinds[0].Limit != nil || !st.Kinds[0].Fair {
		t.Errorf("oldest %v, kinds %+v; want an old job, and a fair kind without a limit", st.OldestQueuedAt, st.Kinds)
	}
}

func TestStatus_pausedKindDoesNotWaitForItsLimit(t *testing.T) {
	for _, limit := range []jobs.KindLimit{{PerLabel: 1}, {Concurrency: 1}} {
		f, last := limited(t, limit)
		f.order(jobs.TaskSpec{Action: jobs.Action{Kind: "mail"}}) // so that the pause is not the headline
		jobstest.Must(f.tasks.Registrar.SetPause(t.Context(), jobs.Pause{Kind: "gzip"}, true))

		f.expect(last, "gzip is paused")
		st := f.status()
		if k := st.Kinds[0]; k.Kind != "gzip" || k.Blocked > 0 || k.AtLimit {
			t.Errorf("%+v: got %+v, want no job that waits for the limit", limit, k)
		}
		for _, forecast := range []string{st.Forecast.Reason, st.Plain.Text} {
			if strings.Contains(forecast, "limit") {
				t.Errorf("%+v: the forecast blames the limit: %q", limit, forecast)
			}
		}
	}
}
