package status

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
)

func TestStatus_warnsOfJobWithoutTimeoutThatIsOverdueForAnHour(t *testing.T) {
	const overdueAfter = 2*4*time.Second + 5*time.Second
	for _, c := range []struct {
		name           string
		needs          jobs.Needs
		programTimeout time.Duration
		progress       [3]float64 // at the start, and before each look at the status
		isHung         bool
	}{
		{name: "silent", isHung: true},
		{name: "stuck at half", progress: [3]float64{0.5, 0.5, 0.5}, isHung: true},
		{name: "progressing", progress: [3]float64{0.1, 0.2, 0.2}},
		{name: "with a timeout", needs: jobs.Needs{Timeout: 3 * time.Hour}},
		{name: "whose program has a timeout", programTimeout: 3 * time.Hour},
		{name: "local to a run", needs: jobs.Needs{Arch: jobs.NoArch}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			f.order(jobs.TaskSpec{})
			f.finish(f.lease("w"), "")
			id := f.order(jobs.TaskSpec{Needs: c.needs})
			ticket := jobstest.Must(f.tasks.Dispatcher.LeaseJob(t.Context(), id, "w", 2*time.Hour)).Ticket
			if c.programTimeout > 0 {
				p := registry.Program{ID: jobs.ID{99}, Name: "gzip", Command: []string{"cat"}, Needs: jobs.Needs{Timeout: c.programTimeout}}
				_, _, err := f.tasks.Registrar.AddProgram(t.Context(), p, nil)
				jobstest.Check(t, err)
			}
			warningAfter := func(d time.Duration, done float64) string {
				f.now = f.now.Add(d)
				jobstest.Must(f.tasks.Dispatcher.Renew(t.Context(), ticket, 2*time.Hour, done))
				for _, p := range Problems(new(f.status()), DefaultThresholds) {
					if p.Code == "hung" && p.IsInCheck() {
						return p.Text + "; " + p.Advice
					}
				}
				return ""
			}

			warningAfter(0, c.progress[0])
			if got := warningAfter(overdueAfter+time.Hour-time.Second, c.progress[1]); got != "" {
				t.Errorf("before the hour has passed: %s", got)
			}
			got := warningAfter(2*time.Second, c.progress[2])
			if c.isHung {
				wantText(t, got, "1 job (gzip) without a timeout", "--kind gzip --default-timeout")
			} else if got != "" {
				t.Errorf("got the warning %q, want none", got)
			}
		})
	}
}

func TestIsOverdue_progressWithoutATimeIsNot(t *testing.T) {
	now := time.Unix(1e9, 0)
	if a := (store.RunningAttempt{Since: now.Add(-2 * time.Hour), Done: 0.5, LacksTimeout: true}); a.IsOverdue(now, 1) || a.IsHung(now, 1) {
		t.Errorf("%+v is overdue", a)
	}
}
