package status

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/service/hashjobs"
	"workmanager/web/api"
)

func TestExplainWait_namesMainObstacle(t *testing.T) {
	v := jobs.View{Job: jobs.Job{Iterations: 5_000_000, Home: "a", Priority: 3}}
	alive := api.Status{Workers: 4, Forecast: api.Forecast{RateIterations: 1e6}, Fleet: api.FleetStatus{Kind: "none"}}
	for name, c := range map[string]struct {
		st   api.Status
		w    queuePosition
		v    jobs.View
		want []string
		wait float64
	}{
		"next":      {alive, queuePosition{isHome: true}, v, []string{"Next in the queue, waiting for a free worker.", "4 cores connected. Higher priorities go first (this job has 3)"}, 0},
		"one ahead": {alive, queuePosition{isHome: true, Place: hashjobs.Place{Ahead: 1, Work: 2e6}}, v, []string{"Queued behind 1 job.", "The jobs ahead have 2.00 M iterations left, about 2 s at 1.00 M/s."}, 2},
		"growing": {api.Status{Workers: 4, Forecast: api.Forecast{State: "growing", Text: "9 jobs queued and growing by 2/s", RateIterations: 1e6}}, queuePosition{isHome: true, Place: hashjobs.Place{Ahead: 1, Work: 2e6}}, v,
			[]string{"about 2 s at 1.00 M/s.", "9 jobs queued and growing by 2/s."}, 2},
		"on the disk": {alive, queuePosition{isHome: true, Place: hashjobs.Place{Ahead: 10_000, AtLeast: true}}, v, []string{"Queued behind at least 10,000 jobs."}, 0},
		"no worker":   {api.Status{Fleet: api.FleetStatus{Kind: "none"}}, queuePosition{isHome: true, Place: hashjobs.Place{Ahead: 7}}, v, []string{"Waiting: no worker is connected.", "Start a worker with"}, 0},
		"the fleet refuses": {api.Status{Fleet: api.FleetStatus{Kind: "ec2", Paused: "the budget of today is spent"}}, queuePosition{isHome: true}, v,
			[]string{"no worker is connected", "Launches are paused: the budget of today is spent."}, 0},
		"instances boot": {api.Status{Fleet: api.FleetStatus{Kind: "ec2", BootSeconds: 80, Instances: []api.Instance{{State: "booting"}}}}, queuePosition{isHome: true}, v,
			[]string{"Waiting for a worker: 1 worker starting, ready in about 80 s."}, 0},
		"at the maximum": {api.Status{Workers: 1, Fleet: api.FleetStatus{Kind: "ec2", Max: 2, Have: 2, Want: 9}}, queuePosition{isHome: true, Place: hashjobs.Place{Ahead: 2}}, v,
			[]string{"behind 2 jobs", "The fleet is at its maximum of 2 and wants 9."}, 0},
		"quarantine": {api.Status{Workers: 1, Audit: api.AuditStatus{Quarantined: []api.Quarantine{{Worker: "w9", Reason: "a wrong value"}}}}, queuePosition{isHome: true}, v,
			[]string{"Worker w9 is quarantined and gets no jobs: a wrong value."}, 0},
		"barred":      {alive, queuePosition{isHome: true, Place: hashjobs.Place{Blocked: true}}, v, []string{"Waiting: this node starts no jobs until"}, 0},
		"dead home":   {alive, queuePosition{isHomeDead: true}, v, []string{"Queued at node a, which is down. This node takes the job over"}, 0},
		"silent home": {api.Status{Workers: 1, Peer: api.PeerStatus{Session: "down"}}, queuePosition{}, v, []string{"Queued at node a, which is down."}, 0},
		"lost before": {alive, queuePosition{isHome: true}, jobs.View{Job: jobs.Job{Iterations: 9, Home: "a", Attempts: 2, Lost: 2, Checkpoint: jobs.Progress{Done: 4}}},
			[]string{"2 earlier attempts", "2 workers lost without progress in between; at 5 the job fails.", "The next attempt resumes after iteration 4."}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			e := api.Explanation{}
			explainWait(&e, c.v, &c.st, c.w)
			got := strings.Join(append([]string{e.Text}, e.Reasons...), "\n")
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("no %q in\n%s", want, got)
				}
			}
			if e.Position == nil || *e.Position != int64(c.w.Ahead) || e.AtLeast != c.w.AtLeast || e.WaitSeconds != c.wait {
				t.Errorf("position %v, at least %v, %v s; want %+v and %v s", e.Position, e.AtLeast, e.WaitSeconds, c.w, c.wait)
			}
		})
	}
}

func TestExplain_describesLeasedAndEndedHashJobs(t *testing.T) {
	born := time.Date(2026, 11, 25, 14, 0, 0, 0, time.UTC)
	job := func(change func(*jobs.View)) jobs.View {
		v := jobs.View{Job: jobs.Job{Iterations: 1000, CreatedAt: born, DoneAt: born.Add(90 * time.Second), Attempts: 1}}
		change(&v)
		return v
	}
	for name, c := range map[string]struct {
		explain func(*api.Explanation, jobs.View)
		v       jobs.View
		want    string
	}{
		"completed":   {explainEnd, job(func(v *jobs.View) { v.Rank = jobs.Completed }), "Completed 1 min 30 s after submission."},
		"known":       {explainEnd, job(func(v *jobs.View) { v.Rank, v.Attempts = jobs.Completed, 0 }), "the result was cached"},
		"at once":     {explainEnd, job(func(v *jobs.View) { v.Rank, v.Iterations = jobs.Completed, 1 }), "A single iteration is computed during the upload"},
		"failed":      {explainEnd, job(func(v *jobs.View) { v.Rank, v.Err, v.Attempts = jobs.Failed, "5 workers lost", 5 }), "Failed: 5 workers lost.\n5 attempts made."},
		"cancelled":   {explainEnd, job(func(v *jobs.View) { v.Rank = jobs.Cancelled }), "Cancelled 1 min 30 s after submission."},
		"leased":      {explainLease, job(func(v *jobs.View) { v.Leased, v.Worker, v.Done, v.Rate = true, "w1", 500, 50 }), "Running on worker w1, 50 % done.\nAbout 10 s left at 50 iterations/s."},
		"just leased": {explainLease, job(func(v *jobs.View) { v.Leased, v.Worker = true, "w1" }), "Running on worker w1, 0 % done.\nThe worker has not reported"},
		"long":        {explainLease, job(func(v *jobs.View) { v.Leased, v.Worker, v.Iterations, v.Done = true, "w1", 1<<53, 1<<52 }), "50 % done."},
	} {
		t.Run(name, func(t *testing.T) {
			e := api.Explanation{}
			c.explain(&e, c.v)
			if got := strings.Join(append([]string{e.Text}, e.Reasons...), "\n"); !strings.Contains(got, c.want) {
				t.Errorf("no %q in\n%s", c.want, got)
			}
		})
	}
}
