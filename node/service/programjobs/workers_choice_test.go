package programjobs_test

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// Guarantee: failing-jobs.
func TestLease_lastRetryGoesToAnotherWorker(t *testing.T) {
	f := start(t)
	f.order(jobs.TaskSpec{ID: jobs.ID{1}})
	long := f.ask("good", time.Hour)
	f.order(jobs.TaskSpec{ID: jobs.ID{2}, Retries: 2})
	for _, worker := range []string{"bad1", "bad2"} {
		f.mustEnd(f.ask(worker, time.Hour), "no module")
		f.advance(20 * time.Second)
	}
	if f.ask("bad1", time.Hour) != nil || f.ask("bad2", time.Hour) != nil {
		t.Fatal("the job went back to a worker that has failed, although another is only busy")
	}
	if own, err := f.LeaseJob(t.Context(), jobs.ID{2}, "bad1", time.Hour); err != nil || own.Ticket != "" {
		t.Fatalf("a submitter that has failed got the job again (%v)", err)
	}
	f.mustEnd(long, "")
	f.advance(15 * time.Second) // the good worker has gone
	if f.ask("bad1", time.Hour) == nil {
		t.Error("the job waits for a worker that is not active")
	}
}

// Guarantee: failing-jobs.
func TestLease_retryWaitsForABusyWorkerFromWhenItIsDue(t *testing.T) {
	for name, c := range map[string]struct {
		retries     int
		delay, wait time.Duration
	}{
		"earlier retry":               {retries: 2, delay: time.Second, wait: 10 * time.Second},
		"earlier retry after an hour": {retries: 2, delay: time.Hour, wait: 10 * time.Second},
		"last retry":                  {retries: 1, delay: time.Second, wait: 10 * time.Minute},
		"last retry after an hour":    {retries: 1, delay: time.Hour, wait: 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			job := f.order(jobs.TaskSpec{ID: jobs.ID{10}, Retries: c.retries}).Job
			failing := f.ask("bad", time.Hour)
			f.order(jobs.TaskSpec{ID: jobs.ID{11}})
			f.ask("good", jobs.MaxTaskLease)
			_, err := f.Report(t.Context(), []jobs.TaskReport{{Ticket: failing.Ticket, Error: "no module", RetryAfter: c.delay}})
			jobstest.Check(t, err)

			f.advance(c.delay)
			f.advance(c.wait - time.Second)
			if f.ask("bad", time.Hour) != nil {
				t.Fatalf("the worker that failed got the retry in under %v", c.wait)
			}
			task, _, err := f.store.TaskTable.Task(t.Context(), job.ID)
			jobstest.Check(t, err)
			if idle, left := f.Reservation(t.Context(), job, &task, false); idle != "bad" || left != time.Second {
				t.Errorf("got a reservation against %q for %v, want bad for 1s", idle, left)
			}

			f.advance(time.Second)
			if f.ask("bad", time.Hour) == nil {
				t.Errorf("the retry waits for more than %v", c.wait)
			}
		})
	}
}

func TestLease_retryDoesNotWaitForAWorkerThatHasExited(t *testing.T) {
	for name, use := range map[string]func(f *fixture){
		"idle": func(f *fixture) { f.ask("other", time.Hour) },
		"after its last job": func(f *fixture) {
			f.order(jobs.TaskSpec{ID: jobs.ID{1}})
			last := f.ask("other", time.Hour)
			f.advance(time.Minute)
			f.IsHolder(f.t.Context(), "other") // reads the table of holders
			f.mustEnd(last, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			use(f)
			f.order(jobs.TaskSpec{ID: jobs.ID{2}, Retries: 1})
			f.mustEnd(f.ask("own", time.Hour), "timeout")
			f.advance(time.Second) // the retry delay
			if f.ask("own", time.Hour) != nil {
				t.Fatal("the other worker had no time to ask again")
			}
			f.advance(time.Second)
			if f.ask("own", time.Hour) == nil {
				t.Error("the retry waits for a worker that has exited")
			}
		})
	}
}

func TestLease_lastRetryIsKeptForTheSubmitter(t *testing.T) {
	f := start(t)
	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 1, Tags: jobs.Tags{Run: "r"}})
	f.mustEnd(f.ask("bad1", time.Hour), "no module")
	f.advance(20 * time.Second)
	if _, _, err := f.Heartbeat(t.Context(), jobs.Invocation{InvocationKey: jobs.InvocationKey{Run: "r", ID: "1"}, Kind: "k", Worker: "run-host", Slots: 1}); err != nil {
		t.Fatal(err)
	}
	if f.ask("bad2", time.Hour) != nil {
		t.Fatal("another worker got the last attempt")
	}
	if f.advance(jobs.HeartbeatTTL + time.Second); f.ask("bad2", time.Hour) == nil {
		t.Error("the job waits for a run that has ended")
	}
}

// Guarantee: failing-jobs.
func TestLease_setsAsideAWorker(t *testing.T) {
	for reason, isSetAside := range map[string]bool{"": true, "bad input": false} {
		f := start(t)
		f.failInTurn("bad", "good", reason)
		f.ask("bad", time.Hour) // only a present worker is reported
		next := f.order(jobs.TaskSpec{ID: jobs.ID{9}}).Job
		if told := f.Exclusions(t.Context(), next, new(jobs.Task), false); (len(f.SetAside()) == 1) != isSetAside || (len(told) == 1) != isSetAside {
			t.Errorf("%q elsewhere: %q are set aside: %q", reason, f.SetAside(), told)
		}
		if (f.ask("bad", time.Hour) == nil) != isSetAside {
			t.Fatalf("%q elsewhere: want set aside = %v", reason, isSetAside)
		}
		if f.advance(15 * time.Second); isSetAside && f.ask("bad", time.Hour) == nil {
			t.Error("the only active worker gets no job")
		}
	}
}

// Guarantee: wrong-values.
func TestQuarantine_endsLeases(t *testing.T) {
	f, ctx := start(t), t.Context()
	j := f.submit(1, "", "k")
	l := f.ask("dead", jobs.MaxTaskLease)
	jobstest.Check(t, f.OrderQuarantine(ctx, "add", "dead", "ops", ""))
	if _, err := f.Renew(ctx, l.Ticket, time.Hour, -1); jobs.CodeOf(err) != jobs.CodeLeaseEnded || jobs.CodeOf(f.end(l, "")) != jobs.CodeLeaseEnded {
		t.Errorf("the renewal (%v) or the output of a quarantined worker was accepted", err)
	}
	if own, err := f.LeaseJob(ctx, j.ID, "dead", time.Hour); err != nil || own.Ticket != "" || f.ask("dead", time.Hour) != nil {
		t.Fatalf("a quarantined worker got the job (%v)", err)
	}
	if told := f.Exclusions(t.Context(), j, new(jobs.Task), false); len(f.Offers(j, "", false)) > 0 || len(told) != 1 || !strings.Contains(told[0], "dead is quarantined") {
		t.Errorf("the worker counts as an offer, or is not explained: %q", told)
	}

	f.ask("other", jobs.MaxTaskLease)
	if err := f.queue.OrderQuarantine(ctx, "add", "other", "ops", ""); err != nil { // as the peer does
		t.Fatal(err)
	}
	f.advance(time.Millisecond)
	jobstest.Check(t, f.OrderQuarantine(ctx, "lift", "dead", "ops", ""))
	f.mustEnd(f.ask("dead", time.Hour), "") // the job has no retries
}

func TestLease_afterARestartLastRetryWaitsForABusyWorker(t *testing.T) {
	for name, c := range map[string]struct {
		held   jobs.TaskSpec // the job of the busy worker
		client string        // of the failing worker; "" if it serves all
		waits  bool
	}{
		"same owner":               {jobs.TaskSpec{Owner: "ann"}, "ann", true},
		"job without an owner":     {jobs.TaskSpec{}, "ann", true},
		"workers serve all owners": {jobs.TaskSpec{Owner: "bob"}, "", true},
		"another client's worker":  {jobs.TaskSpec{Owner: "bob"}, "ann", false},
		"another kind":             {jobs.TaskSpec{Owner: "ann", Action: jobs.Action{Kind: "other"}}, "ann", false},
		"another run's own job":    {jobs.TaskSpec{Owner: "ann", Tags: jobs.Tags{Run: "r"}, Worker: "run-host"}, "ann", false},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			held := c.held
			held.ID, held.TTL = jobs.ID{1}, time.Hour
			held.Worker, held.Action.Kind = cmp.Or(held.Worker, "good"), cmp.Or(held.Action.Kind, "k")
			busy, err := f.Submit(t.Context(), []jobs.TaskSpec{held}, jobs.AckDefault)
			jobstest.Check(t, err)
			f.order(jobs.TaskSpec{ID: jobs.ID{2}, Owner: "ann", Retries: 1})
			f.mustEnd(f.ask("bad", time.Hour), "no module")
			f.close()
			f.open(false)
			f.advance(20 * time.Second)
			askAsBad := func() *jobs.TaskLease {
				l, err := f.Lease(f.as(c.client), jobs.LeaseQuery{Kind: "k", Worker: "bad"})
				jobstest.Check(t, err)
				return l
			}
			if waits := askAsBad() == nil; waits != c.waits {
				t.Fatalf("the retry waits: %v, want %v", waits, c.waits)
			}
			f.mustEnd(&jobs.TaskLease{Ticket: busy[0].Ticket}, "")
			f.advance(15 * time.Second)
			if c.waits && askAsBad() == nil {
				t.Error("the retry waits for a worker that has gone")
			}
		})
	}
}

// poll starts a long poll, and returns once the request sleeps. The channel gets the lease.
func (f *fixture) poll(worker, kind string) <-chan *jobs.TaskLease {
	leased, done := make(chan *jobs.TaskLease, 1), make(chan struct{})
	idle := f.IdleWaiters()
	go func() {
		defer close(done)
		l, _ := f.Lease(f.t.Context(), jobs.LeaseQuery{Kind: kind, Worker: worker, TTL: time.Hour, Wait: jobs.MaxWait})
		leased <- l
	}()
	f.t.Cleanup(func() { <-done })
	for f.IdleWaiters() == idle {
		time.Sleep(time.Millisecond)
	}
	return leased
}

func TestLease_groupRetryDoesNotWaitForAWorkerThatCannotStartIt(t *testing.T) {
	occupy := func(f *fixture) {
		f.order(jobs.TaskSpec{ID: jobs.ID{1}})
		f.ask("other", time.Hour)
	}
	for name, addOther := range map[string]func(f *fixture){
		"busy worker": occupy,
		"busy worker known only by its lease": func(f *fixture) {
			occupy(f)
			f.close()
			f.open(false)
		},
		"busy worker whose name asks for another kind": func(f *fixture) {
			occupy(f)
			f.poll("other", "another-kind")
		},
		"worker that has left": func(f *fixture) { f.ask("other", time.Hour) },
		"submitter": func(f *fixture) {
			run := jobs.Invocation{InvocationKey: jobs.InvocationKey{Run: "r", ID: "1"}, Kind: "k", Worker: "run-host", Slots: 1}
			_, _, err := f.Heartbeat(f.t.Context(), run)
			jobstest.Check(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			addOther(f)
			f.order(jobs.TaskSpec{ID: jobs.ID{2}, Retries: 1, Group: jobs.Group{Key: "g"}, Tags: jobs.Tags{Run: "r"}})
			f.mustEnd(f.ask("own", time.Hour), "timeout")
			f.advance(2 * time.Second) // the retry delay
			if f.ask("own", time.Hour) == nil {
				t.Error("the idle worker did not get the retry")
			}
		})
	}
}

func TestLease_groupRetryGoesToAnotherIdleWorker(t *testing.T) {
	f := start(t)
	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 1, Group: jobs.Group{Key: "g"}})
	f.mustEnd(f.ask("own", time.Hour), "no module")
	own := f.poll("own", "k") // first in line
	other := f.poll("other", "k")
	f.advance(2 * time.Second)
	select {
	case <-own:
		t.Error("the worker that failed got the retry, although another is idle")
	case l := <-other:
		if l == nil {
			t.Error("no worker got the retry")
		}
	}
}

func TestExclusions_putNoShellCodeIntoACommand(t *testing.T) {
	f := start(t)
	j := f.submit(1, "", "k")
	f.ask("$(id)", jobs.MaxTaskLease)
	jobstest.Check(t, f.OrderQuarantine(t.Context(), "add", "$(id)", "ops", ""))
	if told := f.Exclusions(t.Context(), j, new(jobs.Task), false); len(told) != 1 || !strings.Contains(told[0], "quarantine lift WORKER'") {
		t.Errorf("got %q, want a placeholder for the name", told)
	}
}
