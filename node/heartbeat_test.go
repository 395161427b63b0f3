package node_test

import (
	"crypto/sha512"
	"errors"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
	"workmanager/jobs/store/dbtest"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	"workmanager/node/tests/nodetest"
	"workmanager/node/tests/nodetest/fakerun"
	"workmanager/web/api"
	"workmanager/web/client"
)

// startVirtual starts a node in a synctest bubble, and returns it with a client.
func startVirtual(t *testing.T, changes ...func(*node.Config)) (*nodetest.Node, *client.Client) {
	n, transport := nodetest.StartVirtual(t, changes...)
	c := &client.Client{URLs: []string{n.Addr()}, HTTP: &http.Client{Transport: transport}}
	t.Cleanup(c.Close)
	return n, c
}

func TestHeartbeat_totalIgnoresLagAndOlderJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := startVirtual(t)
		r := fakerun.Start(t, c, "nap~1", 4)
		run := func() api.Run { return jobstest.Must(c.Runs(t.Context(), api.JobFilter{}, 0)).Runs[0] }
		for i := range 3 {
			if err := r.Report(i, client.OwnReport{}); err != nil {
				t.Fatal(err)
			}
		}
		r.Send(3) // it has not counted the three yet
		if got := run(); got.Totals.Queued != 21 || got.Totals.Completed != 3 || got.LeftSeconds <= 0 || got.Active.Total != 25 {
			t.Errorf("after three jobs: %+v", got)
		}
		r.Beat.Ended = true
		r.Send()
		r.Beat.Invocation, r.Beat.Ended = "second", false // the three inputs have changed
		r.Send(3)
		if got := run(); got.Totals.Queued != 24 || got.Active.Done != 0 {
			t.Errorf("with older jobs: %+v", got)
		}
		r.Beat.Growing = true
		r.Send(3)
		if got := run(); !got.Totals.Growing || got.LeftSeconds != 0 {
			t.Errorf("while growing: %+v", got)
		}
	})
}

func TestHeartbeat_clientNeitherSeesNorStopsRunsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := nodetest.StartVirtual(t)
		b := hooks.InsideOf(n.Node).Browser
		beat := jobs.Invocation{InvocationKey: jobs.InvocationKey{Owner: "ann", Run: "nap~1", ID: "1"}, Kind: "nap", Total: 25}
		jobstest.Must(b.Heartbeat(t.Context(), beat))
		for _, name := range []string{"bob", "ann"} {
			ctx, isOwner := rights.WithView(rights.WithOwner(t.Context(), name), name), name == "ann"
			for _, f := range []jobs.Filter{{}, {Owner: "ann"}} {
				if runs := jobstest.Must(b.Runs(ctx, f, 5)).Runs; (len(runs) > 0) != isOwner || (jobstest.Must(b.Totals(ctx, f)).Queued > 0) != isOwner {
					t.Errorf("%s sees %+v", name, runs)
				}
			}
			for _, f := range []jobs.Filter{{}, {Owner: "ann"}} {
				jobstest.Must(b.Act(ctx, api.ActionRequest{Do: api.DoCancel}, nil, jobs.ListQuery{Filter: &f}))
			}
			if got := jobstest.Must(b.Heartbeat(t.Context(), beat)).Cancelled; got != isOwner {
				t.Errorf("after a cancel by %s: cancelled is %v", name, got)
			}
		}
	})
}

func TestHeartbeat_reportsPausesAndCancelledJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := startVirtual(t)
		r := fakerun.Start(t, c, "nap~1", 2)
		jobstest.Must(c.Cancel(t.Context(), r.Owned[1].ID, false, jobs.AckDefault))
		for _, kind := range []string{"other", "nap", ""} {
			jobstest.Must(c.Pause(t.Context(), kind, ""))
			if got, want := r.Send(), (api.RunControl{Paused: kind != "other", CancelledJobs: 1}); got != want {
				t.Errorf("with a pause of %q: got %+v, want %+v", kind, got, want)
			}
			jobstest.Must(c.Resume(t.Context(), kind))
		}
	})
}

func TestReport_timingIsRecordedForEveryKindOfReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		_, c := startVirtual(t)
		r := fakerun.Start(t, c, "nap~1", 4)
		start, took := time.Now(), 50*time.Microsecond
		time.Sleep(took)
		for _, o := range r.Owned[:3] {
			o.Lease.SetTiming(start, took)
		}
		r.Owned[3].Lease.SetTiming(start, time.Hour) // longer than the lease has lasted
		ctx := t.Context()
		if err := errors.Join(r.Report(3, client.OwnReport{Err: io.EOF}), r.Report(0, client.OwnReport{}),
			r.Owned[1].Lease.Complete(ctx, client.Bytes(nil), nil), r.Owned[2].Lease.Fail(ctx, io.EOF)); err != nil {
			t.Fatal(err)
		}
		for i, o := range r.Owned {
			v := jobstest.Must(c.Job(ctx, o.ID, 0))
			if try := v.Task.Tries[0]; i < 3 && (try.Secs != took.Seconds() || !try.At.After(v.CreatedAt)) || try.Secs > time.Since(begin).Seconds() {
				t.Errorf("job %d, created at %v: %+v", i, v.CreatedAt, try)
			}
		}
		if got := jobstest.Must(c.Status(ctx)).Kinds[0].RunSeconds; math.Abs(got-took.Seconds()) > 1e-9 {
			t.Errorf("mean duration: %v", got)
		}
	})
}

func TestReport_deliveredOutputIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, shared := startVirtual(t)
		_, private := startVirtual(t, func(c *node.Config) { c.IsPrivate = true })
		output := jobs.Content{Sum: sha512.Sum512([]byte("large")), Size: 1 << 40}
		if err := fakerun.Start(t, shared, "nap~b", 1).Report(0, client.OwnReport{Delivered: &jobs.Content{Sum: output.Sum, Size: 5}}); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("within the limit of a shared node: %v", err)
		}
		r := fakerun.Start(t, private, "nap~a", 1)
		if err := r.Report(0, client.OwnReport{Delivered: &jobs.Content{Sum: output.Sum, Size: -1}}); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("with a negative size: %v", err)
		}
		if err := r.Report(0, client.OwnReport{Delivered: &output}); err != nil {
			t.Fatal(err)
		}
		id := r.Owned[0].ID
		if v := jobstest.Must(private.Job(t.Context(), id, 0)); v.Rank != jobs.Completed || v.Task.Output != output || !v.Expired || !v.Task.Delivered {
			t.Errorf("job: %+v, task: %+v", v, v.Task)
		}
		if err := private.Output(t.Context(), id, io.Discard); err == nil || !strings.Contains(err.Error(), `--out file "a.out"`) {
			t.Errorf("output: %v", err)
		}
		if used := jobstest.Must(private.Status(t.Context())).Content.Bytes; used != 0 {
			t.Errorf("the node stores %d bytes", used)
		}
	})
}

func TestLocalJob_keepsItsCommandAndIsNotRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := dbtest.Dir(t)
		private := func(c *node.Config) { c.IsPrivate, c.DataDir = true, dir }
		n, c := startVirtual(t, private)
		r, ctx := fakerun.Start(t, c, "nap~1", 2), t.Context()
		id := r.Owned[0].ID
		if err := r.Report(0, client.OwnReport{Err: io.EOF}); err != nil {
			t.Fatal(err)
		}
		r.Send(1)
		if err := hooks.InsideOf(n.Node).Tasks.Step(ctx); err != nil {
			t.Fatal(err)
		}

		n.Stop()
		_, c = startVirtual(t, private)
		v, details, err := c.Details(ctx, id)
		if err != nil || !v.Task.IsLocalOnly() || !slices.Equal(details.Command, []string{"./bin/nap"}) || details.Stdin != api.StdinLine {
			t.Errorf("details after a restart: %+v, %v", details, err)
		}
		if jobstest.Must(c.Job(ctx, r.Owned[1].ID, 0)).Leased {
			t.Error("a job of the run that died with its private node is shown as running")
		}
		a := jobstest.Must(c.Act(ctx, api.ActionRequest{Do: api.DoRetry, Filter: &api.JobFilter{}}, func(api.Action) {}))
		if a.Changed != 0 || a.Skipped != 1 || !strings.Contains(a.Why, "command again") {
			t.Errorf("retry: %+v", a)
		}
		if !jobstest.Must(c.Runs(ctx, api.JobFilter{}, 0)).Runs[0].LocalOnly || !jobstest.Must(c.Failures(ctx, api.JobFilter{}, 0)).Failures[0].LocalOnly {
			t.Error("the run or the failure is not marked as local")
		}
	})
}
