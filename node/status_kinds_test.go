package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/rights"
)

// kindsLoad is a backlog of many kinds. Each owner has a group in each kind, with a released job and a held one.
type kindsLoad struct {
	owners  []string
	workers []string // for each worker, the owner that it serves
	// asksByKind makes the workers name each kind. Otherwise they ask for all jobs of their owner.
	asksByKind bool
}

var kindsLoads = map[string]kindsLoad{
	"no_workers":    {owners: []string{"ann"}},
	"shared_worker": {owners: []string{""}, workers: []string{""}, asksByKind: true},
	"own_worker":    {owners: []string{"ann"}, workers: []string{"ann"}},
	"other_workers": {owners: []string{"ann"}, workers: []string{"bob", "cara", "dan"}},
	"fifty_workers": {owners: []string{"ann"}, workers: slices.Repeat([]string{"ann"}, 50)},
	"three_owners":  {owners: []string{"ann", "bob", "cara"}, workers: []string{"ann", "bob"}},
}

// loadedNode is a node that does not run, so that it does nothing but answer requests.
type loadedNode struct {
	*Node
	tb      testing.TB
	elapsed atomic.Int64 // a time.Duration
	lastID  int
}

func newLoadedNode(tb testing.TB, load kindsLoad, kinds int) *loadedNode {
	n := &loadedNode{tb: tb}
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	now := func() time.Time { return start.Add(time.Duration(n.elapsed.Load())) }
	n.Node = openNode(tb, Parts{Now: now, StoreDSN: "&_pragma=synchronous(OFF)"}, func(c *Config) { c.Gossip = "127.0.0.1:0" })
	tb.Cleanup(func() { jobstest.Check(n.tb, n.Run(tb.Context())) }) // the context is done, so Run only shuts down

	for w, owner := range load.workers {
		q := jobs.LeaseQuery{Worker: fmt.Sprint("worker-", w)}
		for i := 0; load.asksByKind && i < kinds; i++ {
			q.Kinds = append(q.Kinds, fmt.Sprint("k", i))
		}
		_, err := n.tasks.Dispatcher.Lease(rights.WithView(tb.Context(), owner), q)
		jobstest.Check(n.tb, err)
	}
	var first []jobs.ID
	for _, owner := range load.owners {
		first = append(first, n.submitToEachKind(owner, kinds)...)
		n.submitToEachKind(owner, kinds)
		n.submitToEachKind(owner, kinds)
	}
	n.elapsed.Add(int64(time.Second))
	_, err := n.queue.Cancel(tb.Context(), first, false, jobs.AckDefault)
	jobstest.Check(n.tb, err)
	return n
}

func (n *loadedNode) submitToEachKind(owner string, kinds int) (ids []jobs.ID) {
	var orders []jobs.TaskSpec
	for i := range kinds {
		n.lastID++
		id, kind := jobs.KeyID("", "", fmt.Sprint(n.lastID)), fmt.Sprint("k", i)
		ids = append(ids, id)
		orders = append(orders, jobs.TaskSpec{ID: id, Owner: owner, Action: jobs.Action{Kind: kind}, Tags: jobs.Tags{Run: "r"}, Group: jobs.Group{Key: kind}})
	}
	outcomes, err := n.tasks.Dispatcher.Submit(n.tb.Context(), orders, jobs.AckDefault)
	jobstest.Check(n.tb, err)
	for _, o := range outcomes {
		jobstest.Check(n.tb, o.Err)
	}
	return ids
}

// expireCaches moves the clock back or forth, so that cached figures expire and the workers stay present.
func (n *loadedNode) expireCaches() {
	const early, late = int64(2 * time.Second), int64(4 * time.Second)
	if !n.elapsed.CompareAndSwap(early, late) {
		n.elapsed.Store(early)
	}
}

func (n *loadedNode) get(ctx context.Context, path string) {
	w := httptest.NewRecorder()
	n.api.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "http://127.0.0.1"+path, nil))
	if w.Code != http.StatusOK {
		n.tb.Fatalf("GET %s: %d %s", path, w.Code, w.Body)
	}
}

// queryCounter is a context that counts how often it is consulted, which every query does at least once.
// The driver also does so for each row of a query that is not prepared.
type queryCounter struct {
	context.Context
	calls atomic.Int64
}

func (c *queryCounter) Done() <-chan struct{} {
	c.calls.Add(1)
	return c.Context.Done()
}

func (c *queryCounter) Err() error {
	c.calls.Add(1)
	return c.Context.Err()
}

func (n *loadedNode) countQueries(path string) int64 {
	n.expireCaches()
	ctx := &queryCounter{Context: n.tb.Context()}
	n.get(ctx, path)
	return ctx.calls.Load()
}

func TestStatus_queriesDoNotGrowWithTheKinds(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	const few, many = 51, 81 // both exceed the kinds that /metrics lists one by one
	for _, name := range []string{"no_workers", "shared_worker", "own_worker", "other_workers"} {
		t.Run(name, func(t *testing.T) {
			small, large := newLoadedNode(t, kindsLoads[name], few), newLoadedNode(t, kindsLoads[name], many)
			for _, path := range []string{"/readyz", "/v1/status", "/metrics"} {
				if more := large.countQueries(path) - small.countQueries(path); more >= (many-few)/2 {
					t.Errorf("%s consults its context %d more times for %d more kinds", path, more, many-few)
				}
			}
		})
	}
}

// BenchmarkManyKinds measures what monitoring, the dashboard and the fleet read of 1,000 kinds.
func BenchmarkManyKinds(b *testing.B) {
	paths := map[string]string{"readyz": "/readyz", "status": "/v1/status", "metrics": "/metrics", "kinds": "/v1/kinds?limit=200"}
	for _, load := range slices.Sorted(maps.Keys(kindsLoads)) {
		b.Run(load, func(b *testing.B) {
			n := newLoadedNode(b, kindsLoads[load], 1000)
			for _, name := range slices.Sorted(maps.Keys(paths)) {
				benchmarkCPU(b, name, func() {
					n.expireCaches()
					n.get(b.Context(), paths[name])
				})
			}
			benchmarkCPU(b, "backlog", func() {
				_, err := n.tasks.Workers.Backlog(b.Context())
				jobstest.Check(n.tb, err)
			})
		})
	}
}

// benchmarkCPU runs f as a sub-benchmark that also reports CPU time, which other processes disturb less.
func benchmarkCPU(b *testing.B, name string, f func()) {
	b.Run(name, func(b *testing.B) {
		cpuTime := func() time.Duration {
			var usage syscall.Rusage
			if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
				b.Fatal(err)
			}
			return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
		}
		start := cpuTime()
		for b.Loop() {
			f()
		}
		b.ReportMetric((cpuTime()-start).Seconds()*1000/float64(b.N), "cpu-ms/op")
	})
}
