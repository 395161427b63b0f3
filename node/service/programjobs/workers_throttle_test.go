package programjobs_test

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
)

// startThrottled returns a node with a backlog, at which worker bad has failed its jobs with the given report while worker
// good was busy. bad still holds the returned lease, from before its failures.
func startThrottled(t *testing.T, failure jobs.TaskReport) (*fixture, *jobs.TaskLease) {
	f := start(t)
	for i := range byte(20) {
		f.order(jobs.TaskSpec{ID: jobs.ID{i + 1}, Retries: 2})
	}
	f.ask("good", time.Hour)
	earlier := f.ask("bad", time.Hour)
	f.advance(time.Second)

	for _, l := range f.askMany("bad", time.Hour) {
		failure.Ticket = l.Ticket
		_, err := f.Report(t.Context(), []jobs.TaskReport{failure})
		jobstest.Check(t, err)
	}
	return f, earlier
}

func TestThrottle_countsOnlyFailuresThatTheHandlerHasNotDelayed(t *testing.T) {
	for name, c := range map[string]struct {
		failure jobs.TaskReport
		leases  int
	}{
		"an error":      {jobs.TaskReport{Error: "no module"}, 0},
		"permanent":     {jobs.TaskReport{Error: "no module", Final: true}, 0},
		"a later retry": {jobs.TaskReport{Error: "busy", RetryAfter: time.Minute}, 4},
		"a snooze":      {jobs.TaskReport{Back: true, RetryAfter: time.Minute}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			f, _ := startThrottled(t, c.failure)
			f.want("leases", len(f.askMany("bad", time.Hour)), c.leases)
		})
	}
}

func TestThrottle_endsOnlyWithASuccessThatBeganAfterTheFailures(t *testing.T) {
	f, earlier := startThrottled(t, jobs.TaskReport{Error: "no module"})
	f.mustEnd(earlier, "")
	f.want("leases after an earlier job's success", len(f.askMany("bad", time.Hour)), 0)

	f.advance(15 * time.Second)
	probes := f.askMany("bad", time.Hour)
	if len(probes) != 1 || probes[0].Task.Failures > 0 {
		t.Fatalf("got %d leases, want one job that has not failed yet", len(probes))
	}
	f.mustEnd(&probes[0], "")
	f.want("leases after a probe's success", len(f.askMany("bad", time.Hour)), 4)
}

func TestThrottle_leavesOtherKindsAndOwnersAlone(t *testing.T) {
	for name, c := range map[string]struct {
		owner, kind string
		wait        time.Duration // for which a search that has found nothing is not repeated
	}{
		"kind":  {kind: "j"},
		"owner": {owner: "ann", kind: "k", wait: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.setAside("bad", "good")
			f.submit(1, "", "k")
			f.ask("good", time.Hour)
			f.submit(2, "", "k")
			f.want("leases of the throttled jobs", len(f.askMany("bad", time.Hour)), 0)

			job := f.submit(3, c.owner, c.kind)
			f.advance(c.wait)
			leases, err := f.LeaseMany(t.Context(), jobs.LeaseQuery{Kinds: []string{"j", "k"}, Worker: "bad", TTL: time.Hour, Max: 4})
			jobstest.Check(t, err)
			if len(leases) != 1 || leases[0].Job.ID != job.ID {
				t.Errorf("got %d leases, want only the other job", len(leases))
			}
		})
	}
}

func TestThrottle_newVersionOfTheHandlersIsProbedAtOnce(t *testing.T) {
	f := startFleet(t, registry.RunsHandlers)
	f.replicate(1, "app", "1", "web", "k")
	f.setAside("bad", "good")
	f.submit(1, "", "k")
	f.ask("good", time.Hour)
	f.submit(2, "", "k")
	f.advance(time.Second)
	f.want("leases of the old version", len(f.askMany("bad", time.Hour)), 0)

	f.replicate(2, "app", "2", "web", "k")
	f.step()
	f.want("leases of the new version", len(f.askMany("bad", time.Hour)), 1)
}

func TestThrottle_noRetryWaitsForAThrottledWorker(t *testing.T) {
	f := start(t)
	f.setAside("bad", "good")
	defer f.HoldRequest("bad", "")()

	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 2})
	f.mustEnd(f.ask("good", time.Hour), "flaky")
	f.advance(2 * time.Second)
	f.want("leases of the retry", len(f.askMany("good", time.Hour)), 1)
}
