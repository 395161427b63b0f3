package worker

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/client"
)

// requestCounter is a transport that counts requests by route.
type requestCounter struct {
	http.RoundTripper
	refusesLists bool // the node refuses a lease request for several kinds

	mu     sync.Mutex // guards counts
	counts map[string]int
}

var ticketInPath = regexp.MustCompile(`/v1/leases/[^/]+`)

func (c *requestCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	c.counts[r.Method+" "+ticketInPath.ReplaceAllString(r.URL.Path, "LEASE")]++
	c.mu.Unlock()
	if c.refusesLists {
		r = r.Clone(r.Context())
		r.URL.Path = strings.ReplaceAll(r.URL.Path, ",", "!")
	}
	return c.RoundTripper.RoundTrip(r)
}

// countRequests returns another client of c's node, and its counts, which may be read while the client is idle.
func countRequests(t *testing.T, c *client.Client, refusesLists bool) (*client.Client, map[string]int) {
	ca, err := os.ReadFile(c.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	t.Cleanup(transport.CloseIdleConnections)
	counter := &requestCounter{RoundTripper: transport, refusesLists: refusesLists, counts: map[string]int{}}
	return &client.Client{URLs: c.URLs, Token: c.Token, HTTP: &http.Client{Transport: counter}}, counter.counts
}

// startEagerWorker starts a worker with one slot, to which every job is short.
func startEagerWorker(t *testing.T, c *client.Client) *testWorker {
	return startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		w := &programWorker{log: cfg.Log, client: c, name: cfg.Name, kinds: []Kind{{}}, prefetchTime: time.Hour, activity: new(activity)}
		return w.runSlots(ctx, ctx, 1)
	})
}

func submitAll(t *testing.T, c *client.Client, n int, task func(int) client.Task) (ids []jobs.ID) {
	t.Helper()
	for i := range n {
		v, err := c.Submit(t.Context(), inRun(task(i)))
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, v.ID)
	}
	return ids
}

// awaitJob waits until a job satisfies isDone.
func awaitJob(t *testing.T, c *client.Client, id jobs.ID, isDone func(jobs.View) bool) jobs.View {
	t.Helper()
	return jobstest.Await(t, func() jobs.View {
		v, err := c.Job(t.Context(), id, 0)
		jobstest.Check(t, err)
		return v
	}, isDone)
}

func hasEnded(v jobs.View) bool { return v.Ended() }

func TestWorker_leasesAndReportsInBatches(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const n = 60
	c := startNode(t)
	ids := submitAll(t, c, n, func(i int) client.Task {
		task := shell("read n; echo out $n; echo err $n >&2")
		task.Input = client.Bytes(fmt.Appendln(nil, i))
		return task
	})
	counted, counts := countRequests(t, c, false)
	w := startEagerWorker(t, counted)
	for i, id := range ids {
		v, got := awaitJob(t, c, id, hasEnded), new(bytes.Buffer)
		if c.Output(t.Context(), id, got) != nil || c.Stderr(t.Context(), id, got) != nil || got.String() != fmt.Sprintf("out %d\nerr %[1]d\n", i) || v.Task.Attempt != 1 {
			t.Errorf("job %d: got %q in attempt %d", i, got, v.Task.Attempt)
		}
	}
	w.stop()
	if leases := counts["POST /v1/work"]; counts["PUT LEASE"]+counts["PUT LEASE/stderr"]+counts["GET LEASE/input"] > 0 ||
		counts["GET LEASE"] > 0 || leases >= n {
		t.Errorf("%d jobs took the requests %v", n, counts)
	}
}

func TestWorker_listsFixedCommandsOrFallsBack(t *testing.T) {
	t.Parallel()
	for _, refusesLists := range []bool{false, true} {
		c := startNode(t)
		counted, counts := countRequests(t, c, refusesLists)
		w := startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
			return Work(ctx, cfg, counted, []Kind{{"a", "echo A"}, {Name: "echo"}, {"b", "echo B"}}, Options{})
		})
		for kind, want := range map[string]string{"a": "A\n", "b": "B\n", "echo": "\n"} {
			if out, _, reason := runTask(t, c, client.Task{Kind: kind}); out != want {
				t.Errorf("lists refused %v, kind %s: got %q, %q", refusesLists, kind, out, reason)
			}
		}
		w.stop()
		hasFallenBack := counts["POST /v1/work/a"] > 0
		if hasFallenBack != refusesLists || counts["POST /v1/work/a,b"] == 0 || counts["POST /v1/work/echo"] > 0 {
			t.Errorf("lists refused %v: the requests were %v", refusesLists, counts)
		}
	}
}

func TestWorker_timeInItsQueueIsNoPartOfAnAttempt(t *testing.T) {
	t.Parallel()
	c, gate := startNode(t), filepath.Join(t.TempDir(), "open")
	ids := submitAll(t, c, 12, func(i int) client.Task {
		switch i {
		case 9:
			return shell("until test -e " + gate + "; do sleep 0.01; done")
		case 11:
			return client.Task{Kind: "no-such", Retries: -1}
		}
		return shell(":")
	})
	start := time.Now()
	startEagerWorker(t, c)
	awaitJob(t, c, ids[11], func(v jobs.View) bool { return v.Leased })
	time.Sleep(time.Since(start)) // the last two jobs wait for half of the test
	if err := os.WriteFile(gate, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var sum float64
	for _, id := range ids {
		sum += awaitJob(t, c, id, hasEnded).Task.Tries[0].Secs
	}
	if elapsed := time.Since(start); sum > elapsed.Seconds() {
		t.Errorf("the attempts in one slot took %.3f s in %s", sum, elapsed)
	}
}

func TestWorker_releasesItsQueueWhenStopped(t *testing.T) {
	c := startNode(t)
	ids := submitAll(t, c, 12, func(i int) client.Task {
		if i == 9 {
			return shell("sleep 600")
		}
		return shell(":")
	})
	w := startEagerWorker(t, c)
	awaitJob(t, c, ids[8], hasEnded)
	awaitJob(t, c, ids[10], func(v jobs.View) bool { return v.Leased })
	w.stop()
	for _, id := range ids[9:11] {
		if v, err := c.Job(t.Context(), id, 0); err != nil || v.State() != jobs.StateQueued || len(v.Task.Tries) > 0 {
			t.Errorf("a job is %s with the attempts %+v (%v)", v.State(), v.Task.Tries, err)
		}
	}
	released, err := c.TakeBatch(t.Context(), shell(":").Kind, client.WorkOptions{}, len(ids))
	i := slices.IndexFunc(released, func(job *client.Taken) bool { return job.ID == ids[10] })
	if i < 0 || released[i].Attempt != 1 {
		t.Errorf("the job that never started is not in its first attempt (%v)", err)
	}
}

func TestRenewer_sendsOneRequestAndFindsTheLostLease(t *testing.T) {
	want := map[string]int{"POST /v1/renewals": 1, "POST LEASE": 1}
	c := startNode(t)
	ids := submitAll(t, c, 5, func(int) client.Task { return client.Task{Kind: "k"} })
	counted, counts := countRequests(t, c, false)
	var leases []*client.Lease
	for len(leases) < len(ids) {
		taken, err := counted.TakeBatch(t.Context(), "k", client.WorkOptions{Lease: time.Hour}, len(ids))
		if err != nil {
			t.Fatal(err)
		}
		for _, job := range taken {
			leases = append(leases, job.Lease)
			if err := job.Progress(0.5); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := c.Cancel(t.Context(), ids[2], false, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	clear(counts)
	lost := make(chan *client.Lease, len(leases))
	counted.Renew(t.Context(), leases, func(l *client.Lease) { lost <- l })
	if len(lost) != 1 || <-lost != leases[2] || !maps.Equal(counts, want) {
		t.Errorf("the wrong leases are lost, or the requests %v are not %v", counts, want)
	}
	if v, err := c.Job(t.Context(), ids[0], 0); err != nil || v.Task.Done != 0.5 {
		t.Errorf("the renewal did not carry the progress: %+v (%v)", v.Task, err)
	}

	ctx, stop := context.WithCancel(t.Context())
	var r renewer
	var running sync.WaitGroup
	running.Go(func() { r.run(ctx, counted, time.Millisecond) })
	r.keep(ctx, leases[2], stop) // returns when the lease is found to be lost
	running.Wait()
}

func TestWorker_writesALargeInputOnce(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("unsupported: needs /proc")
	}
	const size = 3 << 20
	c := startNode(t)
	if _, err := c.Submit(t.Context(), client.Task{Kind: "wc", Run: "test", Args: []string{"-c"}, Key: "k", Input: client.Bytes(make([]byte, size))}); err != nil {
		t.Fatal(err)
	}
	before := bytesWritten(t)
	w := startEagerWorker(t, c)
	out, _, reason := runTask(t, c, client.Task{Kind: "wc", Run: "test", Args: []string{"-c"}, Key: "k2"}) // after the first job
	w.stop()
	// The node, in the same process, writes the input to its socket.
	if written := bytesWritten(t) - before; out != "0\n" || written < 2*size || written >= 3*size {
		t.Errorf("%d bytes were written for an input of %d (%q, %q)", written, size, out, reason)
	}
}

func bytesWritten(t *testing.T) int {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skip("unsupported:", err)
	}
	n, _ := strconv.Atoi(regexp.MustCompile(`wchar: (\d+)`).FindStringSubmatch(string(text))[1]) // digits
	return n
}

func TestWorker_logsAnIgnoredOutput(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	id := submit(t, c, shell("echo output"))

	// The job is cancelled while its output is on the way.
	late, _ := countRequests(t, c, false)
	transport := late.HTTP.Transport
	late.HTTP.Transport = roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/v1/leases" {
			_, _ = c.Cancel(r.Context(), id, false, jobs.AckDefault) // awaitJob shows a failure
		}
		return transport.RoundTrip(r)
	})
	w := startEagerWorker(t, late)
	awaitJob(t, c, id, hasEnded)
	awaitJob(t, c, submit(t, c, shell("true")), hasEnded)

	w.stop()
	if log := w.log.String(); !strings.Contains(log, "output ignored") {
		t.Errorf("the log lacks the ignored output:\n%s", log)
	}
}
