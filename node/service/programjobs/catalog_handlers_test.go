package programjobs_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
	"workmanager/jobs/rights/rightstest"
	"workmanager/jobs/store"
)

// startFleet returns a node whose client "web" has a token.
func startFleet(t *testing.T, runs registry.FleetRuns) *fixture {
	f := start(t)
	f.close()
	f.runs = runs
	f.open(false)
	return f
}

// replicate stores a registration without the checks of AddProgram, as if it came from the peer.
func (f *fixture) replicate(id byte, name, version, client string, serves ...string) {
	f.t.Helper()
	p := registry.Program{ID: jobs.ID{0xff, id}, Name: name, Version: version, Command: []string{"cat"}, Serves: serves, As: client}
	p.Needs.Timeout = time.Minute
	o, err := p.TaskSpec(nil)
	jobstest.Check(f.t, err)
	_, err = f.Submit(f.t.Context(), []jobs.TaskSpec{o}, jobs.AckDefault)
	jobstest.Check(f.t, err)
	f.pass(time.Second)
}

// handlersOf returns the context of a fleet worker that leases for a client's handlers.
func (f *fixture) handlersOf(client, worker string) context.Context {
	return rights.WithView(rightstest.WithFleetWorker(f.t.Context(), worker), client)
}

func (f *fixture) leaseServed(client, worker string, wait time.Duration) []jobs.TaskLease {
	leases, err := f.LeaseBatch(f.handlersOf(client, worker), jobs.LeaseQuery{Kinds: []string{"j", "k"}, Worker: worker, TTL: time.Hour, Max: 9, Wait: wait})
	if err != nil {
		f.t.Error(err)
	}
	return leases
}

func TestHandlers_modeHoldsForAReplicatedProgram(t *testing.T) {
	f := startFleet(t, registry.RunsPrograms)
	f.replicate(1, "app", "1", "web", "k")
	j := f.submit(1, "web", "k")
	f.want("leases", len(f.leaseServed("web", "i-1", 0)), 0)
	f.want("offers", len(f.Offers(j, "", false)), 0)
	programs, err := f.HandlerPrograms(f.handlersOf("web", "i-1"))
	jobstest.Check(t, err)
	f.want("programs to run", len(programs), 0)
}

func TestHandlers_pausesLimitsDrainsAndQuarantinesApply(t *testing.T) {
	f, ctx := startFleet(t, registry.RunsHandlers), t.Context()
	f.replicate(1, "app", "1", "web", "j", "k")
	for id := range byte(3) {
		f.submit(id+1, "web", "k")
	}
	jobstest.Check(t, f.queue.Instruct(ctx, ec2.Instructions{Drain: []string{"i-drains"}}))
	jobstest.Check(t, f.OrderQuarantine(ctx, "add", "i-bad", "ops", ""))
	f.want("leases of a draining worker", len(f.leaseServed("web", "i-drains", 0)), 0)
	f.want("leases of a quarantined worker", len(f.leaseServed("web", "i-bad", 0)), 0)
	f.want("their offers", len(f.Offers(jobs.Job{Kind: "k", Owner: "web"}, "", false)), 0)

	_, err := f.SetPause(ctx, jobs.Pause{ID: jobs.ID{10}, Kind: "k"}, true)
	jobstest.Check(t, err)
	f.want("leases while paused", len(f.leaseServed("web", "i-1", 0)), 0)
	_, err = f.SetPause(ctx, jobs.Pause{Kind: "k"}, false)
	jobstest.Check(t, err)
	_, err = f.SetLimit(ctx, jobs.KindLimit{ID: jobs.ID{11}, Kind: "k", Concurrency: 2})
	jobstest.Check(t, err)
	leases := f.leaseServed("web", "i-1", 0)
	if len(leases) != 2 {
		t.Fatalf("%d leases under a limit of 2", len(leases))
	}
	a, err := jobs.DecodeAction(leases[0].Task.Action)
	jobstest.Check(t, err)
	f.want("the program of the action", a.Program, "")
	f.want("timeout", leases[0].Task.Needs.Timeout, time.Minute)
	f.want("offers for web", len(f.Offers(jobs.Job{Kind: "k", Owner: "web"}, "", false)), 1)
	f.want("offers for another client", len(f.Offers(jobs.Job{Kind: "k", Owner: "other"}, "", false)), 0)
	f.want("workers of sandboxed programs", len(f.Enrolled()), 0)
}

// A worker's old processes keep asking until the new version is ready, which may be never.
func TestHandlers_oldVersionGetsNoJobsOfAnotherClient(t *testing.T) {
	f := startFleet(t, registry.RunsBoth)
	f.replicate(1, "app", "1", "web", "k")
	f.replicate(2, "app", "2", "other", "k")
	f.submit(1, "other", "k")
	f.submit(2, "web", "k")
	f.want("leases after a change of client", len(f.leaseServed("web", "i-2", 0)), 0)
	f.replicate(3, "k", "1", "")
	f.want("leases of a sandboxed program", len(f.leaseServed("web", "i-2", 0)), 0)

	waited := make(chan []jobs.TaskLease)
	go func() { waited <- f.leaseServed("web", "i-1", time.Minute) }()
	f.replicate(4, "app", "3", "web", "k")
	if leases := <-waited; len(leases) != 1 || leases[0].Job.Owner != "web" {
		t.Errorf("the waiting worker gets %+v", leases)
	}
}

// Guarantee: partitions.
func TestHandlers_laterRegistrationOfAKindWins(t *testing.T) {
	f := startFleet(t, registry.RunsBoth)
	for i, step := range []struct {
		name, version string
		serves        []string
		want          string
	}{
		{"k", "1", nil, "k@1"},
		{"one", "1", []string{"k"}, "one@1"},
		{"two", "1", []string{"k"}, "two@1"},
		{"two", "2", []string{"j"}, "one@1"},
		{"k", "2", nil, "k@2"},
	} {
		client := ""
		if step.serves != nil {
			client = "web"
		}
		f.replicate(byte(i), step.name, step.version, client, step.serves...)
		all, err := f.Programs(t.Context())
		jobstest.Check(t, err)
		var got []string
		for _, p := range []*registry.Program{all.Find("k"), all.Serving("k")} {
			if p != nil {
				got = append(got, p.Kind())
			}
		}
		if !slices.Equal(got, []string{step.want}) {
			t.Errorf("after %s@%s the kind belongs to %q, want %s", step.name, step.version, got, step.want)
		}
	}
}

func TestHandlers_registrationThatLacksItsFilesIsNotRemoved(t *testing.T) {
	f, ctx := startFleet(t, registry.RunsHandlers), t.Context()
	f.replicate(1, "app", "1", "web", "k")
	f.replicate(2, "app", "2", "web", "k")
	removed, incomplete := jobs.ID{0xff, 1}, jobs.ID{0xff, 2}

	_, _, err := f.RemoveProgram(ctx, "app@1")
	jobstest.Check(t, err)
	miss := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Miss(at()), true }
	jobstest.Must(f.store.JobTable.Record(ctx, []store.Fact{{ID: incomplete, Apply: miss}}))

	f.want("the removed version is removed", jobstest.Must(f.IsRemoved(ctx, removed)), true)
	f.want("the incomplete version is removed", jobstest.Must(f.IsRemoved(ctx, incomplete)), false)
}
