package node

import (
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/client"
)

// fakeRun is the traffic of "workmanager run" over 25 lines, of which some are submitted and leased.
type fakeRun struct {
	t      *testing.T
	client *client.Client
	beat   api.RunHeartbeat
	owned  []client.Owned
}

func clientOf(s *testNode) *client.Client {
	c := &client.Client{URLs: []string{s.Addr()}, HTTP: s.httpClient()}
	s.t.Cleanup(c.Close)
	return c
}

func startRun(s *testNode, tag string, submitted int) *fakeRun {
	r := &fakeRun{t: s.t, client: clientOf(s), beat: api.RunHeartbeat{
		Run: tag, Invocation: "first", Kind: "nap", Label: "night", Worker: "run-host", Slots: 2, Total: 25, Program: "./bin/nap", Stdin: api.StdinLine,
	}}
	r.send()
	r.submit(submitted)
	time.Sleep(time.Millisecond) // so that the attempts have a duration
	return r
}

func (r *fakeRun) submit(n int) {
	for range n {
		name := fmt.Sprint("line", len(r.owned))
		task := client.Task{Kind: "nap", Name: name, Key: r.beat.Run + name, Run: r.beat.Run, Label: "night", OutputName: "a.out", Retries: -1, Needs: client.Needs{Arch: jobs.NoArch}}
		r.owned = append(r.owned, jobstest.Must(r.client.SubmitOwnBatch(r.t.Context(), []client.Task{task}, "run-host", time.Hour))...)
		if err := r.owned[len(r.owned)-1].Err; err != nil {
			r.t.Fatal(err)
		}
	}
}

// send sends a heartbeat in which the given jobs have run for 40 s.
func (r *fakeRun) send(running ...int) api.RunControl {
	r.beat.Running = nil
	for _, i := range running {
		r.beat.Running = append(r.beat.Running, api.RunningJob{ID: r.owned[i].ID.String(), Seconds: 40})
	}
	return jobstest.Must(r.client.Heartbeat(r.t.Context(), r.beat))
}

func (r *fakeRun) report(i int, report client.OwnReport) error {
	report.Lease = r.owned[i].Lease
	return jobstest.Must(r.client.ReportOwn(r.t.Context(), []client.OwnReport{report}))[0]
}

// queuedAndRunning returns the queued and running jobs of the kind "nap" in every view of a node.
func queuedAndRunning(t *testing.T, c *client.Client) map[string][2]int64 {
	ctx, views := t.Context(), map[string][2]int64{}
	for _, r := range jobstest.Must(c.Runs(ctx, api.JobFilter{}, 0)).Runs {
		views["runs"] = [2]int64{r.Totals.Queued, r.Totals.Leased}
	}
	for _, k := range jobstest.Must(c.Kinds(ctx, api.JobFilter{}, 0)).Kinds {
		views["kinds"] = [2]int64{k.Totals.Queued, k.Totals.Leased}
	}
	for _, k := range jobstest.Must(c.Status(ctx)).Kinds {
		views["status"] = [2]int64{k.Queued, k.Leased}
	}
	for name, f := range map[string]api.JobFilter{"all": {}, "run": {Run: "nap"}, "kind": {Kind: "nap"}, "recent": {Since: "1h"}} {
		var listed [2]int64
		var totals jobs.Totals
		for i, state := range []string{"queued", "leased"} {
			f.State = state
			page, got, err := c.Find(ctx, client.Search{JobFilter: f})
			if err != nil {
				t.Fatal(err)
			}
			listed[i], totals = int64(len(page.Jobs)), got
		}
		views["totals of "+name] = [2]int64{totals.Queued, totals.Leased}
		views["list of "+name] = [2]int64{listed[0] + totals.Unsubmitted, listed[1]}
	}
	return views
}

func TestHeartbeat_everyViewIsTrueAtBothNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, nil)
		r := startRun(d.a, "nap~1", 10)
		for _, s := range []*testNode{d.a, d.b} {
			c := clientOf(s)
			expect := func(queued, running int64, started ...int) {
				t.Helper()
				var views map[string][2]int64
				for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
					r.send(started...)
					views = queuedAndRunning(t, c)
					isTrue := len(views) == 11
					for _, got := range views {
						isTrue = isTrue && got == [2]int64{queued, running}
					}
					if isTrue {
						return
					}
				}
				t.Fatalf("node %s: want %d queued and %d running, got %v", s.cfg.Name, queued, running, views)
			}
			expect(23, 2, 0, 1)
			if v := jobstest.Must(c.Job(t.Context(), r.owned[0].ID, 0)); !v.Leased || time.Since(v.Task.Since) < 40*time.Second {
				t.Errorf("a running job: leased %v since %v", v.Leased, v.Task.Since)
			}
			if e := jobstest.Must(c.Explain(t.Context(), r.owned[5].ID)); e.State != "queued" || !strings.Contains(e.Text, "free slot") {
				t.Errorf("a job that is leased ahead: %+v", e)
			}
			if _, totals, _ := c.Find(t.Context(), client.Search{JobFilter: api.JobFilter{Search: "line"}}); totals != (jobs.Totals{Queued: 8, Leased: 2}) {
				t.Errorf("totals of a search: %+v", totals)
			}
			if s == d.b {
				r.beat.Ended = true
				expect(10, 0)
			}
		}
	})
}

func TestHeartbeat_totalIgnoresLagAndOlderJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, nil)
		r := startRun(d.a, "nap~1", 4)
		run := func() api.Run { return jobstest.Must(r.client.Runs(t.Context(), api.JobFilter{}, 0)).Runs[0] }
		for i := range 3 {
			if err := r.report(i, client.OwnReport{}); err != nil {
				t.Fatal(err)
			}
		}
		r.send(3) // it has not counted the three yet
		if got := run(); got.Totals.Queued != 21 || got.Totals.Completed != 3 || got.LeftSeconds <= 0 || got.Active.Total != 25 {
			t.Errorf("after three jobs: %+v", got)
		}
		r.beat.Ended = true
		r.send()
		r.beat.Invocation, r.beat.Ended = "second", false // the three inputs have changed
		r.send(3)
		if got := run(); got.Totals.Queued != 24 || got.Active.Done != 0 {
			t.Errorf("with older jobs: %+v", got)
		}
		r.beat.Growing = true
		r.send(3)
		if got := run(); !got.Totals.Growing || got.LeftSeconds != 0 {
			t.Errorf("while growing: %+v", got)
		}
	})
}

func TestHeartbeat_cancelAtEitherNodeStopsCoveredRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, nil)
		for i, test := range []struct {
			filter    api.JobFilter
			dryRun    bool
			submitted int
			stops     bool
		}{
			{filter: api.JobFilter{Run: "nap"}, submitted: 2, stops: true},
			{filter: api.JobFilter{Run: "nap"}, stops: true},
			{filter: api.JobFilter{Kind: "nap", Label: "night"}, submitted: 2, stops: true},
			{filter: api.JobFilter{Run: "nap"}, dryRun: true},
			{filter: api.JobFilter{Run: "na"}},
			{filter: api.JobFilter{Label: "day"}},
			{filter: api.JobFilter{Run: "nap", Search: "line"}, submitted: 2},
			{filter: api.JobFilter{Run: "nap", State: "leased"}, submitted: 2},
		} {
			for _, s := range []*testNode{d.a, d.b} {
				r := startRun(d.a, fmt.Sprint("nap~", i, s.cfg.Name), test.submitted)
				jobstest.Must(clientOf(s).Act(t.Context(), api.ActionRequest{Do: api.DoCancel, Filter: &test.filter, DryRun: test.dryRun}, func(api.Action) {}))
				if got := r.send().Cancelled; got != test.stops {
					t.Errorf("%+v at node %s: cancelled is %v", test, s.cfg.Name, got)
				}
				r.submit(1) // was in flight
				r.beat.Ended = true
				r.send()
				if got := d.view(d.a, r.owned[test.submitted].ID).Rank; (got == jobs.Cancelled) != test.stops {
					t.Errorf("%+v at node %s: the last job is %v", test, s.cfg.Name, got)
				}
				r.beat.Invocation, r.beat.Ended = "second", false
				if r.send().Cancelled {
					t.Errorf("%+v at node %s: a later invocation is cancelled", test, s.cfg.Name)
				}
			}
		}
	})
}

func TestHeartbeat_clientNeitherSeesNorStopsRunsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newNodePair(t, false, nil).a.browser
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
		r := startRun(newNodePair(t, false, nil).a, "nap~1", 2)
		jobstest.Must(r.client.Cancel(t.Context(), r.owned[1].ID, false, jobs.AckDefault))
		for _, kind := range []string{"other", "nap", ""} {
			jobstest.Must(r.client.Pause(t.Context(), kind, ""))
			if got, want := r.send(), (api.RunControl{Paused: kind != "other", CancelledJobs: 1}); got != want {
				t.Errorf("with a pause of %q: got %+v, want %+v", kind, got, want)
			}
			jobstest.Must(r.client.Resume(t.Context(), kind))
		}
	})
}

func TestReport_timingIsRecordedForEveryKindOfReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		r := startRun(newNodePair(t, false, nil).a, "nap~1", 4)
		start, took := time.Now(), 50*time.Microsecond
		time.Sleep(took)
		for _, o := range r.owned[:3] {
			o.Lease.SetTiming(start, took)
		}
		r.owned[3].Lease.SetTiming(start, time.Hour) // longer than the lease has lasted
		ctx := t.Context()
		if err := errors.Join(r.report(3, client.OwnReport{Err: io.EOF}), r.report(0, client.OwnReport{}),
			r.owned[1].Lease.Complete(ctx, client.Bytes(nil), nil), r.owned[2].Lease.Fail(ctx, io.EOF)); err != nil {
			t.Fatal(err)
		}
		for i, o := range r.owned {
			v := jobstest.Must(r.client.Job(ctx, o.ID, 0))
			if try := v.Task.Tries[0]; i < 3 && (try.Secs != took.Seconds() || !try.At.After(v.CreatedAt)) || try.Secs > time.Since(begin).Seconds() {
				t.Errorf("job %d, created at %v: %+v", i, v.CreatedAt, try)
			}
		}
		if got := jobstest.Must(r.client.Status(ctx)).Kinds[0].RunSeconds; math.Abs(got-took.Seconds()) > 1e-9 {
			t.Errorf("mean duration: %v", got)
		}
	})
}

func TestReport_deliveredOutputIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, func(a, _ *Config) { a.IsPrivate = true })
		output := jobs.Content{Sum: sha512.Sum512([]byte("large")), Size: 1 << 40}
		if err := startRun(d.b, "nap~b", 1).report(0, client.OwnReport{Delivered: &jobs.Content{Sum: output.Sum, Size: 5}}); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("within the limit of a shared node: %v", err)
		}
		r := startRun(d.a, "nap~a", 1)
		if err := r.report(0, client.OwnReport{Delivered: &jobs.Content{Sum: output.Sum, Size: -1}}); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("with a negative size: %v", err)
		}
		if err := r.report(0, client.OwnReport{Delivered: &output}); err != nil {
			t.Fatal(err)
		}
		id := r.owned[0].ID
		if v := jobstest.Must(r.client.Job(t.Context(), id, 0)); v.Rank != jobs.Completed || v.Task.Output != output || !v.Expired || !v.Task.Delivered {
			t.Errorf("job: %+v, task: %+v", v, v.Task)
		}
		if err := r.client.Output(t.Context(), id, io.Discard); err == nil || !strings.Contains(err.Error(), `--out file "a.out"`) {
			t.Errorf("output: %v", err)
		}
		if used := jobstest.Must(r.client.Status(t.Context())).Content.Bytes; used != 0 {
			t.Errorf("the node stores %d bytes", used)
		}
	})
}

func TestLocalJob_keepsItsCommandAndIsNotRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, func(a, _ *Config) { a.IsPrivate = true })
		r, ctx := startRun(d.a, "nap~1", 2), t.Context()
		id := r.owned[0].ID
		if err := r.report(0, client.OwnReport{Err: io.EOF}); err != nil {
			t.Fatal(err)
		}
		r.send(1)
		if err := d.a.tasks.Step(ctx); err != nil {
			t.Fatal(err)
		}
		d.b.stop() // or it would restore the heartbeat
		d.a.stop()
		d.a.start()
		v, details, err := r.client.Details(ctx, id)
		if err != nil || !v.Task.IsLocalOnly() || !slices.Equal(details.Command, []string{"./bin/nap"}) || details.Stdin != api.StdinLine {
			t.Errorf("details after a restart: %+v, %v", details, err)
		}
		if d.view(d.a, r.owned[1].ID).Leased {
			t.Error("a job of the run that died with its private node is shown as running")
		}
		a := jobstest.Must(r.client.Act(ctx, api.ActionRequest{Do: api.DoRetry, Filter: &api.JobFilter{}}, func(api.Action) {}))
		if a.Changed != 0 || a.Skipped != 1 || !strings.Contains(a.Why, "command again") {
			t.Errorf("retry: %+v", a)
		}
		if !jobstest.Must(r.client.Runs(ctx, api.JobFilter{}, 0)).Runs[0].LocalOnly || !jobstest.Must(r.client.Failures(ctx, api.JobFilter{}, 0)).Failures[0].LocalOnly {
			t.Error("the run or the failure is not marked as local")
		}
	})
}
