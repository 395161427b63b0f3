package runner_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/shared"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// refuser is a transport that records the calls of a run, and refuses the first requests of one call.
type refuser struct {
	call   string
	status int
	code   jobs.Code

	mu       sync.Mutex // guards the rest
	requests map[string]int
}

var pathParameter = regexp.MustCompile(`^(/v1/(?:jobs|leases|run|contents|content|files))/[^/]{12,}`)

func (f *refuser) RoundTrip(r *http.Request) (*http.Response, error) {
	call := r.Method + " " + pathParameter.ReplaceAllString(r.URL.Path, "$1/ID")
	f.mu.Lock()
	f.requests[call]++
	isRefused := call == f.call && f.requests[call] <= 2
	f.mu.Unlock()
	if !isRefused {
		return http.DefaultTransport.RoundTrip(r)
	}
	if r.Body != nil {
		_ = r.Body.Close()
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", api.MediaProblem)
	w.WriteHeader(f.status)
	fmt.Fprintf(w, `{"code": %q, "detail": "not now"}`, f.code)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

// startSharedNode returns the URL of a node. Its worker completes the jobs of the kind "remote".
func startSharedNode(t *testing.T) string {
	n := nodetest.Start(t, node.Parts{})
	worker := &client.Client{URLs: []string{n.Addr()}}
	var running sync.WaitGroup
	running.Go(func() {
		options := client.ServeOptions{Concurrency: 8, Log: slog.New(slog.DiscardHandler)}
		_ = worker.Serve(t.Context(), "remote", options, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
			if job.Name == "bad" {
				return nil, client.Final(&client.Failed{Reason: "exit 1", Stderr: []byte("bad input\n")})
			}
			return strings.NewReader(sampleOutput(job.Name)), nil
		})
	})
	t.Cleanup(running.Wait)
	return "http://" + n.Addr()
}

// sampleOutput returns what sampleScript prints. The large output is too large for a batch.
func sampleOutput(input string) string {
	if input == "large" {
		return strings.Repeat("y\n", 50_000)
	}
	return input + "\n"
}

const sampleScript = `echo "$1" >>"$0"; case $1 in bad) echo bad input >&2; exit 1;; large) echo note >&2; yes | head -c 100000;; *) echo "$1";; esac`

// The calls come from a recording of each kind of run, so the test covers new calls too.
func TestRun_waitsThroughRefusalsOfEveryCall(t *testing.T) {
	tier.Slow(t)
	url := startSharedNode(t)
	t.Chdir(t.TempDir())
	t.Setenv("SECRET", "x")
	writeFile(t, "attached", "x")
	executor := new(exec.Executor)
	defer executor.Close()

	run := func(t *testing.T, cfg Config, transport *refuser) {
		var r observer
		log := t.TempDir() + "/log"
		transport.requests = map[string]int{}
		cfg.Client = shared.NewNode(&client.Client{URLs: []string{url}, HTTP: &http.Client{Transport: transport}, Rounds: 1})
		cfg.Node, cfg.State, cfg.Executor, cfg.Worker = url, t.TempDir(), executor, "test"
		cfg.Command, cfg.Inputs = []string{"sh", "-c", sampleScript, log, "{}"}, lines("small", "large", "bad")
		cfg.Jobs, cfg.MaxOutput, cfg.Observer, cfg.Stdout = 3, 1<<20, &r, &r.stdout
		failed, messages := 1, []string{"bad input", "!FAILED bad: not now"}
		if len(cfg.Env) > 0 { // only a finished run purges its jobs
			cfg.Inputs, failed, messages = lines("small", "large"), 0, nil
		}
		sum, err := Run(t.Context(), cfg)
		if err != nil || sum.Failed != failed || len(sum.Warnings) > 0 {
			t.Errorf("got %+v and %v, want %d failed", sum, err, failed)
		}
		if transport.requests[transport.call] > 0 {
			messages = append(messages, "waiting for the node: ") // on a busy machine, a refusal by the node itself may come first
		}
		r.expect(t, sampleOutput("small")+sampleOutput("large"), messages...)
		if ran, _ := os.ReadFile(log); len(strings.Fields(string(ran))) > 2+failed {
			t.Errorf("a program ran twice: %q", ran)
		}
	}

	statuses := map[jobs.Code]int{jobs.CodeDiskFull: 507, jobs.CodeBusy: 503, jobs.CodeStopping: 503, jobs.CodeLimited: 429}
	codes := []jobs.Code{jobs.CodeDiskFull, jobs.CodeBusy, jobs.CodeStopping, jobs.CodeLimited}[:tier.Repeats(1, 4)]
	var tests sync.WaitGroup // t.Parallel cannot be used after t.Chdir
	defer tests.Wait()
	for name, cfg := range map[string]Config{
		"local":     {},
		"shared":    {Shared: true, With: []string{"attached"}},
		"elsewhere": {Shared: true, Elsewhere: true, Kind: "remote"},
		"secrets":   {Shared: true, Elsewhere: true, Kind: "remote", Env: []string{"SECRET"}},
	} {
		var recording refuser
		run(t, cfg, &recording)
		for _, call := range slices.Sorted(maps.Keys(recording.requests)) {
			for _, code := range codes {
				tests.Go(func() {
					t.Run(fmt.Sprint(name, " ", call, " ", code), func(t *testing.T) {
						run(t, cfg, &refuser{call: call, status: statuses[code], code: code})
					})
				})
			}
		}
	}
}

func TestRun_lastingRefusalStopsTheRun(t *testing.T) {
	f := newFixture(t)
	synctest.Test(t, func(t *testing.T) {
		f.t, f.queue.fail = t, refusing("submit", 1<<30, jobs.CodeDiskFull)
		start := time.Now()
		sum, err := f.run(Config{Inputs: lines("b")})
		if waited := time.Since(start); jobs.CodeOf(err) != jobs.CodeDiskFull || sum.Failed > 0 || waited.Round(time.Minute) != jobs.MaxOutputWait {
			t.Errorf("got %+v and %v after %v, want the refusal after %v", sum, err, waited, jobs.MaxOutputWait)
		}
	})
}
