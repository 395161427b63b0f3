//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// currentDriver puts a program of testdata/clients beside the current client of its language.
func currentDriver(t *testing.T, name string) driver {
	return newDriver(t, name, harness.ReadText(t, jobstest.Path("web/clients/workmanager"+filepath.Ext(name))))
}

// serveEcho runs a worker whose output is the input, until the end of the test. It calls onJob for each job.
func serveEcho(t *testing.T, c *client.Client, kind string, onJob func(client.Leased)) {
	var worker sync.WaitGroup
	t.Cleanup(worker.Wait)
	worker.Go(func() {
		options := client.ServeOptions{Concurrency: 50, Log: slog.New(slog.DiscardHandler)}
		err := c.Serve(t.Context(), kind, options, func(_ context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
			onJob(job)
			return input, nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// submitNumbers submits jobs of the kind "x" whose inputs are their indexes, and returns their IDs and inputs.
func submitNumbers(t *testing.T, c *client.Client, count int, ack jobs.Ack) (ids, inputs []string) {
	var batch []client.Submission
	for i := range count {
		inputs = append(inputs, strconv.Itoa(i))
		batch = append(batch, client.Submission{Task: &client.Task{Kind: "x", Input: client.Bytes([]byte(inputs[i]))}})
	}

	for out, err := range c.Batch(t.Context(), slices.Values(batch), ack) {
		jobstest.Check(t, err)
		jobstest.Check(t, out.Err)
		ids = append(ids, out.ID.String())
	}
	return ids, inputs
}

// startOutputs awaits the outputs of jobs concurrently, with each of the three clients. The Go client is c, and env
// configures the others. The returned function checks the outputs or error codes.
func startOutputs(t *testing.T, c *client.Client, ids []string, env ...string) (check func(want []string)) {
	file := inputFile(t, "ids", strings.Join(ids, "\n"))
	processes := map[string]*harness.Process{}
	for extension := range interpreters {
		processes[extension] = currentDriver(t, "client_outputs"+extension).with(env...).start(file)
		processes[extension].AwaitText("waiting")
	}

	var waits sync.WaitGroup
	t.Cleanup(waits.Wait)
	inGo := make([]string, len(ids))
	for i, id := range ids {
		waits.Go(func() { inGo[i] = outputOrCode(t.Context(), c, jobstest.Must(jobs.ParseID(id))) })
	}

	return func(want []string) {
		waits.Wait()
		got := map[string][]string{".go": inGo}
		for extension, p := range processes {
			p.MustSucceed()
			got[extension] = strings.Split(strings.TrimSpace(p.Out.String()), "\n")
		}

		for extension, outcomes := range got {
			for i := range want {
				if outcomes[i] != want[i] {
					t.Errorf("%s, job %d: got %q, want %q", extension, i, outcomes[i], want[i])
					break
				}
			}
		}
	}
}

// outputOrCode returns the output of a job, or the code or text of an error.
func outputOrCode(ctx context.Context, c *client.Client, id jobs.ID) string {
	var output strings.Builder
	_, err := c.Job(ctx, id, 5*time.Minute)
	if err == nil {
		err = c.Output(ctx, id, &output)
	}

	if jobs.CodeOf(err) == jobs.CodeNotFound {
		return string(jobs.CodeNotFound)
	}
	if err != nil {
		return err.Error()
	}
	return output.String()
}

func newGoClient(t *testing.T, urls ...string) *client.Client {
	c := &client.Client{URLs: urls}
	t.Cleanup(c.Close)
	return c
}

// Guarantee: applications.
func TestClients_thousandsOfWaitsOutlastTheLossOfANode(t *testing.T) {
	tier.Soak(t)
	heavy(t)
	const count = 3000
	p := newPair(t, "--workers", "0")
	atB := newGoClient(t, p.b.URL(""))
	ids, inputs := submitNumbers(t, atB, count, jobs.AckBoth)
	check := startOutputs(t, newGoClient(t, p.a.URL(""), p.b.URL("")), ids, p.nodeVariable())

	// The worker stops at the middle job until the node is gone.
	isHalfDone, isKilled := make(chan struct{}), make(chan struct{})
	reachHalf := sync.OnceFunc(func() { close(isHalfDone) })
	serveEcho(t, atB, "x", func(job client.Leased) {
		if slices.Contains(ids[count/2:], job.ID.String()) {
			reachHalf()
			<-isKilled
		}
	})
	<-isHalfDone
	const filesPerClient = 150
	if open := len(p.a.OpenFiles()); open > 3*filesPerClient {
		t.Errorf("the node has %d open files", open)
	}
	p.a.Kill()
	close(isKilled)

	check(inputs)
}

// Guarantee: credentials.
func TestClients_sharedWaitsSeeNoJobOfAnotherClient(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	_, _, clients := harness.StartClosedNode(t, "alice", "bob")
	alice, bob := clients["alice"], clients["bob"]
	secret, _ := submitNumbers(t, alice, 1, jobs.AckLocal)
	serveEcho(t, alice, "x", func(client.Leased) {})
	jobstest.Must(alice.Job(t.Context(), jobstest.Must(jobs.ParseID(secret[0])), harness.SyncTimeout))

	// Beside Bob's open jobs, Alice's is asked for in a shared request.
	ids, inputs := submitNumbers(t, bob, 40, jobs.AckLocal)
	env := []string{"WORKMANAGER_NODE=" + bob.URLs[0], "WORKMANAGER_TOKEN=" + bob.Token, "WORKMANAGER_CA=" + bob.CAFile}
	check := startOutputs(t, bob, slices.Concat(ids, secret), env...)
	outputOrCode(t.Context(), bob, jobstest.Must(jobs.ParseID(secret[0])))

	serveEcho(t, bob, "x", func(client.Leased) {})
	check(append(inputs, string(jobs.CodeNotFound)))
}

// outputProxy forwards requests to a node, and records those for jobs.
type outputProxy struct {
	*httptest.Server
	mu       sync.Mutex // guards requests
	requests []string   // the last segment of the path, and the header Prefer
}

func newOutputProxy(t *testing.T, n *harness.Node) *outputProxy {
	p := &outputProxy{}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr})
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/jobs/") {
			p.mu.Lock()
			p.requests = append(p.requests, strings.TrimSpace(filepath.Base(r.URL.Path)+" "+r.Header.Get("Prefer")))
			p.mu.Unlock()
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(p.Close)
	return p
}

// take returns the requests since its last call.
func (p *outputProxy) take() (requests []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	requests, p.requests = p.requests, nil
	return requests
}

func TestClients_outputTakesOneRequestAndOnlyACurrentNodesFile(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	serveEcho(t, newGoClient(t, n.URL("")), "x", func(client.Leased) {})
	id, purged := n.Submit("x", "current"), n.Submit("x", "secret")
	n.AwaitOutput(id, "current")
	n.AwaitOutput(purged, "secret")
	n.Must(http.StatusOK, "DELETE", "/v1/jobs/"+purged+"?purge=true", nil)

	stale := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(api.HeaderStale, "true")
		w.Header().Set("Content-Disposition", "attachment")
		fmt.Fprint(w, "stale")
	}))
	defer stale.Close()
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }))
	defer site.Close()

	proxy := newOutputProxy(t, n)
	for extension := range interpreters {
		d := currentDriver(t, "driver"+extension).with("WORKMANAGER_NODE=" + proxy.URL)
		if got, requests := d.run("output", id, "60"), proxy.take(); got != "current" || !slices.Equal(requests, []string{"output wait=5"}) {
			t.Errorf("%s: got %q after the requests %q", extension, got, requests)
		}
		awaited := currentDriver(t, "client_outputs"+extension).with(d.env...)
		if got, requests := awaited.run(inputFile(t, "ids", id)), proxy.take(); got != "current\n" || len(requests) != 1 {
			t.Errorf("%s, awaited: got %q after the requests %q", extension, got, requests)
		}

		d = d.with("WORKMANAGER_NODE=" + stale.URL + "," + proxy.URL)
		if got, requests := d.run("output", id, "60"), proxy.take(); got != "current" || slices.Contains(requests, "output wait=5") {
			t.Errorf("%s, beside a stale node: got %q after the requests %q", extension, got, requests)
		}
		d.mustFail("purged", "output", purged, "60")
		proxy.take()

		d.with("WORKMANAGER_NODE="+site.URL).mustFail("not JSON", "output", id, "60")
	}
}
