package programjobs_test

import (
	"context"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestOffers_workerOfTheSameNameKeepsOnlyBusyOffersAlive(t *testing.T) {
	f := start(t)
	f.submit(1, "", "k")
	f.ask("host", time.Hour)
	_, err := f.Lease(t.Context(), jobs.LeaseQuery{Kind: "gone", Worker: "host"})
	jobstest.Check(t, err)
	f.pass(10 * time.Minute)

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = f.Lease(ctx, jobs.LeaseQuery{Kind: "new", Worker: "host", Wait: time.Minute})
	}()
	defer func() { cancel(); <-done }()
	for f.IdleWaiters() == 0 {
		time.Sleep(time.Millisecond)
	}
	f.step()
	for kind, want := range map[string]int{"k": 1, "gone": 0, "new": 1} {
		f.want("offers for "+kind, len(f.Offers(jobs.Job{Kind: kind}, "", false)), want)
	}
}
