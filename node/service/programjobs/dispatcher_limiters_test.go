package programjobs

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
)

// Without a pause, a node asks its peer in a busy loop.
func TestLimiters_everyRefusalByThePeerStartsAPause(t *testing.T) {
	now := time.Unix(1000, 0)
	limits := jobs.KindLimits{{Kind: "k", Concurrency: 2}}
	l := &limiter{Limiter: replica.Limiter{Limit: limits[0]}}
	ls := &limiters{now: func() time.Time { return now }, wake: func(string) {}, byKind: map[string]*limiter{"k": l}}
	ls.limits.Store(&limits)

	events := map[string]func(){
		"a permit":          func() { ls.recordPeerAdmission(replica.Permit{Kind: "k"}, replica.Admitted) },
		"the end of a job":  func() { ls.observe(slices.Values([]store.TaskState{{Kind: "k", Attempt: 1}})) },
		"a step backwards":  func() { now = now.Add(-time.Hour) },
		"the end of a wait": func() { now = now.Add(stepInterval) },
	}
	for name, event := range events {
		ls.recordPeerAdmission(replica.Permit{Kind: "k"}, replica.LimitReached)
		event()
		if pause := l.backoff.remaining(now); pause != 0 {
			t.Errorf("after %s, the pause is %v, want none", name, pause)
		}
		ls.recordPeerAdmission(replica.Permit{Kind: "k"}, replica.LimitReached)
		if l.backoff.remaining(now) == 0 {
			t.Errorf("after %s, a refusal starts no pause", name)
		}
	}
}
