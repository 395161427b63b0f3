package private

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/index"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	testScope = "scope"
	testRun   = "cat~0123abcd"
)

// indexed is a private node, and the journals of its state directory.
type indexed struct {
	t    *testing.T
	dir  string
	node *process
	*client.Client
}

func newIndexed(t *testing.T) *indexed {
	t.Parallel()
	x := &indexed{t: t, dir: t.TempDir()}
	x.restart()
	return x
}

func (x *indexed) restart() {
	if x.node != nil {
		x.Close()
		x.node.Close()
	}
	x.node = newProcess(x.t, x.dir, "a")
	x.Client = x.node.Client()
	x.t.Cleanup(x.Close)
}

// invocation writes a segment as a local run does.
type invocation struct {
	t testing.TB
	*journal.Writer
	revision uint32
}

func begin(t testing.TB, dir string, change ...func(*journal.Invocation)) *invocation {
	inv := journal.Invocation{Run: testScope, Tag: testRun, Kind: "cat", Dir: "/home/u", Command: []jobs.Arg{"./cat"}, HasStdin: true, Worker: "run-a"}
	for _, f := range change {
		f(&inv)
	}
	w, err := journal.Create(dir, testScope, inv)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return &invocation{t: t, Writer: w, revision: 1}
}

func (v *invocation) write(name string, r journal.Record) {
	r.ID, r.Name, r.Revision, r.IsFile = journal.JobID(name), name, v.revision, true
	jobstest.Check(v.t, v.Append(r))
}

func (v *invocation) claim(name string) {
	v.write(name, journal.Record{State: journal.Claimed, Args: []string{"--arg-" + name}})
}

func (v *invocation) start(name string) jobs.Try {
	try := jobs.Try{At: time.Now(), Usage: jobs.Usage{Host: "h", Slot: 1}}
	v.write(name, journal.Record{State: journal.Started, Attempt: try})
	return try
}

func (v *invocation) end(name string, state journal.State, try jobs.Try, stdout, stderr string) {
	r := journal.Record{State: state, Attempt: try}
	r.Attempt.Secs, r.Attempt.CPUSeconds = 0.5, 0.25
	if state != journal.Done {
		r.Attempt.Error = "exit 1"
	}
	var err error
	r.Output, err = v.Store(strings.NewReader(stdout))
	jobstest.Check(v.t, err)
	r.Log, err = v.StoreBytes([]byte(stderr))
	jobstest.Check(v.t, err)
	v.write(name, r)
}

func (v *invocation) run(name string, state journal.State, stdout, stderr string) {
	v.claim(name)
	v.end(name, state, v.start(name), stdout, stderr)
}

func (v *invocation) retire(how journal.Disposal) {
	v.Close()
	jobstest.Check(v.t, journal.Retire([]*journal.Segment{v.Segment}, how))
}

// wantStates compares the list of all jobs with "NAME:STATE ...".
func (x *indexed) wantStates(want string) {
	x.t.Helper()
	list, _, err := x.Find(x.t.Context(), client.Search{JobFilter: api.JobFilter{Run: testRun}})
	jobstest.Check(x.t, err)
	var got []string
	for _, v := range list.Jobs {
		got = append(got, fmt.Sprintf("%s:%s", v.Task.Name, v.State()))
	}
	slices.Sort(got)
	if strings.Join(got, " ") != want {
		x.t.Fatalf("the jobs are %q, want %q", got, want)
	}
}

func (x *indexed) job(name string) (jobs.View, api.JobDetails) {
	x.t.Helper()
	v, details, err := x.Details(x.t.Context(), journal.JobID(name))
	jobstest.Check(x.t, err)
	return v, details
}

func (x *indexed) output(name string) (string, error) {
	var b bytes.Buffer
	err := x.Output(x.t.Context(), journal.JobID(name), &b)
	return b.String(), err
}

func (x *indexed) cancel(name string, purge bool) {
	x.t.Helper()
	_, err := x.Cancel(x.t.Context(), journal.JobID(name), purge, jobs.AckDefault)
	jobstest.Check(x.t, err)
}

func (x *indexed) control() journal.Control {
	c, _ := journal.WatchControl(x.dir, testScope).Read()
	return c
}

// wantErased stops the node, and checks that no file of the state directory has any of the texts.
func (x *indexed) wantErased(texts ...string) {
	x.t.Helper()
	x.restart() // closing a file of an open database would drop its locks
	jobstest.Check(x.t, filepath.WalkDir(x.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		for _, text := range texts {
			if bytes.Contains(data, []byte(text)) {
				x.t.Errorf("%s has %q", path, text)
			}
		}
		return err
	}))
}

func TestIndex_showsJobsOfLiveRun(t *testing.T) {
	x := newIndexed(t)
	if Exists(x.dir) {
		t.Error("an empty directory has a private node")
	}
	run := begin(t, x.dir)
	if !Exists(x.dir) {
		t.Error("a directory with a journal has no private node")
	}
	run.run("done", journal.Done, "out", "err")
	run.run("failed", journal.Retrying, "", "first")
	run.end("failed", journal.Failed, run.start("failed"), "", "second")
	run.claim("running")
	run.start("running")
	run.claim("waiting")
	run.write("adopted", journal.Record{State: journal.Done, Origin: journal.Adopted})
	jobstest.Check(t, run.AppendEvent(journal.Event{Type: journal.EventProgress, Progress: journal.Progress{Total: 10, Done: 1, Failed: 1, Slots: []journal.Slots{{Host: "h", Count: 2}}}}))
	begin(t, x.dir, func(inv *journal.Invocation) { inv.Node = "http://shared" }).claim("remote")

	for range 2 {
		x.wantStates("done:completed failed:failed running:leased waiting:queued")
		runs, err := x.Runs(t.Context(), api.JobFilter{}, 10)
		jobstest.Check(t, err)
		if len(runs.Runs) != 1 || runs.Runs[0].Active == nil || runs.Runs[0].Active.Slots != 2 || runs.Runs[0].Totals.Queued != 7 || runs.Runs[0].Totals.Leased != 1 {
			t.Errorf("the runs are %+v", runs.Runs)
		}
		v, details := x.job("done")
		if got, err := x.output("done"); got != "out" || v.Result != sha512.Sum512([]byte("out")) || !v.Task.IsLocalOnly() {
			t.Errorf("the output is %q (%v) of %+v", got, err, v)
		}
		if got := fmt.Sprint(details.Command, details.Dir, details.Stdin, details.StderrTail); got != "[./cat --arg-done]/home/ufileerr" {
			t.Errorf("the details are %s", got)
		}
		v, details = x.job("failed")
		if tries := v.Task.Tries; len(tries) != 2 || tries[1].CPUSeconds != 0.25 || v.Err != "exit 1" || details.StderrTail != "second" {
			t.Errorf("the failed job has %+v and the stderr %q", tries, details.StderrTail)
		}
		timeline, err := x.Timeline(t.Context(), api.TimelineQuery{Run: testRun})
		if want := (api.AttemptCounts{Completed: 1, Running: 1, Failed: 2}); timeline.Attempts != want {
			t.Errorf("the timeline has %+v (%v)", timeline.Attempts, err)
		}
		x.restart()
	}
}

func TestIndex_followsRunAcrossKillAndResume(t *testing.T) {
	x := newIndexed(t)
	first := begin(t, x.dir)
	first.run("a", journal.Failed, "", "why")
	first.claim("b")
	first.start("b")
	first.claim("c")
	x.wantStates("a:failed b:leased c:queued")
	x.restart()
	first.Close()
	x.wantStates("a:failed b:queued c:queued")

	second := begin(t, x.dir)
	second.revision = 2
	second.claim("a")
	x.wantStates("a:queued b:queued c:queued")
	if _, details := x.job("a"); details.StderrTail != "why" {
		t.Errorf("the stderr of the earlier attempt is %q", details.StderrTail)
	}
	large := strings.Repeat("x", journal.MaxSmallOutput+1)
	second.end("a", journal.Done, second.start("a"), "small", "")
	second.run("b", journal.Done, large, "")
	if got, err := x.output("b"); got != large {
		t.Errorf("got %d bytes of the large output: %v", len(got), err)
	}

	first.retire(journal.KeepSmallOutputs)
	second.retire(journal.KeepSmallOutputs)
	x.wantStates("a:completed b:completed c:cancelled")
	wantExpired := func(name string, want bool) {
		t.Helper()
		v, _ := x.job(name)
		if _, err := x.output(name); v.Task.Expired != want || (err != nil) != want {
			t.Errorf("job %s: expired is %t, and reading gives %v", name, v.Task.Expired, err)
		}
	}
	wantExpired("a", false)
	wantExpired("b", true)
	second.InHistory().RemoveOutputs()
	wantExpired("a", true)
}

func TestIndex_longPollFollowsLiveRun(t *testing.T) {
	x := newIndexed(t)
	run := begin(t, x.dir)
	await := func(name string, change func(jobs.Try)) (v jobs.View, err error) {
		run.claim(name)
		try := run.start(name)
		x.job(name)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second) // less than the wait
		defer cancel()
		var poll sync.WaitGroup
		poll.Go(func() { v, err = x.Job(ctx, journal.JobID(name), time.Minute) })
		time.Sleep(50 * time.Millisecond) // if the request comes later, the test only proves less
		change(try)
		poll.Wait()
		return v, err
	}
	if v, err := await("a", func(try jobs.Try) { run.end("a", journal.Done, try, "", "") }); v.Rank != jobs.Completed {
		t.Errorf("the job is %s: %v", v.State(), err)
	}
	if _, err := await("b", func(jobs.Try) { run.retire(journal.KeepNothing) }); jobs.CodeOf(err) != jobs.CodeNotFound {
		t.Errorf("the wait for the job of a removed run ended with %v", err)
	}
}

func TestIndex_cancelReachesRun(t *testing.T) {
	x := newIndexed(t)
	run := begin(t, x.dir)
	run.claim("a")
	run.claim("b")
	x.cancel("a", false)
	if got := x.control(); !slices.Equal(got.CancelledJobs, []jobs.ID{journal.JobID("a")}) || got.CancelledSegments != nil {
		t.Errorf("after the cancel of a job, the control file has %+v", got)
	}
	run.start("a") // before the run has noticed
	x.wantStates("a:cancelled b:queued")
	action, err := x.Act(t.Context(), api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{Run: "cat"}}, func(api.Action) {})
	jobstest.Check(t, err)
	if got := x.control(); action.Runs != 1 || len(got.CancelledJobs) != 2 || !slices.Equal(got.CancelledSegments, []string{run.Name}) {
		t.Errorf("after the cancel of %d runs, the control file has %+v", action.Runs, got)
	}
}

func TestIndex_pauseReachesRuns(t *testing.T) {
	x := newIndexed(t)
	want := func(cat, other bool) {
		t.Helper()
		if p, _ := journal.WatchPause(x.dir).Read(); p.Holds("cat") != cat || p.Holds("other") != other {
			t.Fatalf("the pause is %+v", p)
		}
	}
	_, err := x.Pause(t.Context(), "cat", "")
	jobstest.Check(t, err)
	want(true, false)
	_, err = x.Pause(t.Context(), "", "")
	jobstest.Check(t, err)
	want(true, true)
	x.restart()
	jobstest.Check(t, journal.WritePause(x.dir, journal.Pause{})) // as if a release had paused the queue
	jobstest.Check(t, x.node.CatchUp(t.Context()))
	want(true, true)
	_, err = x.Resume(t.Context(), "")
	jobstest.Check(t, err)
	want(true, false)
	_, err = x.Resume(t.Context(), "cat")
	jobstest.Check(t, err)
	want(false, false)
}

func TestIndex_purgeErasesJournal(t *testing.T) {
	x := newIndexed(t)
	run := begin(t, x.dir)
	run.run("secret-1", journal.Done, "secret output", "secret log")
	run.run("kept", journal.Done, "kept output", "")
	run.claim("secret-2")
	try := run.start("secret-2")
	x.cancel("secret-1", true)
	x.cancel("secret-2", true)
	run.end("secret-2", journal.Done, try, "secret late output", "")
	x.wantStates("kept:completed")
	x.wantErased("secret")

	jobstest.Check(t, os.RemoveAll(filepath.Join(x.dir, dataName)))
	x.wantStates("kept:completed")
	if got, err := x.output("kept"); got != "kept output" {
		t.Errorf("the other job's output is %q: %v", got, err)
	}
	x.cancel("kept", true)
	run.Close()
	x.wantStates("")
	x.wantErased("arg-kept", "./cat")
}

func TestIndex_dropOutputErasesJournal(t *testing.T) {
	x := newIndexed(t)
	begin(t, x.dir).run("a", journal.Done, "secret", "")
	jobstest.Check(t, x.DropOutput(t.Context(), journal.JobID("a")))
	if v, _ := x.job("a"); !v.Task.Expired {
		t.Error("the output has not expired")
	}
	x.wantErased("secret")
}

func TestIndex_importsLargeRunInBatches(t *testing.T) {
	tier.Long(t)
	x := newIndexed(t)
	const count = 16_100 // one job has records in two batches
	run := begin(t, x.dir)
	run.claim("first")
	for i := range count {
		run.run(fmt.Sprint(i), journal.Done, "", "")
	}
	run.end("first", journal.Failed, run.start("first"), "", "")
	_, totals, err := x.Find(t.Context(), client.Search{Limit: 1})
	if want := (jobs.Totals{Completed: count, Failed: 1}); totals != want {
		t.Errorf("the totals are %+v (%v), want %+v", totals, err, want)
	}
}

func TestTimeline_hasAttemptsBeforeResume(t *testing.T) {
	dir := t.TempDir()
	begin(t, dir).run("a", journal.Failed, "", "")
	begin(t, dir, func(inv *journal.Invocation) { inv.Tag = "other~0" }).run("b", journal.Done, "", "")
	second := begin(t, dir)
	try := second.start("a")
	second.end("a", journal.Done, try, "", "")
	second.end("a", journal.Done, try, "", "") // after the output file was placed
	got, err := index.Timeline(dir, api.TimelineQuery{Run: testRun})
	if want := (api.AttemptCounts{Completed: 1, Failed: 1}); got.Attempts != want || !got.Failures[0].Retried {
		t.Errorf("the timeline has %+v and %+v (%v)", got.Attempts, got.Failures, err)
	}
}

func TestIndex_jobsLeaveWithTheirSegment(t *testing.T) {
	x := newIndexed(t)
	old, other := begin(t, x.dir), begin(t, x.dir)
	old.run("secret", journal.Done, "", "")
	old.retire(journal.KeepSmallOutputs)
	other.run("kept", journal.Done, "", "")
	x.wantStates("kept:completed secret:completed")
	x.restart()
	jobstest.Check(t, old.InHistory().Remove())
	jobstest.Check(t, x.node.CatchUp(t.Context()))
	x.wantErased("secret")
	x.wantStates("kept:completed")
	if status, err := x.Status(t.Context()); err != nil || len(status.Kinds) != 1 || status.Kinds[0].Completed != 1 {
		t.Errorf("the status has %+v: %v", status.Kinds, err)
	}
}

func TestIndex_continuesJobsOfRelease(t *testing.T) {
	x := newIndexed(t)
	imported := begin(t, x.dir, func(inv *journal.Invocation) { inv.IsImported = true })
	for _, name := range []string{"a", "b"} {
		_, err := x.Submit(t.Context(), client.Task{Kind: "cat", Name: name, Key: name, Run: testRun, Needs: client.Needs{Arch: jobs.NoArch}})
		jobstest.Check(t, err)
		imported.write(name, journal.Record{State: journal.Started})
	}
	imported.Close()
	x.wantStates("a:queued b:queued")
	resumed := begin(t, x.dir)
	resumed.run("a", journal.Done, "out", "")
	imported.retire(journal.KeepSmallOutputs)
	x.wantStates("a:completed b:cancelled")
	jobstest.Check(t, imported.InHistory().Remove())
	x.wantStates("a:completed")
}

func TestIndex_relaysLiveLogToTheLastByte(t *testing.T) {
	t.Run("log and record together", func(t *testing.T) { testLiveLog(t, false) })
	t.Run("log before record", func(t *testing.T) { testLiveLog(t, true) })
}

// isLogFirst makes the node read the end of a log before the attempt's record is written.
func testLiveLog(t *testing.T, isLogFirst bool) {
	x := newIndexed(t)
	run := begin(t, x.dir)
	id := journal.JobID("a")
	run.claim("a")
	var part api.JobLogs
	var stdout string
	follow := func() {
		t.Helper()
		var err error
		part, err = x.Logs(t.Context(), id, part.Cursor)
		jobstest.Check(t, err)
		stdout += string(part.Stdout.Data)
	}
	follow()
	x.wantStates("a:queued")
	if got := x.control().Watched; !slices.Equal(got, []jobs.ID{id}) {
		t.Fatalf("the watched jobs are %v", got)
	}
	for i, state := range []journal.State{journal.Retrying, journal.Done} {
		try := run.start("a")
		log := journal.LiveLog{Sequence: int64(i + 1), Stdout: journal.LiveStream{Data: []byte("early ")}}
		jobstest.Check(t, run.WriteLiveLog(id, log))
		follow()
		log.Stdout.Data, log.HasEnded = []byte("early last\n"), true
		jobstest.Check(t, run.WriteLiveLog(id, log))
		if isLogFirst {
			follow()
		}
		run.write("a", journal.Record{State: state, Attempt: try, Output: journal.Blob{Size: 11}}) // with --out
		if state == journal.Done {
			run.retire(journal.KeepSmallOutputs)
		}
		follow()
	}
	for !part.Ended {
		follow()
	}
	if stdout != "early last\nearly last\n" {
		t.Errorf("got %q", stdout)
	}
	follow() // waits for an import that is under way
	if _, err := run.InHistory().ReadLiveLog(id); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the live log was kept: %v", err)
	}
}

func TestNode_refusesNewerFormat(t *testing.T) {
	x := newIndexed(t)
	writeFile(t, filepath.Join(x.dir, "format"), fmt.Sprint(journal.Format+1))
	if err := x.node.Start(t.Context()); !errors.As(err, new(*journal.FormatError)) || !Exists(x.dir) {
		t.Errorf("Start() = %v", err)
	}
}

// BenchmarkIndex measures the first request after a run of 100,000 jobs, and after its removal.
func BenchmarkIndex(b *testing.B) {
	var imports, removals time.Duration
	for b.Loop() {
		dir := b.TempDir()
		run := begin(b, dir)
		for i := range 100_000 {
			run.run(fmt.Sprintf("input-%d", i), journal.Done, fmt.Sprintln(i), "")
		}
		run.retire(journal.KeepSmallOutputs)
		request := func() time.Duration {
			n := New(Config{Dir: dir, MaxOutput: 1, Log: slog.New(slog.DiscardHandler), Notice: func(string) {}})
			defer n.Close()
			began := time.Now()
			jobstest.Check(run.t, n.Start(b.Context()))
			jobstest.Check(run.t, n.CatchUp(b.Context()))
			return time.Since(began)
		}
		imports += request()
		jobstest.Check(run.t, run.InHistory().Remove())
		removals += request()
	}
	b.ReportMetric(imports.Seconds()/float64(b.N), "s/import")
	b.ReportMetric(removals.Seconds()/float64(b.N), "s/removal")
}

func TestIndex_cancelsOnlyTheFailuresWhoseInputsWereCorrected(t *testing.T) {
	x := newIndexed(t)
	first := begin(t, x.dir)
	first.run("a", journal.Done, "", "")
	first.run("b", journal.Failed, "", "")
	first.run("c", journal.Failed, "", "")
	first.Close()

	// A changed file is a new job with the same name.
	second := begin(t, x.dir)
	for _, state := range []journal.State{journal.Claimed, journal.Done} {
		jobstest.Check(t, second.Append(journal.Record{ID: journal.JobID("b, changed"), Name: "b", State: state, Revision: 2}))
	}
	jobstest.Check(t, second.AppendEvent(journal.Event{Type: journal.EventFinished}))
	second.Close()
	x.wantStates("a:completed b:cancelled b:completed c:failed")

	third := begin(t, x.dir, func(inv *journal.Invocation) { inv.Time = time.Now() })
	jobstest.Check(t, third.AppendEvent(journal.Event{Type: journal.EventFinished, ResumedAll: true}))
	third.Close()
	x.wantStates("a:completed b:cancelled b:completed c:cancelled")

	runs := jobstest.Must(x.Runs(t.Context(), api.JobFilter{}, 0)).Runs
	if want := (api.Totals{Completed: 2}); len(runs) != 1 || runs[0].Totals != want {
		t.Errorf("runs = %+v, want one with %+v", runs, want)
	}
}
