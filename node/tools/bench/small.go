package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/client"
)

// SmallParts lists the parts that measure a queue of small jobs, each on one node and on a pair.
func SmallParts() (parts []Part) {
	for _, w := range []struct {
		name, summary string
		run           func(*smallBench, context.Context) error
	}{
		{"submit", "20,000 jobs, one per request, from 32 producers", (*smallBench).measureSubmit},
		{"batch", "50,000 jobs in batches of 500, from 4 producers", (*smallBench).measureBatchSubmit},
		{"serve", "drain 20,000 jobs with the Go client's Serve, 50 at a time", (*smallBench).measureServe},
		{"plain", "drain 20,000 jobs with 50 workers and two requests per job", (*smallBench).measureSingleLeases},
		{"bulk", "drain 20,000 jobs with the batch routes, 50 per request", (*smallBench).measureBatchLeases},
		{"latency", "from submit to start for 200 jobs, with 50 idle workers", (*smallBench).measureLatency},
		{"waiting", "memory and disk with 200,000 waiting jobs", (*smallBench).measureBacklog},
		{"ungrouped", "drain 100,000 jobs without a group, as serve does", (*smallBench).measureUngrouped},
		{"groups", "drain 100,000 jobs in 10,000 groups, as serve does", (*smallBench).measureGroups},
		{"one-group", "drain 2,000 jobs of a single group", (*smallBench).measureOneGroup},
		{"new-group", "from submit to start for 200 new groups, while 16 groups of 1 ms jobs fill 8 slots", (*smallBench).measureNewGroupLatency},
		{"waiting-groups", "memory and disk with 200,000 waiting jobs, each in its own group", (*smallBench).measureGroupedBacklog},
	} {
		parts = append(parts,
			Part{w.name, w.summary, onNodes(w.run, "a")},
			Part{w.name + "-pair", "the same on a pair", onNodes(w.run, "a", "b")})
	}
	return parts
}

const (
	drainedJobs = 20_000  // size of the backlog that workers finish in the parts serve, plain and bulk
	waitingJobs = 200_000 // size of the backlog for the memory and disk figures
)

// smallBench is the state of one part of SmallParts.
type smallBench struct {
	*programBench
	nodes  []*child
	url    string // URL of the node that gets the load
	acks   ackCounter
	serial atomic.Int64 // serial number of the latest input

	numGroups int // number of groups over which new jobs are spread; 0 means no groups
}

// onNodes returns a part that runs a workload on new nodes with the given names.
func onNodes(workload func(*smallBench, context.Context) error, names ...string) func(*programBench, context.Context) error {
	return func(b *programBench, ctx context.Context) error {
		s := &smallBench{programBench: b}
		s.acks.next = &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}
		s.client = &http.Client{Transport: &s.acks}
		defer s.acks.next.CloseIdleConnections()
		var join []string
		for _, name := range names {
			args := append([]string{"--name", name, "--data-dir", filepath.Join("data", name)}, join...)
			node, gossip, err := s.launchNode(ctx, "http", args...)
			if err != nil {
				return err
			}
			s.nodes = append(s.nodes, node)
			join = []string{"--join", gossip}
		}
		s.url = s.nodes[0].url
		if s.isPair() {
			if err := s.waitInSync(ctx, s.nodes); err != nil {
				return err
			}
		}
		if err := workload(s, ctx); err != nil {
			return err
		}
		return s.stopNodes()
	}
}

func (s *smallBench) isPair() bool { return len(s.nodes) == 2 }

func (s *smallBench) stopNodes() (err error) {
	s.acks.next.CloseIdleConnections() // an unused connection would delay the shutdown
	for _, node := range s.nodes {
		err = errors.Join(err, node.stop())
	}
	return err
}

func (s *smallBench) cpuSeconds() (sum float64) {
	for _, node := range s.nodes {
		sum += node.cpuSeconds()
	}
	return sum
}

// measureThroughput runs the function load until the nodes have acknowledged n jobs, and adds the figures.
func (s *smallBench) measureThroughput(ctx context.Context, n int, load func(context.Context)) error {
	s.acks.reset()
	loading, stop := context.WithCancel(ctx)
	var loader sync.WaitGroup
	defer loader.Wait()
	defer stop()
	serverCPU, clientCPU := s.cpuSeconds(), cpuSeconds(os.Getpid())
	begin := time.Now()
	loader.Go(func() { load(loading) })
	if err := waitUntil(ctx, "jobs", n, s.acks.all.Load); err != nil {
		return err
	}
	took := time.Since(begin).Seconds()
	s.add(Figure{Name: "throughput", Value: float64(n) / took, Unit: "jobs/s", Note: fmt.Sprintf("%d jobs in %.2f s", n, took)})
	s.add(Figure{Name: "server CPU", Value: (s.cpuSeconds() - serverCPU) * 1e3 / float64(n), Unit: "ms CPU/job"})
	s.add(Figure{Name: "client CPU", Value: (cpuSeconds(os.Getpid()) - clientCPU) * 1e3 / float64(n), Unit: "ms CPU/job"})
	s.addDurability()
	return nil
}

func (s *smallBench) addDurability() {
	if s.isPair() {
		all, both := s.acks.all.Load(), s.acks.both.Load()
		s.add(Figure{Name: "durable on both", Value: 100 * float64(both) / float64(all), Unit: "%",
			Note: fmt.Sprintf("%d of %d acknowledged by one node only", all-both, all)})
	}
}

// repeat returns a load, a function that keeps the nodes busy. It calls step from several goroutines until its context
// ends, or until step returns io.EOF. Any other error fails the part.
func (s *smallBench) repeat(goroutines int, step func(context.Context) error) func(context.Context) {
	return func(ctx context.Context) {
		var wg sync.WaitGroup
		for range goroutines {
			wg.Go(func() {
				var err error
				for err == nil {
					err = step(ctx)
				}
				if err != io.EOF && ctx.Err() == nil {
					s.fail(err)
				}
			})
		}
		wg.Wait()
	}
}

// producers returns a load that submits n jobs, at most size per request.
func (s *smallBench) producers(goroutines, n, size int) func(context.Context) {
	var claimed atomic.Int64
	return s.repeat(goroutines, func(ctx context.Context) error {
		left := n + size - int(claimed.Add(int64(size)))
		switch {
		case left <= 0:
			return io.EOF
		case size == 1:
			return s.submitOne(ctx)
		}
		return s.submitMany(ctx, min(left, size))
	})
}

// fill submits n jobs, and waits until every node has them.
func (s *smallBench) fill(ctx context.Context, n int) error {
	s.producers(4, n, 500)(ctx)
	last := s.nodes[len(s.nodes)-1]
	return waitUntil(ctx, "jobs were queued", n, func() int64 { return s.status(ctx, last).AllKinds.Jobs.Queued })
}

// drain measures how fast workers finish a backlog.
func (s *smallBench) drain(ctx context.Context, n int, workers func(context.Context)) error {
	if err := s.fill(ctx, n); err != nil {
		return err
	}
	return s.measureThroughput(ctx, n, workers)
}

func (s *smallBench) measureSubmit(ctx context.Context) error {
	n := s.scaled(20_000)
	return s.measureThroughput(ctx, n, s.producers(32, n, 1))
}

func (s *smallBench) measureBatchSubmit(ctx context.Context) error {
	n := s.scaled(50_000)
	return s.measureThroughput(ctx, n, s.producers(4, n, 500))
}

// clientWorkers returns a load that runs jobs with the Go client.
func (s *smallBench) clientWorkers(slots int, handle client.Handler) func(context.Context) {
	c := &client.Client{URLs: []string{s.url}, HTTP: s.client}
	return func(ctx context.Context) {
		if err := c.Serve(ctx, smallKind, client.ServeOptions{Concurrency: slots}, handle); err != nil {
			s.fail(err)
		}
	}
}

func discardInput(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
	_, err := io.Copy(io.Discard, input)
	return nil, err
}

func (s *smallBench) measureServe(ctx context.Context) error {
	return s.drain(ctx, s.scaled(drainedJobs), s.clientWorkers(smallWorkers, discardInput))
}

func (s *smallBench) measureSingleLeases(ctx context.Context) error {
	return s.drain(ctx, s.scaled(drainedJobs), s.repeat(smallWorkers, func(ctx context.Context) error { return s.workOne(ctx, func() {}) }))
}

func (s *smallBench) measureBatchLeases(ctx context.Context) error {
	return s.drain(ctx, s.scaled(drainedJobs), s.repeat(1, s.workMany))
}

func (s *smallBench) measureLatency(ctx context.Context) error {
	n := s.scaled(200)
	started := make(chan time.Time, n)
	work := func(ctx context.Context) error { return s.workOne(ctx, func() { started <- time.Now() }) }
	ctx, stop := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	workers.Go(func() { s.repeat(smallWorkers, work)(ctx) })
	var took []time.Duration
	pause := 500 * time.Millisecond // give the workers time to connect
	for range n {
		if err := ctxtime.Sleep(ctx, pause); err != nil {
			return err
		}
		d, err := timeToStart(ctx, started, func() error { return s.submitOne(ctx) })
		if err != nil {
			return err
		}
		took = append(took, d)
		pause = 10*time.Millisecond + rand.N(5*time.Millisecond)
	}
	s.addLatency(took)
	return nil
}

// timeToStart calls submit, and returns how long the job took to start.
func timeToStart(ctx context.Context, started <-chan time.Time, submit func() error) (time.Duration, error) {
	begin := time.Now()
	if err := submit(); err != nil {
		return 0, err
	}
	select {
	case at := <-started:
		return at.Sub(begin), nil
	case <-time.After(time.Minute):
		return 0, errors.New("a job did not start within a minute")
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (s *smallBench) addLatency(took []time.Duration) {
	n := len(took)
	slices.Sort(took)
	s.add(Figure{Name: "submit to start, p50", Value: milliseconds(took[(n-1)/2]), Unit: "ms",
		Note: fmt.Sprintf("%d jobs, p99 %.2f ms", n, milliseconds(took[(n-1)*99/100]))})
	s.addDurability()
}

func (s *smallBench) measureBacklog(ctx context.Context) error {
	n := s.scaled(waitingJobs)
	if err := s.fill(ctx, n); err != nil {
		return err
	}
	var memory float64
	for _, node := range s.nodes {
		memory += float64(node.rssBytes())
	}
	if memory == 0 {
		memory = math.NaN()
	}
	if err := s.stopNodes(); err != nil {
		return err
	}
	disk, err := treeSize(filepath.Join(s.Dir, "data"))
	s.add(Figure{Name: "server memory", Value: memory / 1e6, Unit: "MB", Note: fmt.Sprintf("resident, right after %d submits", n)})
	s.add(Figure{Name: "disk", Value: float64(disk) / float64(n), Unit: "bytes/job", Note: "data directories after shutdown"})
	s.addDurability()
	return err
}

// treeSize returns the total size of the files below dir.
func treeSize(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return err
	})
	return size, err
}
