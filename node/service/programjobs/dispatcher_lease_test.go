package programjobs_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/replica"
	"workmanager/jobs/rights"
	"workmanager/jobs/rights/rightstest"
	peersync "workmanager/sync"
)

// read returns the bytes of a file, or the error code.
func read(f jobs.File, err error) string {
	if err != nil {
		return string(jobs.CodeOf(err))
	}
	defer f.Body.Close()
	b, _ := io.ReadAll(f.Body)
	return string(b)
}

// Guarantee: lost-workers.
func TestReport_firstOutputWins(t *testing.T) {
	f, ctx := start(t), t.Context()
	id := f.order(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 1, Input: f.upload("in")}).Job.ID
	late := f.ask("late", time.Second)
	f.advance(3 * time.Second)
	second := f.ask("second", time.Hour)
	if _, err := f.Renew(ctx, late.Ticket, time.Hour, -1); jobs.CodeOf(err) != jobs.CodeLeaseEnded || second.Task.Attempt != 2 {
		t.Errorf("renewal of a superseded lease: %v; attempt %d", err, second.Task.Attempt)
	}
	f.want("input", read(f.Input(ctx, id)), "in")
	f.want("output before completion", read(f.Output(ctx, id)), "not_completed")
	out, err := f.Report(ctx, []jobs.TaskReport{
		{Ticket: "forged"},
		{Ticket: second.Ticket, Output: jobs.Delivered{Size: 1}}, // valid at a private node only
		{Ticket: late.Ticket, Output: f.upload("first"), Stderr: []byte("log")},
		{Ticket: late.Ticket, Output: f.upload("repeated")},
		{Ticket: second.Ticket, Output: f.upload("second")},
	})
	jobstest.Check(t, err)
	for i, want := range []jobs.Code{jobs.CodeNotFound, jobs.CodeInvalid, "", "", ""} {
		f.want("report", code(out[i].Err), want)
	}
	f.want("output", read(f.Output(ctx, id)), "first")
	f.want("stderr", read(f.Messages(ctx, id)), "log")
	n, err := f.DropOutputs(ctx, []jobs.ID{id})
	if n != 1 || err != nil || !f.view(id).Expired {
		t.Errorf("DropOutputs = %d, %v", n, err)
	}
}

func TestReport_rejectsOutputOfCancelledJob(t *testing.T) {
	for purge, want := range map[bool]string{false: "cancelled", true: "purged"} {
		f := start(t)
		f.order(jobs.TaskSpec{ID: jobs.ID{1}})
		l := f.ask("w", time.Hour)
		_, err := f.queue.Cancel(t.Context(), []jobs.ID{l.Job.ID}, purge, jobs.AckDefault)
		jobstest.Check(t, err)
		if err := f.end(l, ""); jobs.CodeOf(err) != jobs.CodeLeaseEnded || !strings.Contains(err.Error(), want) {
			t.Errorf("purge = %v: %v", purge, err)
		}
	}
}

func TestRights_otherCallersCannotUseALease(t *testing.T) {
	f, ctx := start(t), t.Context()
	client := func(name string) context.Context { return rights.WithView(rights.WithOwner(ctx, name), name) }
	anna, ben, file := client("anna"), client("ben"), f.upload("anna's file")
	sum := file.Content().Sum
	jobstest.Check(t, f.Keep(anna, file))
	held, err := f.Hold(anna, sum)
	jobstest.Check(t, err)
	defer held.Release()
	_, err = f.Hold(ben, sum)
	f.want("Hold by another client", code(err), jobs.CodeNotUploaded)
	id := f.order(jobs.TaskSpec{ID: jobs.ID{1}, Owner: "anna", Files: []jobs.TaskSpecFile{{Path: "f", Upload: held}}}).Job.ID
	if l, err := f.Lease(ben, jobs.LeaseQuery{Kind: "k"}); l != nil || err != nil {
		t.Fatalf("another client leases %v, %v", l, err)
	}
	l := f.ask("w", time.Hour)
	for name, c := range map[string]struct {
		ctx  context.Context
		want string
	}{
		"owner": {anna, "anna's file"}, "operator": {ctx, "anna's file"}, "holder": {rightstest.WithWorker(ctx, "w"), "anna's file"},
		"client": {ben, "not_found"}, "worker": {rightstest.WithWorker(ctx, "x"), "not_found"}, "--clients all": {rights.WithOwner(ctx, "ben"), "forbidden"},
	} {
		f.want(name, read(f.File(c.ctx, l.Ticket, sum)), c.want)
	}
	_, forged := f.Leased(ben, "forged")
	_, foreign := f.Leased(ben, l.Ticket)
	f.want("error for a foreign ticket", foreign.Error(), forged.Error())
	f.want("input for another client", read(f.Input(ben, id)), "not_found")
	_, err = f.DropOutputs(ben, []jobs.ID{id})
	f.want("DropOutputs by another client", code(err), jobs.CodeNotFound)
}

func TestSetPause_stopsLeasesOfOneKind(t *testing.T) {
	f, ctx := start(t), t.Context()
	_, err := f.SetPause(ctx, jobs.Pause{ID: jobs.ID{9}, Kind: "k"}, true)
	jobstest.Check(t, err)
	if own := f.order(jobs.TaskSpec{ID: jobs.ID{1}, Worker: "w", TTL: time.Hour}); own.Ticket != "" || f.ask("w", time.Hour) != nil {
		t.Error("a paused job was leased")
	}
	f.submit(2, "", "other")
	if l, err := f.Lease(ctx, jobs.LeaseQuery{Kind: "other"}); l == nil {
		t.Errorf("a job of another kind was not leased: %v", err)
	}

	jobstest.Must(f.SetPause(ctx, jobs.Pause{ID: jobs.ID{10}}, true))
	if left, err := f.SetPause(ctx, jobs.Pause{}, false); len(left) != 1 || left[0].Kind != "k" || f.ask("w", time.Hour) != nil {
		t.Errorf("after resuming the queue: got %v and error %v, want k still paused", left, err)
	}
	if left, err := f.SetPause(ctx, jobs.Pause{Kind: "k"}, false); len(left) > 0 || err != nil || f.ask("w", time.Hour) == nil {
		t.Errorf("after resuming k: got %v and error %v, want nothing paused", left, err)
	}
}

func TestExchange_peerClaimsAndWorkersCount(t *testing.T) {
	f, ctx := start(t), t.Context()
	j := f.submit(1, "", "k")
	claim := replica.Claim{ID: j.ID, Attempt: 1}
	if granted := f.Claim([]replica.Claim{claim, claim}); !granted[0] || granted[1] || f.ask("here", time.Hour) != nil {
		t.Errorf("an attempt was granted twice: %v", granted)
	}
	ours, err := f.Exchange(ctx, peersync.Dispatch{Workers: []jobs.WorkerOffer{{Kind: "k", Worker: "there"}}})
	jobstest.Check(t, err)
	kinds, err := f.Kinds(ctx)
	jobstest.Check(t, err)
	if len(ours.Workers) != 1 || kinds[0].Workers != 2 || kinds[0].Queued != 1 || !f.AllWorkers()["there"] {
		t.Errorf("sent %+v; kinds %+v", ours.Workers, kinds)
	}
	if f.advance(6 * time.Second); f.ask("here", time.Hour) == nil || f.AllWorkers()["there"] {
		t.Error("the claim or the workers of a dead peer did not expire")
	}
}

func TestExchange_sendsOnlyAChangedListOfWorkers(t *testing.T) {
	a, b := start(t), start(t)
	var fromB peersync.Dispatch
	exchange := func(step string, wantSent, wantKnown int) {
		t.Helper()
		fromA, err := a.Exchange(t.Context(), fromB)
		jobstest.Check(t, err)
		fromB, err = b.Exchange(t.Context(), fromA)
		jobstest.Check(t, err)
		if len(fromA.Workers) != wantSent || len(b.AllWorkers()) != wantKnown {
			t.Errorf("%s: a sent %d workers and b knows %d, want %d and %d", step, len(fromA.Workers), len(b.AllWorkers()), wantSent, wantKnown)
		}
	}
	a.ask("w1", time.Hour)
	exchange("first", 1, 1)
	a.ask("w1", time.Hour)
	exchange("unchanged", 0, 1)
	a.ask("w2", time.Hour)
	exchange("new worker", 2, 2)
	b = start(t)
	exchange("b has restarted", 0, 0)
	exchange("a has learned of the restart", 2, 2)
	fromB.KnownVersion = ""
	exchange("b knows no version", 2, 2)
	a.pass(time.Hour)
	a.step()
	exchange("the workers have gone", 0, 0)
}
