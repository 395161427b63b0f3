package replica_test

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
)

func TestLimiter_reachesHighRateInBoundedMemory(t *testing.T) {
	l := replica.Limiter{Limit: jobs.KindLimit{Rate: jobs.Rate{Count: 5000, Per: time.Second}}}
	now, started := time.Unix(0, 0), 0
	for range 100_000 { // ten periods, with twice the demand
		now = now.Add(100 * time.Microsecond)
		l.Sweep(now)
		if p := (replica.Permit{Attempt: 1}); l.Admit(p, true, 0, now) == replica.Admitted {
			l.Observe(p.ID, p.Attempt, 0, now)
			started++
		}
	}
	if buckets := len(l.History(now)); started < 49_000 || started > 50_000 || buckets > 130 {
		t.Errorf("%d attempts started, in %d buckets; want about 50,000 in at most 130", started, buckets)
	}
}
