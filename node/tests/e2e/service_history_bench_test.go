//go:build linux

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// historyWindow is the longest time for which background work is measured.
const historyWindow = 8 * time.Second

// BenchmarkHistory measures what finished jobs cost new ones:
//
//	go test -run '^$' -bench History -benchtime 1x -timeout 0 ./node/tests/e2e
//
// The rows share one copy of the store, and those that change it most come last. Each can run alone, but only once
// in a process. A kept store serves for five days, until its outputs begin to expire.
func BenchmarkHistory(b *testing.B) {
	h := historyBench{dir: b.TempDir(), size: harness.EnvInt(b, "WORKMANAGER_E2E_HISTORY_JOBS", 300_000)}
	if kept := os.Getenv("WORKMANAGER_E2E_HISTORY_DIR"); kept == "" {
		h.dir = ensureHistory(b, h.dir, h.size)
	} else if err := os.CopyFS(h.dir, os.DirFS(ensureHistory(b, kept, h.size))); err != nil {
		b.Fatal(err)
	}
	h.start(b).Stop() // the first start flushes the copy, and may build indexes
	run := func(name string, measure func(*testing.B)) {
		b.Run(name, func(b *testing.B) {
			if b.N > 1 {
				b.Fatal("use -benchtime 1x")
			}
			measure(b)
			b.ReportMetric(0, "ns/op") // omits the column
		})
	}
	run("restart", h.restart)
	run("polls", h.polls)
	run("lease", h.leaseBesideLists)
	run("retention", h.retention)
	run("cancel", h.cancel)
	run("fill", h.fillPeer)
	run("flood", floodPair)
}

type historyBench struct {
	dir  string
	size int
}

func (h historyBench) start(b *testing.B, flags ...string) *harness.Node {
	return harness.StartNode(b, h.dir, nil, append(flags, "--name", "a", "--workers", "0")...)
}

func (h historyBench) restart(b *testing.B) {
	begin := time.Now()
	n := h.start(b)
	defer n.Stop()
	reportMillis(b, "ready", time.Since(begin))
	b.ReportMetric(n.CPUTime()*1000, "cpu-ms")
}

// polls replays the periodic requests of Celery and KEDA.
func (h historyBench) polls(b *testing.B) {
	const revoked, control = "/v1/kinds?kind=celery-revoked", "/v1/kinds?kind=celery-control"
	lost, crashed := "/v1/failures?error="+url.QueryEscape(jobs.LossHint), "/v1/failures?error="+url.QueryEscape(jobs.CrashPrefix)
	n := h.start(b)
	defer n.Stop()
	awaitIdleCPU(n)
	for _, c := range []struct {
		name  string
		paths []string
	}{
		{"worker", []string{lost, crashed}},
		{"probe", []string{revoked, control}},
		{"keda", []string{"/v1/kinds?kind=celery.queue0"}},
	} {
		b.Run(c.name, func(b *testing.B) {
			n.T = b
			before := n.CPUTime()
			took := timeCalls(time.Second, nil, func() {
				for _, path := range c.paths {
					n.Must(http.StatusOK, "GET", path, nil)
				}
			})
			b.ReportMetric((n.CPUTime()-before)*1000/float64(len(took)), "cpu-ms")
			b.ReportMetric(0, "ns/op")
			reportMillis(b, "p50", percentile(took, 0.5))
		})
		n.T = b
	}
}

func (h historyBench) leaseBesideLists(b *testing.B) {
	n := h.start(b)
	defer n.Stop()
	awaitIdleCPU(n)
	n.Submit("leased", celeryMessage("leased"))
	leaseAndRelease := func() {
		lease, _ := n.Take("leased", "worker=w&lease=10m")
		n.Must(http.StatusOK, "DELETE", lease+"?back=true", nil)
	}
	idle := timeCalls(time.Second, nil, leaseAndRelease)

	ctx, cancel := context.WithTimeout(b.Context(), historyWindow)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	var lists atomic.Int64
	for _, key := range []string{"time", "cpu", "memory", "host"} {
		clients.Go(func() {
			for {
				r, err := n.Do(ctx, n.URL("/v1/jobs?limit=50&sort="+key), "GET", nil)
				if ctx.Err() != nil {
					return
				}
				if err != nil || r.Status != http.StatusOK {
					b.Error(r, err)
					return
				}
				lists.Add(1)
			}
		})
	}
	reportLatency(b, "", idle, timeCalls(historyWindow, nil, leaseAndRelease))
	b.ReportMetric(float64(lists.Load()), "lists")
}

// retention waits a minute for the node's first check.
func (h historyBench) retention(b *testing.B) {
	n := h.start(b)
	var oldest api.JobList
	harness.Decode(b, n.Must(http.StatusOK, "GET", "/v1/jobs?order=oldest&limit=1", nil), &oldest)
	n.Stop()
	age := time.Since(oldest.Jobs[0].CreatedAt) - historyGap/2
	n = h.start(b, "--retention", age.Round(time.Second).String())
	defer n.Stop()
	awaitIdleCPU(n)
	idle := timeSubmits(n, time.Second, nil)
	before := finishedJobs(n)
	deleted := func() int { return before - finishedJobs(n) }
	harness.PollSlowly(b, harness.UpTimeout, "retention begins", func() string {
		if deleted() == 0 {
			return "no job is deleted"
		}
		return ""
	})
	rate := startRate(deleted)
	busy := timeSubmits(n, historyWindow, func() bool { return deleted() >= oldestJobs(h.size) })
	b.ReportMetric(rate(), "jobs/s")
	reportLatency(b, "", idle, busy)
}

func (h historyBench) cancel(b *testing.B) {
	n := h.start(b)
	defer n.Stop()
	count := min(100_000, h.size)
	n.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(programBatch("unwanted", count)))
	awaitIdleCPU(n)
	idle := timeSubmits(n, time.Second, nil)
	cancelled := func() int { return int(n.Status().AllKinds.Jobs.Cancelled) }
	rate := startRate(cancelled)
	var request sync.WaitGroup
	defer request.Wait()
	request.Go(func() { // the response takes up to a second
		body := strings.NewReader(`{"do":"cancel","filter":{"kind":"unwanted"}}`)
		if r, err := n.Ask("POST", "/v1/jobs/actions", body, "Content-Type", "application/json"); err != nil || r.Status/100 != 2 {
			b.Error(r, err)
		}
	})
	harness.Poll(b, harness.UpTimeout, "the action begins", func() string {
		if cancelled() == 0 {
			return "no job is cancelled"
		}
		return ""
	})
	busy := timeSubmits(n, historyWindow, func() bool { return cancelled() >= count })
	b.ReportMetric(rate(), "jobs/s")
	reportLatency(b, "", idle, busy)
}

// fillPeer fills an empty peer three times: without submits, and with submits at each node.
// The idle time is that of an empty pair.
func (h historyBench) fillPeer(b *testing.B) {
	p := newPair(b, "--workers", "0")
	idle := timeSubmits(p.a.Node, time.Second, nil)
	p.a.Stop()
	p.b.Stop()
	p.a.Dir = h.dir
	p.a.up()
	defer p.a.Stop()
	awaitIdleCPU(p.a.Node)
	total := finishedJobs(p.a.Node)
	isFull := func() bool { return finishedJobs(p.b.Node) >= total }
	fill := func(unit string, meanwhile func()) {
		p.b.wipe()
		p.b.launch()
		defer p.b.Stop()
		harness.Poll(b, harness.SyncTimeout, "the peer receives jobs", func() string {
			var s api.Status
			if err := p.b.Page("/status", &s); err != nil || s.AllKinds.Jobs.Completed+s.AllKinds.Jobs.Cancelled == 0 {
				return fmt.Sprint("no jobs; error: ", err)
			}
			return ""
		})
		rate := startRate(func() int { return finishedJobs(p.b.Node) })
		meanwhile()
		b.ReportMetric(rate(), unit)
	}
	fill("quiet-jobs/s", func() { timeCalls(historyWindow, isFull, func() { harness.Pause(100 * time.Millisecond) }) })
	fill("full-jobs/s", func() { reportLatency(b, "full-", idle, timeSubmits(p.a.Node, historyWindow, isFull)) })
	fill("empty-jobs/s", func() { reportLatency(b, "empty-", idle, timeSubmits(p.b.Node, historyWindow, isFull)) })
}

// floodPair sends batches from 16 clients to each node. The pair starts empty: filling a peer takes too long, and it is
// the writer's queue that makes a node fall behind.
func floodPair(b *testing.B) {
	p := newPair(b, "--workers", "0")
	ctx, cancel := context.WithTimeout(b.Context(), 2*historyWindow)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	batch := programBatch("flood", 20_000)
	rate := startRate(func() int { return int(p.a.Status().AllKinds.Jobs.Queued) })
	for _, n := range p.nodes() {
		for range 16 {
			clients.Go(func() {
				for ctx.Err() == nil {
					r, err := n.Do(ctx, n.URL("/v1/jobs/batch"), "POST", strings.NewReader(batch))
					if err != nil || r.Status != http.StatusOK { // an overloaded node may refuse
						harness.Pause(100 * time.Millisecond)
					}
				}
			})
		}
	}
	var one, both longestSpan
	for ctx.Err() == nil {
		isABehind := p.a.Status().State == api.NodeBehind
		isBBehind := p.b.Status().State == api.NodeBehind
		one.observe(isABehind || isBBehind)
		both.observe(isABehind && isBBehind)
		harness.Pause(50 * time.Millisecond)
	}
	b.ReportMetric(rate(), "jobs/s")
	reportMillis(b, "any-behind", one.longest)
	reportMillis(b, "both-behind", both.longest)
}

// longestSpan finds the longest time for which a sampled condition held.
type longestSpan struct {
	since   time.Time // zero while the condition is false
	longest time.Duration
}

func (s *longestSpan) observe(holds bool) {
	if !s.since.IsZero() {
		s.longest = max(s.longest, time.Since(s.since))
	}
	if holds {
		s.since = cmp.Or(s.since, time.Now())
	} else {
		s.since = time.Time{}
	}
}

// programBatch returns the body of a batch of count jobs.
func programBatch(kind string, count int) string {
	return strings.Repeat(fmt.Sprintf(`{"kind":%q,"data":"aGVsbG8="}`+"\n", kind), count)
}

func finishedJobs(n *harness.Node) int {
	s := n.Status().AllKinds.Jobs
	return int(s.Completed + s.Failed + s.Cancelled)
}

// awaitIdleCPU waits for the end of the background work that follows a start.
func awaitIdleCPU(n *harness.Node) {
	harness.Poll(n.T, harness.UpTimeout, n.Name+" is idle", func() string {
		before := n.CPUTime()
		harness.Pause(500 * time.Millisecond)
		if used := n.CPUTime() - before; used > 0.025 {
			return fmt.Sprintf("%.2f s of CPU time in 0.5 s", used)
		}
		return ""
	})
}

// timeSubmits is timeCalls for single submits.
func timeSubmits(n *harness.Node, limit time.Duration, isDone func() bool) []time.Duration {
	return timeCalls(limit, isDone, func() { n.Submit("celery.queue0", celeryMessage(time.Now().String())) })
}

// timeCalls repeats call until limit has passed or the optional isDone returns true, and returns the durations.
// It pauses between calls, so that a short gap in the background work does not supply most of the samples.
func timeCalls(limit time.Duration, isDone func() bool, call func()) (took []time.Duration) {
	checkedAt := time.Now()
	for end := time.Now().Add(limit); time.Now().Before(end); {
		begin := time.Now()
		call()
		took = append(took, time.Since(begin))
		if isDone != nil && time.Since(checkedAt) > 200*time.Millisecond {
			if isDone() {
				break
			}
			checkedAt = time.Now()
		}
		harness.Pause(rand.N(40 * time.Millisecond))
	}
	return took
}

// startRate returns a function that gives the growth of count per second from now on.
func startRate(count func() int) func() float64 {
	first := count()
	begin := time.Now()
	return func() float64 { return float64(count()-first) / time.Since(begin).Seconds() }
}

func reportLatency(b *testing.B, prefix string, idle, busy []time.Duration) {
	reportMillis(b, "idle", percentile(idle, 0.5))
	reportMillis(b, prefix+"p50", percentile(busy, 0.5))
	reportMillis(b, prefix+"p99", percentile(busy, 0.99))
	reportMillis(b, prefix+"max", percentile(busy, 1))
}

func reportMillis(b *testing.B, name string, d time.Duration) {
	b.ReportMetric(d.Seconds()*1000, name+"-ms")
}
