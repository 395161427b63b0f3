package worker

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/client"
)

func TestWork_ownCommandGetsTheEnvironmentWithoutTheWorkersSettings(t *testing.T) {
	t.Setenv("DRY_RUN", "yes")
	t.Setenv("WORKMANAGER_TOKEN", "secret")
	c := startNode(t)
	const script = `echo "$DRY_RUN,$WORKMANAGER_TOKEN,$WORKMANAGER_JOB_ATTEMPT,$WORKMANAGER_JOB_ID"`
	startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		return Work(ctx, cfg, c, []Kind{{"own", script}, {Name: "sh"}}, Options{})
	})

	for want, task := range map[string]client.Task{"yes,,1,": {Kind: "own"}, ",,1,": shell(script)} {
		if got := handle(t, c, task); got.output != want+got.ID.String()+"\n" {
			t.Errorf("%s: got %q, want %q and the job's ID", task.Kind, got.output, want)
		}
	}
}

// gatedProgram returns a command that appends a line to the file "PATH.runs", and waits for the gate.
func gatedProgram(g gate) string {
	return "echo $$ >>'" + string(g) + ".runs'; until test -e '" + string(g) + "'; do sleep 0.01; done; "
}

func TestWork_stoppingWorkerReleasesOnlyAProgramThatASignalHasEnded(t *testing.T) {
	c := startNode(t)
	for ending, want := range map[string]jobs.State{"kill $$": jobs.StateQueued, "exit 255": jobs.StateQueued, "exit 7": jobs.StateFailed} {
		g := newGate(t)
		kind := strings.Trim(strings.ReplaceAll(ending, " ", ""), "$")
		id := submit(t, c, client.Task{Kind: kind, Retries: -1})

		leasing, stopLeasing := context.WithCancel(t.Context())
		w := startWorker(t, func(_ context.Context, cfg hashworker.Config) error {
			return Work(leasing, cfg, c, []Kind{{kind, gatedProgram(g) + ending}}, Options{ShutdownTimeout: time.Minute})
		})
		awaitFile(t, string(g)+".runs")
		stopLeasing()
		jobstest.Check(t, os.WriteFile(string(g), nil, 0o600))
		w.stop()

		if v := jobstest.Must(c.Job(t.Context(), id, 0)); v.State() != want {
			t.Errorf("%s: the job is %s, want %s", ending, v.State(), want)
		}
	}
}

func awaitFile(t *testing.T, path string) {
	t.Helper()
	jobstest.Eventually(t, path, func() bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// Guarantee: restarts.
func TestWork_finishedJobOutlastsAnOutageBeyondTheCutoffTimeout(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	reachable, _ := countRequests(t, c, false)
	var isDown atomic.Bool
	var refusedLeases atomic.Int64
	transport := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		isLease := strings.HasPrefix(r.URL.Path, "/v1/work/")
		if isLease { // a long poll would not notice the outage
			r = r.Clone(r.Context())
			query := r.URL.Query()
			query.Set("wait", "100ms")
			r.URL.RawQuery = query.Encode()
		}
		if !isDown.Load() {
			return reachable.HTTP.Transport.RoundTrip(r)
		}
		if isLease {
			refusedLeases.Add(1)
		}
		return nil, syscall.ECONNREFUSED
	})
	cl := &client.Client{URLs: c.URLs, Token: c.Token, Rounds: 1, HTTP: &http.Client{Transport: transport}}

	g := newGate(t)
	id := submit(t, c, client.Task{Kind: "pay"})
	startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		cfg.CutoffTimeout = time.Millisecond
		return Work(ctx, cfg, cl, []Kind{{"pay", gatedProgram(g) + "echo paid"}}, Options{OutlastsOutages: true})
	})
	awaitFile(t, string(g)+".runs")

	isDown.Store(true)
	jobstest.Check(t, os.WriteFile(string(g), nil, 0o600))
	jobstest.Eventually(t, "the worker keeps asking", func() bool { return refusedLeases.Load() >= 4 }) // which takes seconds
	isDown.Store(false)

	if got := awaitHandled(t, c, id); got.output != "paid\n" || got.Task.Attempt != 1 {
		t.Errorf("got %q in attempt %d", got.output, got.Task.Attempt)
	}
}

func TestHandlers_fleetLogsNoNameOrError(t *testing.T) {
	f := startFleet(t)
	f.add("1", "")
	task := fakeJob("raw", `{"type":"fail","seq":SEQ,"error":"no such customer"}`+"\n")
	task.Name = "zebulon"
	failed := handle(t, f.client, task)
	if failed.Err != "no such customer" {
		t.Fatalf("the job's error is %q", failed.Err)
	}

	jobstest.Eventually(t, "the log has the job's ID", func() bool { return strings.Contains(f.worker.log.String(), failed.ID.String()) })
	log := f.worker.log.String()
	if strings.Contains(log, task.Name) || strings.Contains(log, failed.Err) {
		t.Errorf("the log has the job's name or error:\n%s", log)
	}
	if !strings.Contains(log, "line=starting") {
		t.Errorf("the log lacks the handler's output:\n%s", log)
	}
}

func TestErasable_isLoggedOnlyByAUsersWorker(t *testing.T) {
	if got := new(programWorker).erasable("name", "x"); !got.Equal(slog.String("name", "x")) {
		t.Errorf("a user's worker logs %v", got)
	}
	if got := (&programWorker{isRegistered: true}).erasable("name", "x"); !got.Equal(slog.Attr{}) {
		t.Errorf("a worker of registered programs logs %v", got)
	}

	attempt := errors.New("no such customer")
	err := &ReportError{Refusal: client.ErrUnreachable, Attempt: attempt}
	if strings.Contains(err.Error(), attempt.Error()) || !errors.Is(err, attempt) {
		t.Errorf("a refused report has the error %q", err)
	}
}

func TestIsFailure_excludesWhatUsesNoRetry(t *testing.T) {
	for outcome, want := range map[error]bool{
		nil:                        false,
		client.Snooze(time.Minute): false,
		errWorkerFault:             false,
		errors.New("CUDA error"):   true,
	} {
		if got := isFailure(outcome); got != want {
			t.Errorf("%v: got %t, want %t", outcome, got, want)
		}
	}
}
