package pairtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/space"
	"workmanager/jobs/store/dbtest"
	"workmanager/web/client"
)

const (
	kib = 1 << 10
	mib = 1 << 20

	backlogKind = "backlog"
	// submitPause is longer than a node caches its disk usage.
	submitPause = 250 * time.Millisecond
	// maxSubmits ends the filling of a node that refuses nothing.
	maxSubmits = 400
	// callerPause is no divisor of a worker's delays, so that the calls do not coincide.
	callerPause = 17 * time.Millisecond
	// shortLease is the lease of jobs that outlast it.
	shortLease = 2 * time.Second
)

// workload describes the jobs of a backlog.
type workload struct {
	name          string
	isHash        bool
	batch         int // jobs per submit
	input, output int // the most bytes per job
	outlastsLease bool
	followUps     int // the steps that follow each job, one after the other; it needs an owner
}

// backlog is the jobs with which a test fills one node or a pair. It submits them to node x.
type backlog struct {
	*virtualPair
	workload
	running []*virtualNode
	owner   string // the client that submits; "" for an operator

	accepted    []jobs.ID          // with the follow-ups that they will submit
	stopCallers context.CancelFunc // see startCallers

	mu   sync.Mutex      // guards runs
	runs map[jobs.ID]int // how often each job has started

	stepsLeft sync.Map // by the ID of each follow-up, the steps that follow it
}

// newBacklog gives each node the default limits and an empty disk of 1 GiB. It starts no node.
func newBacklog(p *virtualPair, w workload, nodes int) *backlog {
	b := &backlog{virtualPair: p, workload: w, running: p.nodes()[:nodes], runs: map[jobs.ID]int{}}
	for _, n := range p.nodes() {
		n.cfg.Limits = jobs.DefaultLimits()
	}
	b.setDisks(1024*mib, 0)
	return b
}

// setDisks gives each node a disk on which other files take otherBytes. It must precede start.
func (b *backlog) setDisks(total, otherBytes int64) {
	for _, n := range b.nodes() {
		n.disk = &sizedDisk{dir: n.cfg.DataDir, total: total}
		n.disk.otherBytes.Store(otherBytes)
	}
}

// setLimits changes the limits of each node from its next start.
func (b *backlog) setLimits(change func(*jobs.Limits)) {
	for _, n := range b.nodes() {
		change(&n.cfg.Limits)
	}
}

func (b *backlog) start() {
	if len(b.running) == 1 {
		dbtest.Init(b.t, b.x.cfg.DataDir)
		b.x.start()
		return
	}

	b.x.replaceDisk()
	b.y.replaceDisk()
	b.settle()
}

// fill submits jobs until not even a small one is accepted, and returns the refusal.
func (b *backlog) fill() error {
	batch, input := b.batch, b.input
	hasWaited := false
	for range maxSubmits {
		err := b.submit(batch, input)
		b.sleep(submitPause)

		switch {
		case err == nil:
			hasWaited = false
		case input > 4*blobstore.SmallBytes:
			input /= 2
		case !hasWaited: // the node may still free space, such as that of its WAL
			b.sleep(time.Second)
			hasWaited = true
		default:
			b.logf("%d jobs were accepted, and then: %v", len(b.accepted), err)
			return err
		}
	}
	panic(violation(fmt.Sprintf("got no lasting refusal in %d submits", maxSubmits)))
}

// submit submits count jobs with different inputs, and returns the last refusal.
func (b *backlog) submit(count, inputBytes int) (refusal error) {
	if b.owner != "" {
		id, err := b.submitAs(b.owner, backlogKind, inputBytes)
		for step := 0; err == nil && step <= b.followUps; step++ {
			b.accepted = append(b.accepted, id)
			id = nextStep(id)
		}
		return err
	}

	batch := make([]client.Submission, count)
	for i := range batch {
		batch[i] = client.Submission{Data: b.newBlob(inputBytes), Iterations: 2}
		if !b.isHash {
			batch[i].Task = &client.Task{Kind: backlogKind}
		}
	}

	c := b.x.newClient()
	c.Rounds = 1
	defer c.HTTP.CloseIdleConnections()
	for s, err := range c.Batch(b.ctx, slices.Values(batch), jobs.AckDefault) {
		switch {
		case err != nil:
			return err
		case s.Err != nil:
			refusal = s.Err
		default:
			b.accepted = append(b.accepted, s.ID)
		}
	}
	return refusal
}

// submitAs submits a job of the given client. It bypasses HTTP, because these nodes have no tokens.
func (b *backlog) submitAs(owner, kind string, inputBytes int) (jobs.ID, error) {
	input, err := b.x.tasks.Blobs.Receive(b.ctx, bytes.NewReader(b.newBlob(inputBytes)))
	if err != nil {
		return jobs.ID{}, err
	}
	defer input.Release()

	order := jobs.TaskSpec{ID: jobs.KeyID("", owner, fmt.Sprint(b.blobs)), Owner: owner, Action: jobs.Action{Kind: kind}, Input: input}
	_, err = single(b.x.tasks.Dispatcher.Submit(b.ctx, []jobs.TaskSpec{order}, jobs.AckDefault))
	return order.ID, err
}

// newClient returns a client of n with its own connections. It also reaches the peer, which a worker discovers.
func (n *virtualNode) newClient() *client.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == n.peer.cfg.Advertise {
			return n.peer.connect(ctx, nil)
		}
		return n.connect(ctx, nil)
	}
	return &client.Client{URLs: n.client.URLs, HTTP: &http.Client{Transport: &http.Transport{DialContext: dial}}}
}

// startCallers submits a backlog. Then each of count callers repeats call, whatever its response, until stopCallers.
func (b *backlog) startCallers(count int, call func(last jobs.ID) (method, path string, body []byte)) {
	b.must(b.submit(24, b.input))
	method, path, body := call(b.accepted[len(b.accepted)-1])
	ctx, cancel := context.WithCancel(b.ctx)
	b.stopCallers = cancel

	for _, n := range b.running {
		for range count {
			c := n.newClient()
			b.pending.Go(func() {
				for ctx.Err() == nil {
					req := jobstest.Must(http.NewRequestWithContext(ctx, method, c.URLs[0]+path, bytes.NewReader(body)))
					if resp, err := c.HTTP.Do(req); err == nil {
						_, _ = io.Copy(io.Discard, resp.Body) // for the reuse of the connection
						_ = resp.Body.Close()
					}
					time.Sleep(callerPause)
				}
			})
		}
	}
	b.sleep(3 * time.Second) // uses up the burst of a rate limit
}

// startWorkers runs a worker at each node until the test ends.
func (b *backlog) startWorkers() {
	b.logf("start the workers")
	for _, n := range b.running {
		c, name := n.newClient(), "worker-"+n.String()
		b.pending.Go(func() {
			var err error
			if b.isHash {
				err = hashworker.Run(b.ctx, hashworker.Config{Name: name, Instance: name, Cores: 1}, countingSource{c, b})
			} else {
				options := client.ServeOptions{Worker: name, Concurrency: 2, Log: slog.New(slog.DiscardHandler)}
				if b.outlastsLease {
					options.Lease = shortLease
				}
				err = c.Serve(b.ctx, backlogKind, options, b.handle)
			}

			if b.ctx.Err() == nil {
				b.t.Errorf("%s has ended: %v", name, err)
			}
		})
	}
}

// handle returns an output that no other job has. A smaller input gives a smaller output.
func (b *backlog) handle(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
	b.countRun(job.ID)
	time.Sleep(10 * time.Millisecond) // so that the nodes measure their disks again
	if b.outlastsLease {
		time.Sleep(shortLease * 3 / 2)
	}

	inputBytes, err := io.Copy(io.Discard, input)
	if err == nil {
		err = b.submitNextStep(ctx, job.ID, int(inputBytes))
	}
	size := int(inputBytes) * b.output / b.input
	id := job.ID.String()
	return strings.NewReader(id + strings.Repeat(".", size-len(id))), err
}

// nextStep returns the ID of the follow-up that a job submits.
func nextStep(id jobs.ID) jobs.ID { return jobs.KeyID("", "step", id.String()) }

// submitNextStep submits the follow-up of a job, if it has one. It retries for 30 s, as the Python client does.
func (b *backlog) submitNextStep(ctx context.Context, id jobs.ID, inputBytes int) (err error) {
	left := b.followUps
	if n, ok := b.stepsLeft.Load(id); ok {
		left = n.(int)
	}
	if left == 0 {
		return nil
	}

	ctx = space.WithPurpose(ctx, space.FollowUp)
	order := jobs.TaskSpec{ID: nextStep(id), Owner: b.owner, Action: jobs.Action{Kind: backlogKind}}
	b.stepsLeft.Store(order.ID, left-1)
	for range 30 {
		order.Input, err = b.x.tasks.Blobs.Receive(ctx, strings.NewReader(fmt.Sprintf("%-*s", inputBytes, order.ID)))
		if err == nil {
			_, err = single(b.x.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{order}, jobs.AckDefault))
			order.Input.Release()
		}
		if err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	return err
}

// countingSource counts each lease of a hash job as a run.
type countingSource struct {
	hashworker.Source
	backlog *backlog
}

func (s countingSource) Lease(ctx context.Context, w jobs.Worker, capacity jobs.Capacity) ([]jobs.Lease, error) {
	leases, err := s.Source.Lease(ctx, w, capacity)
	for _, l := range leases {
		s.backlog.countRun(l.ID)
	}
	return leases, err
}

func (b *backlog) countRun(id jobs.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.runs[id]++
}

// requireNoRerun checks that no job has started twice.
func (b *backlog) requireNoRerun() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, runs := range b.runs {
		b.require(runs == 1, "job %s: got %d runs, want 1", id, runs)
	}
}

// completedAt returns the accepted jobs that n has stored as completed.
func (b *backlog) completedAt(n *virtualNode) (completed []jobs.ID) {
	for _, id := range b.accepted {
		row, _, err := n.store.Job(b.ctx, id)
		b.must(err)
		if row.Rank == jobs.Completed {
			completed = append(completed, id)
		}
	}
	return completed
}

// awaitDrained waits until each node has all accepted jobs as completed, each after one run.
func (b *backlog) awaitDrained() {
	deadline := time.Now().Add(2 * time.Minute)
	for _, n := range b.running {
		for got := 0; got < len(b.accepted); got = len(b.completedAt(n)) {
			b.require(time.Now().Before(deadline), "got %d completed jobs at %s, want %d", got, n, len(b.accepted))
			b.sleep(2 * time.Second)
		}
	}

	b.requireNoRerun()
	for _, n := range b.running {
		b.require(!n.disk.isOverdrawn.Load(), "%s has written more than its disk holds", n)
	}
}
