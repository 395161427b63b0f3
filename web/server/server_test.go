package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
	"workmanager/web/server"
	"workmanager/web/server/auth"
)

// service is a server under test.
type service struct {
	*httptest.Server
	t    testing.TB
	node *node.Node
	stop func() // ends the node; waits
}

// startNode runs a real node on a fresh store and serves its API, with every
// answer checked against openapi.yaml.
func startNode(t testing.TB, change ...func(*node.Config)) *service {
	t.Helper()
	return startBare(t, func(h http.Handler) http.Handler { return validated(t, h) }, change...)
}

// startBare is startNode with another wrapper around the API.
func startBare(t testing.TB, wrap func(http.Handler) http.Handler, change ...func(*node.Config)) *service {
	t.Helper()
	defaults := func(cfg *node.Config) { cfg.Listen, cfg.Workers = jobstest.ReserveAddr(t), 1 }
	n := nodetest.Start(t, node.Parts{Log: testLog(t)}, append([]func(*node.Config){defaults}, change...)...)
	s := &service{t: t, node: n.Node, stop: n.Stop, Server: serve(t, wrap(n.Handler()))}
	t.Cleanup(s.stop) // before the server closes, which waits for long polls
	return s
}

// serve serves h with the timeouts of a real node.
func serve(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	server.Tune(s.Config)
	s.Config.ErrorLog = slog.NewLogLogger(testLog(t).Handler(), slog.LevelError)
	s.Start()
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Close()
	})
	return s
}

// testLog logs into the test's output.
func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// answer is a response, read.
type answer struct {
	status int
	header http.Header
	body   string
}

// do sends one request. Each header is "Name: value".
func (s *service) do(method, path string, body io.Reader, headers ...string) answer {
	s.t.Helper()
	return send(s.t, s.Server, method, path, body, headers...)
}

func send(t testing.TB, s *httptest.Server, method, path string, body io.Reader, headers ...string) answer {
	t.Helper()
	a, err := trySend(t.Context(), s, method, path, body, headers...)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	return a
}

func trySend(ctx context.Context, s *httptest.Server, method, path string, body io.Reader, headers ...string) (answer, error) {
	r, err := http.NewRequestWithContext(ctx, method, s.URL+path, body)
	if err != nil {
		return answer{}, err
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Add(name, value)
	}
	client := *s.Client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	resp, err := client.Do(r)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close() //nolint:errcheck // read to its end below
	if to, err := resp.Location(); err == nil {
		resp.Header.Set("Location", to.RequestURI()) // it may be relative
	}
	b, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(b)}, err
}

// into decodes the body.
func (a answer) into(t testing.TB, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(a.body), v); err != nil {
		t.Fatalf("answer %d %q: %v", a.status, a.body, err)
	}
}

// refused checks that the answer is a problem document of this status and code
// whose detail has all the words.
func (a answer) refused(t testing.TB, status int, code jobs.Code, words ...string) api.Problem {
	t.Helper()
	if a.status != status {
		t.Fatalf("status %d %q, want %d", a.status, a.body, status)
	}
	if ct := a.header.Get("Content-Type"); ct != "application/problem+json" {
		t.Errorf("Content-Type %q, want application/problem+json", ct)
	}
	var p api.Problem
	a.into(t, &p)
	if p.Code != string(code) || p.Type != api.ProblemType+p.Code || p.Status != status || p.Title == "" {
		t.Errorf("problem %+v, want code %q and status %d", p, code, status)
	}
	for _, w := range words {
		if !strings.Contains(p.Detail, w) {
			t.Errorf("detail %q does not have %q", p.Detail, w)
		}
	}
	return p
}

// id returns the Work ID of an answer of PUT /enqueue, which has exactly one key.
func (a answer) id(t testing.TB) string {
	t.Helper()
	if a.status != http.StatusOK || len(a.body) != 50 || !strings.HasPrefix(a.body, `{"Work ID":"`) {
		t.Fatalf(`answer %d %q, want 200 {"Work ID":"<uuid>"}`, a.status, a.body)
	}
	return a.body[12:48]
}

// awaitEnd returns a job once it has ended. On a busy machine that may take several long polls.
func (s *service) awaitEnd(id string) api.Job {
	s.t.Helper()
	poll := func() (j api.Job) {
		s.do("GET", "/v1/jobs/"+id+"?wait=30s", nil).into(s.t, &j)
		return j
	}
	return jobstest.Await(s.t, poll, func(j api.Job) bool { return j.State != "queued" && j.State != "leased" })
}

// value waits for a job to end and returns its value.
func (s *service) value(id string) string {
	s.t.Helper()
	j := s.awaitEnd(id)
	if j.State != "completed" || j.Done != j.Iterations {
		s.t.Fatalf("job %s is %s after %d of %d iterations: %s", id, j.State, j.Done, j.Iterations, j.Error)
	}
	return j.Value
}

// fake answers as the node's parts, with faults. What is not set is not called.
type fake struct {
	enqueue func(ctx context.Context, batch []jobs.Job, ack jobs.Ack) ([]jobs.Outcome, error)
	cancel  func(ids []jobs.ID) ([]jobs.Outcome, error)
	consume func(top int, key string) ([]jobs.Result, error)
	settled func(written bool)
	gone    func(ctx context.Context) // told of the context of a consuming pull
	job     func(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error)
	copied  func(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error)
	pull    func(top int) ([]jobs.Result, error)
	results func(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
	status  func() (api.Status, error)
	lease   func(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error)
	report  func(w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error)
	list    func(q jobs.ListQuery) (jobs.List, error)
	orders  jobs.Instructions
	log     *slog.Logger
	limits  func(*jobs.Limits)
	proxies auth.Proxies
	spill   string
	tasks   server.Tasks
}

func (f *fake) Enqueue(ctx context.Context, batch []jobs.Job, ack jobs.Ack) ([]jobs.Outcome, error) {
	if f.enqueue == nil {
		return accept(batch), nil
	}
	return f.enqueue(ctx, batch, ack)
}

func (f *fake) EnqueueOne(ctx context.Context, j jobs.Job, ack jobs.Ack) ([]jobs.Outcome, error) {
	return f.Enqueue(ctx, []jobs.Job{j}, ack)
}

// accept is what a queue answers that takes everything and keeps nothing.
func accept(batch []jobs.Job) []jobs.Outcome {
	out := make([]jobs.Outcome, len(batch))
	for i, j := range batch {
		out[i] = jobs.Outcome{Job: j, Durability: jobs.Durability{Both: true}}
	}
	return out
}

func (f *fake) Cancel(_ context.Context, ids []jobs.ID, _ bool, _ jobs.Ack) ([]jobs.Outcome, error) {
	return f.cancel(ids)
}
func (f *fake) Retry(_ context.Context, ids []jobs.ID, _ jobs.Ack) ([]jobs.Outcome, error) {
	return f.cancel(ids)
}
func (f *fake) HandOut(ctx context.Context, top int, key string) (server.HandOut, error) {
	if f.gone != nil {
		go f.gone(ctx)
	}
	found, err := f.consume(top, key)
	return server.HandOut{Results: found, Durability: jobs.Durability{Reason: "no peer"}, Settle: func(written bool) {
		if f.settled != nil {
			f.settled(written)
		}
	}}, err
}
func (f *fake) Job(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	return f.job(ctx, id, wait)
}
func (f *fake) JobReplicated(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	return f.copied(ctx, id, wait)
}
func (f *fake) Jobs(_ context.Context, q jobs.ListQuery) (jobs.List, error) {
	if f.list == nil {
		return jobs.List{}, nil
	}
	return f.list(q)
}
func (f *fake) Pull(_ context.Context, top int) ([]jobs.Result, error) { return f.pull(top) }
func (f *fake) Status(context.Context) (api.Status, error)             { return f.status() }
func (f *fake) Readiness() (api.Status, error)                         { return f.status() }
func (f *fake) WriteError() error                                      { return nil }
func (f *fake) Ended(context.Context, jobs.ResultsQuery) (jobs.EndedPage, error) {
	return jobs.EndedPage{}, nil
}

func (f *fake) Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
	return f.results(ctx, q)
}

func (f *fake) Lease(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error) {
	return f.lease(ctx, w, c)
}
func (f *fake) Report(_ context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error) {
	return f.report(w, batch)
}
func (f *fake) Nodes() ([]string, bool) { return nil, false }

func (f *fake) Instructions(jobs.Worker) jobs.Instructions { return f.orders }

// noPrograms is an empty registry.
type noPrograms struct{ server.Registry }

func (noPrograms) Programs(context.Context) (registry.Programs, error) { return nil, nil }
func (noPrograms) Allows(context.Context, *jobs.TaskSpec) error        { return nil }

// server returns a Server over f.
func (f *fake) server(t testing.TB) *server.Server {
	limits := jobs.DefaultLimits()
	if f.limits != nil {
		f.limits(&limits)
	}
	log := f.log
	if log == nil {
		log = testLog(t)
	}
	if f.spill == "" {
		f.spill = t.TempDir()
	}
	var mu sync.Mutex
	n := uint64(0)
	return server.NewWithStubs(server.Config{
		Tasks: f.tasks, Registry: noPrograms{}, Queue: f, Reader: f, Leaser: f, Status: f, Limits: limits, SpillDir: f.spill, Log: log, Proxies: f.proxies,
		NewID: func(_ context.Context, key string) (jobs.ID, error) {
			if key != "" {
				return jobs.KeyID("", "", key), nil
			}
			mu.Lock()
			defer mu.Unlock()
			n++
			return jobs.NewID(time.UnixMicro(int64(n)), bytes.NewReader(make([]byte, 8)))
		},
	})
}

// raw opens a connection to s and sends text.
func raw(t testing.TB, s *httptest.Server, text string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() }) //nolint:errcheck // of a test
	// The deadline is shorter than upload.Idle, so a test fails if the server waits for a missing body.
	if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprint(c, text); err != nil {
		t.Fatal(err)
	}
	return c
}
