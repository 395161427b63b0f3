package hashjobs

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

func TestTinyBudget_allowsABurstAndThenATwentieth(t *testing.T) {
	const cost = 10 * time.Millisecond
	now := time.Unix(0, 0)
	b := tinyBudget{now: func() time.Time { return now }}
	flood := func(d time.Duration) (spent time.Duration) {
		for end := now.Add(d); now.Before(end); now = now.Add(time.Millisecond) {
			b.spend(func() { now, spent = now.Add(cost), spent+cost })
		}
		return spent
	}

	for range 2 {
		if got, want := flood(2*time.Second), 1100*time.Millisecond; (got - want).Abs() > cost {
			t.Errorf("spent %v of the first 2 s, want %v", got, want)
		}
		if got, want := flood(time.Minute), 3*time.Second; (got - want).Abs() > cost {
			t.Errorf("spent %v of the next minute, want %v", got, want)
		}
		now = now.Add(time.Hour)
	}
}

func TestEnqueueOne_queuesATinyJobThatItMayNotCompute(t *testing.T) {
	for name, forbid := range map[string]func(*Queue){
		"budget spent":    func(q *Queue) { q.tiny.fullAt = q.now().Add(time.Hour) },
		"leasing blocked": func(q *Queue) { q.leasingBlocked = true },
	} {
		t.Run(name, func(t *testing.T) {
			q := openQueue(t, t.TempDir(), func(_ *store.Options, c *Config) { c.ComputeTiny = true })
			for _, want := range []jobs.Rank{jobs.Completed, jobs.Open} {
				out, err := q.EnqueueOne(t.Context(), jobstest.Fresh(t, 2, 0), jobs.AckDefault)
				if err != nil {
					t.Fatal(err)
				}
				if got := out[0].Job.Rank; got != want {
					t.Errorf("got rank %v, want %v", got, want)
				}
				forbid(q)
			}
		})
	}
}
