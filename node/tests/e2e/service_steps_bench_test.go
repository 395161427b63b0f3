//go:build linux

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// savedID returns the ID in a response.
func savedID(r harness.Reply) string {
	var saved api.Saved
	_ = json.Unmarshal(r.Body, &saved) // the next request fails without an ID
	return saved.ID
}

func saveStep(n *harness.Node, job, after, value string) string {
	path := strings.TrimSuffix("/v1/jobs/"+job+"/steps?name=step&type=bytes&after="+after, "&after=")
	return savedID(n.Must(http.StatusOK, "POST", path, strings.NewReader(value)))
}

// suspendNext leases the next job of a kind, stores its wait and snoozes it.
func suspendNext(n *harness.Node, kind, wait string) (job string) {
	lease, r := n.Take(kind, "")
	job = r.Header.Get(api.HeaderJob)
	n.Must(http.StatusOK, "PUT", "/v1/jobs/"+job+"/waits/"+r.Header.Get(api.HeaderRunAttempt), strings.NewReader(wait), "Content-Type", "application/json")
	n.Must(http.StatusOK, "DELETE", lease+"?back=true&retry_after=24h", nil)
	return job
}

// inParallel makes count calls in all, with a goroutine for each function.
func inParallel(count int, calls []func()) {
	var running sync.WaitGroup
	for _, call := range calls {
		running.Go(func() {
			for range count / len(calls) {
				call()
			}
		})
	}
	running.Wait()
}

// BenchmarkSteps_save compares the CPU time of a step with that of a submit, at both nodes together:
//
//	go test -run '^$' -bench Steps_ -benchtime 1x ./node/tests/e2e
func BenchmarkSteps_save(b *testing.B) {
	const rounds, perRound, value = 5, 1600, `{"text":"a small value"}`
	p := newPair(b, "--workers", "0")
	cpuOf := func(goroutines int, newCall func() func()) float64 {
		var calls []func()
		for range goroutines {
			calls = append(calls, newCall())
		}
		before := p.a.CPUTime() + p.b.CPUTime()
		inParallel(perRound, calls)
		return p.a.CPUTime() + p.b.CPUTime() - before
	}
	newSubmit := func() func() {
		return func() { p.a.Must(http.StatusCreated, "POST", "/v1/kinds/plain/jobs", strings.NewReader(value)) }
	}
	newStep := func() func() {
		job, step := p.a.SubmitWith("agent", "", "in"), ""
		p.a.Take("agent", "lease=1h")
		return func() { step = saveStep(p.a.Node, job, step, value) }
	}

	b.ReportMetric(0, "ns/op") // omits the column
	for _, goroutines := range []int{1, 16} {
		var submits, steps float64
		for range rounds {
			submits += cpuOf(goroutines, newSubmit)
			steps += cpuOf(goroutines, newStep)
		}
		b.ReportMetric(steps/(rounds*perRound)*1e6, fmt.Sprintf("step-us-%d-clients", goroutines))
		b.ReportMetric(steps/submits, fmt.Sprintf("step/submit-%d-clients", goroutines))
	}
}

// BenchmarkSteps_replay measures the node's CPU time for reading 1,000 small steps.
func BenchmarkSteps_replay(b *testing.B) {
	const steps, reads = 1000, 50
	p := newPair(b, "--workers", "0")
	job, step := p.a.SubmitWith("agent", "", "in"), ""
	for i := range steps {
		step = saveStep(p.a.Node, job, step, fmt.Sprint(i))
	}

	before := p.a.CPUTime()
	for range reads {
		p.a.Must(http.StatusOK, "GET", "/v1/jobs/"+job+"/steps", nil)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric((p.a.CPUTime()-before)/reads*1000, "cpu-ms")
}

// BenchmarkSteps_answer measures the time from sending an answer to one node until an idle worker has the job.
func BenchmarkSteps_answer(b *testing.B) {
	const answers, idleTime = 100, 20 * time.Millisecond
	p := newPair(b, "--workers", "0")

	b.ReportMetric(0, "ns/op")
	for where, worker := range map[string]*pairNode{"same-node": p.a, "peer": p.b} {
		var lags []time.Duration
		for range answers {
			p.a.SubmitWith(where, "", "in")
			job := suspendNext(worker.Node, where, `{"answers":["approval"]}`)

			var leasing sync.WaitGroup
			var lease string
			var leasedAt time.Time
			leasing.Go(func() {
				lease, _ = worker.Take(where, "")
				leasedAt = time.Now()
			})
			time.Sleep(idleTime)

			sentAt := time.Now()
			p.a.Must(http.StatusOK, "PUT", "/v1/jobs/"+job+"/answer?name=approval", strings.NewReader("true"))
			leasing.Wait()
			lags = append(lags, leasedAt.Sub(sentAt))
			worker.Must(http.StatusOK, "PUT", lease, nil)
		}
		for _, rank := range []int{50, 99} {
			b.ReportMetric(percentile(lags, float64(rank)/100).Seconds()*1000, fmt.Sprintf("%s-p%d-ms", where, rank))
		}
	}
}

// BenchmarkSteps_runLoop measures a job that makes 200 run calls one after another, in each client. WORKMANAGER_E2E_RUNS
// sets another number. To measure another release, name its source tree in WORKMANAGER_E2E_CLIENTS, and its binary in
// WORKMANAGER_E2E_BINARY:
//
//	go test -run '^$' -bench Steps_runLoop -benchtime 1x ./node/tests/e2e
func BenchmarkSteps_runLoop(b *testing.B) {
	runs := harness.EnvInt(b, "WORKMANAGER_E2E_RUNS", 200)
	tree := cmp.Or(os.Getenv("WORKMANAGER_E2E_CLIENTS"), jobstest.Path())

	for _, extension := range []string{".py", ".mjs", ".go"} {
		b.Run(extension[1:], func(b *testing.B) {
			n := harness.StartNode(b, b.TempDir(), nil, "--workers", "0")
			var requests, reads atomic.Int64
			forward := httputil.NewSingleHostReverseProxy(jobstest.Must(url.Parse(n.URL(""))))
			forward.ErrorLog = log.New(io.Discard, "", 0) // the worker's end cancels its poll
			proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				if r.URL.Path == "/v1/watch" || strings.HasSuffix(r.URL.Path, "/output") {
					reads.Add(1)
				}
				forward.ServeHTTP(w, r)
			}))
			b.Cleanup(proxy.Close)

			worker := harness.Launch(b, "worker", append([]string{"env", "WORKMANAGER_NODE=" + proxy.URL}, runLoopCommand(b, tree, extension)...)...)
			n.AwaitOutput(n.SubmitWith("tool", "", "1"), "1") // the worker's start is not measured
			nodeBefore, workerBefore := n.CPUTime(), worker.CPUTime()
			requests.Store(0)

			job := api.Job{ID: n.SubmitWith("loop", "", fmt.Sprint(runs))}
			for job.FinishedAt == nil && worker.Running() {
				harness.Decode(b, n.Must(http.StatusOK, "GET", "/v1/jobs/"+job.ID+"?wait=10s", nil), &job)
			}
			nodeCPU, workerCPU := n.CPUTime()-nodeBefore, worker.CPUTime()-workerBefore
			n.AwaitOutput(job.ID, fmt.Sprint(runs-1))

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(reads.Load()), "output-reads")
			b.ReportMetric(float64(requests.Load()), "requests")
			b.ReportMetric(nodeCPU, "node-cpu-s")
			b.ReportMetric(workerCPU, "worker-cpu-s")
			b.ReportMetric(nodeCPU+workerCPU, "total-cpu-s")
		})
	}
}

// runLoopCommand returns the command of the worker client_run_loop in one language, with the client of a source tree.
func runLoopCommand(b *testing.B, tree, extension string) []string {
	source, dir := jobstest.Path("node/tests/e2e/testdata/clients/client_run_loop"), b.TempDir()
	program := filepath.Join(dir, "client_run_loop")
	if extension == ".go" {
		if out, err := exec.Command("go", "build", "-C", tree, "-o", program, filepath.Join(source, "main.go")).CombinedOutput(); err != nil {
			b.Fatalf("go build: %v\n%s", err, out)
		}
		return []string{program}
	}

	harness.Launch(b, "cp", "cp", source+extension, filepath.Join(tree, "web/clients/workmanager"+extension), dir).MustSucceed()
	return []string{interpreters[extension], program + extension}
}

// withToken sends requests over TLS, with a token.
type withToken struct {
	http.RoundTripper
	token string
}

func (t withToken) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "https"
	r.Header.Set("Authorization", "Bearer "+t.token)
	return t.RoundTripper.RoundTrip(r)
}

// BenchmarkSteps_waiting measures what 10,000 waiting jobs of a registered program cost an idle pair with a fleet.
func BenchmarkSteps_waiting(b *testing.B) {
	const waiting, idleTime = 10_000, 30 * time.Second
	p := idleClosedPair(b) // newClosedPair would submit hash jobs, which launch a worker
	p.flags = []string{"--workers", "0", "--fleet", "process", "--max-workers", "2", "--log-level", "info"}
	p.a, p.b = p.up("a"), p.up("b")
	for _, n := range []*harness.Node{p.a, p.b} {
		n.HTTP = &http.Client{Transport: withToken{n.HTTP.Transport, p.made.Tokens["operator"]}}
	}
	idlePercent := func() float64 {
		time.Sleep(5 * time.Second)
		before := p.a.CPUTime()
		time.Sleep(idleTime)
		return (p.a.CPUTime() - before) / idleTime.Seconds() * 100
	}
	empty := idlePercent()

	lines := strings.Repeat(`{"kind":"agent","data":"eA=="}`+"\n", waiting)
	p.a.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(lines), "Content-Type", "application/x-ndjson")
	suspend := func() { suspendNext(p.a, "agent", `{"answers":["approval"],"timeout":259200}`) }
	inParallel(waiting, slices.Repeat([]func(){suspend}, 16))
	p.a.Must(http.StatusOK, "PUT", "/v1/programs/agent", strings.NewReader(`{"command":["cat"]}`), "Content-Type", "application/json")

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(empty, "empty-%-of-a-core")
	b.ReportMetric(idlePercent(), "%-of-a-core")
	b.ReportMetric(float64(p.a.Status().Fleet.Launched+p.b.Status().Fleet.Launched), "launched")
}
