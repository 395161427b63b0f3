package programjobs_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// askMany returns the leases that a worker with four free slots gets now.
func (f *fixture) askMany(worker string, ttl time.Duration) []jobs.TaskLease {
	f.t.Helper()
	leases, err := f.LeaseMany(f.t.Context(), jobs.LeaseQuery{Kind: "k", Worker: worker, TTL: ttl, Max: 4, EnforceTimeout: true})
	jobstest.Check(f.t, err)
	return leases
}

func TestLease_onlyTheJobThatCrashesItsWorkerFails(t *testing.T) {
	for name, needs := range map[string]jobs.Needs{"leases expire": {}, "attempts time out": {Timeout: time.Second}} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			culprit := jobs.ID{2}
			for i := range byte(4) {
				f.order(jobs.TaskSpec{ID: jobs.ID{i + 1}, Retries: 2, Needs: needs})
			}
			for restart := range 12 {
				worker := fmt.Sprint("w", restart)
				for {
					leases := f.askMany(worker, 2*time.Second)
					if len(leases) == 0 || slices.ContainsFunc(leases, func(l jobs.TaskLease) bool { return l.Job.ID == culprit }) {
						break
					}
					for i := range leases {
						f.mustEnd(&leases[i], "")
					}
				}
				f.advance(12 * time.Second)
			}
			for i := range byte(4) {
				v, want := f.view(jobs.ID{i + 1}), jobs.Completed
				if v.ID == culprit {
					want = jobs.Failed
				}
				f.want(fmt.Sprint("job ", i+1), v.Rank, want)
			}
		})
	}
}

// Guarantee: failing-jobs.
func TestLease_suspectWaitsForAnotherOnlyForALimitedTime(t *testing.T) {
	f := start(t)
	for i := range byte(3) {
		f.submit(i+1, "", "k")
	}
	for range jobs.SuspectLosses {
		f.want("leases before the second loss", len(f.askMany("w", time.Second)), 3)
		f.advance(12 * time.Second)
	}
	ordinary := f.submit(4, "", "k")
	if leases := f.askMany("w", time.Hour); len(leases) != 2 || leases[1].Job.ID != ordinary.ID {
		t.Fatalf("got %d leases, want one suspect and the ordinary job", len(leases))
	}
	f.want("suspects for another worker", len(f.askMany("other", time.Hour)), 1)
	f.advance(29 * time.Second)
	f.want("suspects after 29 s", len(f.askMany("w", time.Hour)), 0)
	f.advance(time.Second)
	f.want("suspects after 30 s", len(f.askMany("w", time.Hour)), 1)
}

func TestStep_lossIsSharedAlthoughTheLeasesExpireApart(t *testing.T) {
	f := start(t)
	for i, worker := range []string{"w", "w", "alone"} {
		f.submit(byte(i+1), "", "k")
		f.ask(worker, time.Duration(1+2*i)*time.Second)
	}
	f.advance(10 * time.Second)
	for i, want := range []bool{true, true, false} {
		f.want(fmt.Sprint("the loss of job ", i+1, " is shared"), f.view(jobs.ID{byte(i + 1)}).Task.LastTry().Shared, want)
	}
}

// Guarantee: failing-jobs.
func TestLease_outageSetsNoWorkerAside(t *testing.T) {
	f := start(t)
	f.submit(9, "", "k")
	f.mustEnd(f.ask("other", time.Hour), "")
	var leases []*jobs.TaskLease
	for i := range byte(5) {
		f.order(jobs.TaskSpec{ID: jobs.ID{i + 1}, Retries: 1})
		leases = append(leases, f.ask("unlucky", time.Hour))
	}
	for _, l := range leases {
		f.mustEnd(l, "connection refused")
		f.advance(100 * time.Millisecond)
	}
	f.advance(2 * time.Second)
	for range 5 {
		f.mustEnd(f.ask("other", time.Hour), "")
		f.advance(time.Second)
	}
	f.submit(10, "", "k")
	if len(f.SetAside()) != 0 || f.ask("unlucky", time.Hour) == nil {
		t.Error("the worker is set aside")
	}
}
