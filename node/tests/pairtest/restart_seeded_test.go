package pairtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	restartsPerSeed = 6
	// maxOpenJobs bounds the jobs of a kind that have been submitted and have not started.
	maxOpenJobs = 4
	// maxStartDelay is below the 5 s for which an abandoned claim or permit blocks a job.
	maxStartDelay = 4 * time.Second
)

// TestRestarts_seeded stops and starts the nodes at random moments, under clients that know both.
//
// Guarantee: restarts.
func TestRestarts_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	conditions := []struct{ roundTrip, commit time.Duration }{
		{40 * time.Millisecond, 0},
		{0, 20 * time.Millisecond},
		{40 * time.Millisecond, 10 * time.Millisecond},
		{0, 0},
	}
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 80)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := conditions[(seed-1)%len(conditions)]
			err := runVirtualPair(t, seed, func(p *virtualPair) {
				p.setRoundTrip(c.roundTrip)
				restartUnderLoad(p, c.commit)
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func restartUnderLoad(p *virtualPair, commitTime time.Duration) {
	p.x.setCommitTime(commitTime)
	p.y.setCommitTime(commitTime)
	l := newRestartLoad(p)
	producing, stopProducing := context.WithCancel(p.ctx)
	defer stopProducing()
	working, stopWorking := context.WithCancel(p.ctx)
	defer stopWorking()
	l.start(producing, working)

	millis := func(most int) time.Duration {
		return time.Duration(p.rng.Int64N(int64(most) * int64(time.Millisecond)))
	}
	for range restartsPerSeed {
		p.sleep(200*time.Millisecond + millis(500))
		n := pick(p.rng, p.nodes()...)
		took := n.shutDown()
		p.require(took < time.Second, "the shutdown of %s took %v", n, took)

		p.sleep(pick(p.rng, 0, millis(300), 300*time.Millisecond+millis(700)))
		n.setCommitTime(0)
		n.start()
		p.sleep(10 * time.Millisecond)
		n.setCommitTime(commitTime)

		p.await("both nodes are in sync", func() bool { return p.x.isInSync() && p.y.isInSync() })
		l.check()
	}

	stopProducing()
	p.await("each job has run, and each result has arrived", l.isDrained)
	stopWorking()
	l.clients.Wait()
	l.check()
	p.require(len(l.starts) >= 50 && len(l.deliveries) >= 50, "got only %d starts and %d results", len(l.starts), len(l.deliveries))
}

// restartLoad is producers, workers and consumers at both nodes.
type restartLoad struct {
	p       *virtualPair
	http    *http.Client
	clients sync.WaitGroup

	mu         sync.Mutex // guards the rest
	programs   []jobs.ID  // acknowledged
	hashes     []jobs.ID  // likewise
	open       map[string]int
	starts     map[jobs.ID]int
	deliveries map[jobs.ID]int
	faults     []string
}

func newRestartLoad(p *virtualPair) *restartLoad {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == p.x.cfg.Advertise {
			return p.x.connect(ctx, nil)
		}
		return p.y.connect(ctx, nil)
	}
	return &restartLoad{
		p: p, http: &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 32}},
		open: map[string]int{}, starts: map[jobs.ID]int{}, deliveries: map[jobs.ID]int{},
	}
}

func (l *restartLoad) start(producing, working context.Context) {
	_, err := l.p.x.client.SetLimit(l.p.ctx, "limited", api.KindLimit{Concurrency: 2})
	l.p.must(err)

	for _, n := range l.p.nodes() {
		for _, kind := range []string{"plain", "limited", "ordered"} {
			l.repeat(producing, n, func(c *client.Client) error { return l.submit(c, kind) })
			l.repeat(working, n, func(c *client.Client) error { return l.work(c, kind, n) })
		}
		l.repeat(producing, n, l.enqueue)
		l.repeat(working, n, func(c *client.Client) error { return l.compute(c, n) })
		l.repeat(working, n, l.consume)
		l.repeat(working, n, l.consume)
	}
	l.p.pending.Go(l.clients.Wait)
}

// repeat calls f until ctx is done. Each call has a new client, which tries n first.
func (l *restartLoad) repeat(ctx context.Context, n *virtualNode, f func(*client.Client) error) {
	rest := 20*time.Millisecond + time.Duration(l.p.rng.Int64N(int64(30*time.Millisecond)))
	l.clients.Go(func() {
		for ctxtime.Sleep(ctx, rest) == nil {
			c := &client.Client{URLs: []string{n.cfg.Advertise, n.peer.cfg.Advertise}, HTTP: l.http}
			if err := f(c); err != nil {
				l.locked(func() { l.failf("a client of %s got an error: %v", n, err) })
			}
			c.Close()
		}
	})
}

func (l *restartLoad) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// failf records a broken promise; mu is held.
func (l *restartLoad) failf(format string, args ...any) {
	l.p.logf(format, args...)
	l.faults = append(l.faults, fmt.Sprintf(format, args...))
}

// submit submits a job whose input is the time, unless the kind has enough open jobs.
func (l *restartLoad) submit(c *client.Client, kind string) error {
	hasRoom := false
	l.locked(func() {
		hasRoom = l.open[kind] < maxOpenJobs
		if hasRoom {
			l.open[kind]++
		}
	})
	if !hasRoom {
		return nil
	}

	task := client.Task{Kind: kind, Input: client.Bytes(time.Now().AppendFormat(nil, time.RFC3339Nano))}
	if kind == "ordered" {
		task.Group = "group"
	}
	v, err := c.Submit(l.p.ctx, task)
	if err == nil {
		l.locked(func() { l.programs = append(l.programs, v.ID) })
	}
	return err
}

func (l *restartLoad) work(c *client.Client, kind string, n *virtualNode) error {
	options := client.WorkOptions{Worker: kind + n.String(), Wait: time.Second}
	_, err := c.Work(l.p.ctx, kind, options, func(_ context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
		text, err := io.ReadAll(input)
		if err != nil {
			return nil, err
		}
		submittedAt, err := time.Parse(time.RFC3339Nano, string(text))
		if err != nil {
			return nil, err
		}

		l.locked(func() {
			l.starts[job.ID]++
			if l.starts[job.ID] > 1 || job.Attempt > 1 {
				l.failf("%s job %s was leased twice", kind, job.ID)
				return
			}
			l.open[kind]--
			if delay := time.Since(submittedAt); delay > maxStartDelay {
				l.failf("%s job %s has waited for %v", kind, job.ID, delay)
			}
		})
		return nil, nil
	})
	return err
}

// enqueue submits a hash job that is complete at once, and one that needs a worker.
func (l *restartLoad) enqueue(c *client.Client) error {
	for _, iterations := range []uint64{1, 2} {
		data := client.Bytes(fmt.Append(nil, time.Now().UnixNano(), c.URLs, iterations))
		id, _, err := c.Enqueue(l.p.ctx, data, iterations, client.EnqueueOptions{})
		if err != nil {
			return err
		}
		l.locked(func() { l.hashes = append(l.hashes, id) })
	}
	return nil
}

// compute works on hash jobs. Like the real worker, it just tries again after an error.
func (l *restartLoad) compute(c *client.Client, n *virtualNode) error {
	w := jobstest.Elsewhere("at-" + n.String())
	leases, _ := c.Lease(l.p.ctx, w, jobs.Capacity{Jobs: 8, Iterations: 1 << 40, Wait: 200 * time.Millisecond})
	var reports []jobs.Report
	for _, lease := range leases {
		value := jobstest.ComputeOn(lease.Start.Value, lease.Start.Done, lease.Iterations)
		reports = append(reports, jobs.Report{
			LeaseRef: lease.LeaseRef, V1: lease.V1, Iterations: lease.Iterations, Ticket: lease.Ticket,
			Kind: jobs.ReportValue, Progress: jobs.Progress{Done: lease.Iterations, Value: value},
		})
	}
	if len(reports) > 0 {
		_, _ = c.Report(l.p.ctx, w, reports)
	}
	return nil
}

func (l *restartLoad) consume(c *client.Client) error {
	results, err := c.Consume(l.p.ctx, 5, "")
	l.locked(func() {
		for _, r := range results {
			l.deliveries[r.ID]++
			if l.deliveries[r.ID] > 1 {
				l.failf("result %s has arrived twice", r.ID)
			}
		}
	})
	return err
}

// isDrained reports whether all acknowledged jobs have started or were delivered.
func (l *restartLoad) isDrained() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return hasAll(l.starts, l.programs) && hasAll(l.deliveries, l.hashes)
}

func hasAll(counts map[jobs.ID]int, ids []jobs.ID) bool {
	for _, id := range ids {
		if counts[id] == 0 {
			return false
		}
	}
	return true
}

func (l *restartLoad) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.p.require(len(l.faults) == 0, "%s", strings.Join(l.faults, "; "))
}
