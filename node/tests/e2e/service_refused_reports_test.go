//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// reportRefusal is one way in which a worker's reports fail.
type reportRefusal struct {
	status    int // 0 closes the connection
	code      jobs.Code
	isPerLine bool // a batch succeeds, and its lines have the error
	isPartial bool // every other job's report is accepted
	padding   int  // spaces in each input, and so in each output except Celery's
	isSoak    bool
}

func TestWorker_stopsLeasingWhileReportsAreRefused(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const (
		backlog   = 60
		maxLeases = 8 // four for each slot
	)
	workers := map[string]func(countingSite){
		"Python":           func(s countingSite) { s.startScript("counting.py") },
		"JavaScript":       func(s countingSite) { s.startScript("counting.mjs") },
		"Go":               countingSite.startServe,
		"Django":           countingSite.startDjango,
		"Celery":           func(s countingSite) { s.startCelery() },
		"Celery acks_late": func(s countingSite) { s.startCelery("ACKS_LATE=1") },
		"worker --kind":    countingSite.startCommand,
		"worker --handlers": func(s countingSite) {
			s.startScript("counting.py", harness.Binary, "worker", "--handlers", "-j", "2", "--")
		},
	}
	refusals := map[string]reportRefusal{
		"507 in lines":      {status: 507, code: jobs.CodeDiskFull, isPerLine: true},
		"500":               {status: 500, code: jobs.CodeInternal},
		"507 in some lines": {status: 507, code: jobs.CodeDiskFull, isPerLine: true, isPartial: true, isSoak: true},
		"507 for files":     {status: 507, code: jobs.CodeDiskFull, padding: 70 << 10, isSoak: true},
		"503":               {status: 503, code: jobs.CodeUnavailable, isSoak: true},
		"429":               {status: 429, code: jobs.CodeLimited, isSoak: true},
		"no response":       {isSoak: true},
	}
	for worker, start := range workers {
		for name, refusal := range refusals {
			t.Run(worker+"/"+name, func(t *testing.T) {
				if refusal.isSoak {
					tier.Soak(t)
				}
				t.Parallel()
				n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
				proxy := startRefusingProxy(t, n, refusal)
				site := countingSite{t: t, node: n, proxyURL: proxy.url, runs: filepath.Join(t.TempDir(), "runs"), jobs: backlog, padding: refusal.padding}
				start(site)

				// Workers pause before they repeat a report, so one that continues to lease has the backlog by then.
				harness.Poll(t, harness.UpTimeout, "a report is sent for the third time", func() string {
					if n := proxy.mostRefusals(); n < 3 && site.count("completed") < backlog {
						return fmt.Sprintf("%d refusals", n)
					}
					return ""
				})
				want := maxLeases
				if refusal.isPartial { // accepted reports allow some prefetching
					want *= 3
				}
				if got := site.count("leased"); got > want {
					t.Errorf("got %d leases for 2 slots, want at most %d", got, want)
				}

				proxy.accept()
				harness.Poll(t, harness.SyncTimeout, "the queue drains", func() string {
					if got := site.count("completed"); got < backlog {
						return fmt.Sprintf("got %d completed jobs, want %d", got, backlog)
					}
					return ""
				})
				runs := strings.Fields(harness.ReadText(t, site.runs))
				slices.Sort(runs)
				total := len(runs)
				if distinct := len(slices.Compact(runs)); total != backlog || distinct != backlog {
					t.Errorf("got %d runs of %d jobs, want one run of each of %d", total, distinct, backlog)
				}
			})
		}
	}
}

// countingSite submits numbered jobs to a node, and then starts a worker with two slots behind a proxy.
type countingSite struct {
	t        *testing.T
	node     *harness.Node
	proxyURL string
	runs     string // the file to which each attempt appends its job's number
	jobs     int
	padding  int
}

// count returns the number of jobs in a state.
func (s countingSite) count(state string) int {
	s.t.Helper()
	var list api.JobList
	if err := s.node.Page("/v1/jobs?limit=100&state="+state, &list); err != nil {
		s.t.Fatal(err)
	}
	return len(list.Jobs)
}

func (s countingSite) env() []string {
	return []string{"WORKMANAGER_NODE=" + s.proxyURL, "RUNS=" + s.runs}
}

func (s countingSite) submit() {
	s.t.Helper()
	queue := &client.Client{URLs: []string{s.node.URL("")}}
	defer queue.Close()
	for i := range s.jobs {
		input := fmt.Appendf(nil, "%d%s\n", i, strings.Repeat(" ", s.padding))
		if _, err := queue.Submit(s.t.Context(), client.Task{Kind: "x", Input: client.Bytes(input)}); err != nil {
			s.t.Fatal(err)
		}
	}
}

// submitScript returns Python that passes each job's input to a function of a module's task.
func (s countingSite) submitScript(module, function string) string {
	return fmt.Sprintf("from %s import count\nfor i in range(%d): count.%s(str(i) + ' ' * %d)", module, s.jobs, function, s.padding)
}

func (s countingSite) startScript(name string, prefix ...string) {
	library := harness.ReadText(s.t, jobstest.Path("web/clients/workmanager"+filepath.Ext(name)))
	script := newDriver(s.t, name, library)
	s.submit()
	harness.Launch(s.t, name, slices.Concat([]string{"env"}, s.env(), prefix, script.argv)...)
}

func (s countingSite) startCommand() {
	s.submit()
	harness.Launch(s.t, "worker", harness.Binary, "worker", "--node", s.proxyURL, "--cores", "2", "--kind", "x=tee -a "+shellWord(s.runs))
}

func (s countingSite) startServe() {
	s.submit()
	runs, err := os.OpenFile(s.runs, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	handle := func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
		data, err := io.ReadAll(input)
		if err == nil {
			_, err = runs.Write(data)
		}
		return bytes.NewReader(data), err
	}

	var serving sync.WaitGroup
	s.t.Cleanup(serving.Wait)
	serving.Go(func() {
		defer runs.Close()
		queue := &client.Client{URLs: []string{s.proxyURL}}
		defer queue.Close()
		options := client.ServeOptions{Concurrency: 2, Log: slog.New(slog.DiscardHandler)}
		if err := queue.Serve(s.t.Context(), "x", options, handle); err != nil {
			s.t.Error(err)
		}
	})
}

func (s countingSite) startDjango() {
	site := newDjangoSiteAt(s.t, "WORKMANAGER_E2E_DJANGO", s.node)
	site.shell(s.submitScript("shop.counting", "enqueue"))
	harness.WriteText(s.t, filepath.Join(site.dir, "shop", "tasks.py"), "from .counting import count\n")
	site.manageUnder("env "+shellWord(s.env()[0])+" "+shellWord(s.env()[1]), "workmanager_worker --concurrency 2")
}

func (s countingSite) startCelery(env ...string) {
	site := newCelerySite(s.t, append(env, s.env()...)...)
	site.start("", "-c "+shellWord(s.submitScript("counting", "delay"))).MustSucceed()
	site.start("", "-m celery -A counting worker -c 2")
}

// refusingProxy passes requests to a node, but refuses outputs until accept is called.
type refusingProxy struct {
	url     string
	refusal reportRefusal
	node    *httputil.ReverseProxy

	mu          sync.Mutex // guards the rest
	isAccepting bool
	seen        int            // tickets whose outputs have arrived
	refusals    map[string]int // by ticket
}

func startRefusingProxy(t *testing.T, n *harness.Node, refusal reportRefusal) *refusingProxy {
	p := &refusingProxy{refusal: refusal, refusals: map[string]int{}}
	p.node = httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr})
	p.node.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	server := httptest.NewServer(p)
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	p.url = server.URL
	return p
}

func (p *refusingProxy) accept() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isAccepting = true
}

// mostRefusals returns the highest number of refusals of one job's output.
func (p *refusingProxy) mostRefusals() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	most := 0
	for _, n := range p.refusals {
		most = max(most, n)
	}
	return most
}

// refuses counts an output for a ticket, and reports whether to refuse it.
func (p *refusingProxy) refuses(ticket string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusals[ticket] == 0 {
		p.seen++
		if p.refusal.isPartial && p.seen%2 == 0 {
			return false
		}
	}
	p.refusals[ticket]++
	return !p.isAccepting
}

func (p *refusingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ticket, isLease := strings.CutPrefix(r.URL.Path, "/v1/leases/")
	isOutput := isLease && r.Method == http.MethodPut && !strings.Contains(ticket, "/")
	switch {
	case r.URL.Path == "/v1/leases":
		p.serveBatch(w, r)
	case isOutput && p.refuses(ticket):
		_, _ = io.Copy(io.Discard, r.Body) // or the worker may see a reset connection
		p.refuse(w)
	default:
		p.node.ServeHTTP(w, r)
	}
}

func (p *refusingProxy) serveBatch(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the worker has gone
	}

	// The node gets an invalid ticket in each refused line, since the request's headers refer to lines by position.
	var refused []int
	for i, line := range slices.Collect(bytes.Lines(body)) {
		var report api.WorkReport
		if json.Unmarshal(line, &report) == nil && report.Output != nil && p.refuses(report.Lease) {
			refused = append(refused, i)
			body = bytes.Replace(body, []byte(report.Lease), bytes.Repeat([]byte("x"), len(report.Lease)), 1)
		}
	}
	if len(refused) > 0 && !p.refusal.isPerLine {
		p.refuse(w)
		return
	}

	r.Body = io.NopCloser(bytes.NewReader(body))
	r.Header.Set("Accept-Encoding", "identity")
	response := httptest.NewRecorder()
	p.node.ServeHTTP(response, r)

	w.Header().Set("Content-Type", response.Header().Get("Content-Type"))
	w.WriteHeader(response.Code)
	for i, line := range slices.Collect(bytes.Lines(response.Body.Bytes())) {
		if slices.Contains(refused, i) {
			_ = json.NewEncoder(w).Encode(api.BatchLine{Line: int64(i + 1), Error: p.problem()})
		} else {
			_, _ = w.Write(line)
		}
	}
}

func (p *refusingProxy) refuse(w http.ResponseWriter) {
	if p.refusal.status == 0 {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", api.MediaProblem)
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(p.refusal.status)
	_ = json.NewEncoder(w).Encode(p.problem())
}

func (p *refusingProxy) problem() *api.Problem {
	status := p.refusal.status
	return &api.Problem{Title: http.StatusText(status), Status: status, Detail: "refused by the test", Code: string(p.refusal.code)}
}
