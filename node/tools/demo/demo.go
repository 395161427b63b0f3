// Package demo implements 'workmanager demo'. The demo starts a pair and workers on this machine,
// kills a node and deletes the node's disk under load, and checks that no job is lost or wrong.
package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/display"
	"workmanager/node/service/keys"
	"workmanager/web/client"
)

const (
	// timeout is generous enough for a machine overloaded tenfold.
	timeout = 2 * time.Minute
	// batchDuration is how long the pair should need for the batch of hash jobs if nothing fails. It is short because
	// the program jobs need the cores too.
	batchDuration = 600 * time.Millisecond
	pollInterval  = 20 * time.Millisecond

	// While the node dies, numClients clients each submit a job every clientInterval.
	numClients       = 2
	clientInterval   = 10 * time.Millisecond
	clientIterations = 2000
)

// ErrFailed is wrapped by the errors for a violated guarantee.
var ErrFailed = errors.New("demo failed")

// Result holds the counts and timings of a demo.
type Result struct {
	Jobs, Local  int // number of hash jobs, and how many of them were acknowledged on a single disk
	Files        int // program jobs
	ClientErrors []error
	LongestStall time.Duration // slowest client request
	TakenOver    int           // jobs of the dead node taken over by the peer
	TakeOver     time.Duration // from the kill until the peer noticed
	Resync       time.Duration // from the restart until both nodes had the same jobs

	ValuesChecked, OutputsChecked int
	Wrong, Lost                   int // counts of values and outputs together
}

// Err returns an error if a job was lost or wrong, or if a client got an error.
func (r Result) Err() error {
	switch {
	case r.Lost > 0 || r.Wrong > 0:
		return fmt.Errorf("%w: %s lost, %s wrong", ErrFailed, jobs.Plural(r.Lost, "job"), jobs.Plural(r.Wrong, "value"))
	case len(r.ClientErrors) > 0:
		return fmt.Errorf("%w: %s, the first: %w", ErrFailed, jobs.Plural(len(r.ClientErrors), "client error"), r.ClientErrors[0])
	}
	return nil
}

type demo struct {
	log        io.Writer
	begin      time.Time
	dir        string
	nodes      [2]*node
	pairClient *client.Client // fails over between the nodes

	token     string // client token for the run and its workers
	workers   []*process
	files     *process   // 'workmanager run'
	processes []*process // all processes, for clean-up

	mu     sync.Mutex // guards the fields below while clients submit
	jobs   map[jobs.ID]hashJob
	result Result
}

type hashJob struct {
	data       string
	iterations uint64
	local      bool // acknowledged on one disk only
}

// demoKey returns the idempotency key for a job's data.
func demoKey(data string) string { return fmt.Sprintf("demo-%x", sha256.Sum256([]byte(data))) }

func (j hashJob) enqueue(ctx context.Context, c *client.Client) (jobs.ID, jobs.Durability, error) {
	return c.Enqueue(ctx, client.Bytes([]byte(j.data)), j.iterations, client.EnqueueOptions{Key: demoKey(j.data)})
}

// Run runs the demo with a batch of count hash jobs and reports each step to log. Nodes and workers
// are processes of the running binary. Run removes all processes and files.
func Run(parent context.Context, count int, log io.Writer) (Result, error) {
	ctx, cancel := context.WithTimeoutCause(parent, timeout, fmt.Errorf("not done within %v: the machine is too busy", timeout))
	defer cancel()
	d := &demo{log: log, begin: time.Now(), jobs: map[jobs.ID]hashJob{}}
	defer d.cleanUp()
	err := d.run(ctx, count)
	if err != nil && parent.Err() == nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		d.showLogs()
	}
	return d.result, err
}

func (d *demo) logf(format string, args ...any) {
	fmt.Fprintf(d.log, "%6.1fs  %s\n", time.Since(d.begin).Seconds(), fmt.Sprintf(format, args...))
}

func (d *demo) run(ctx context.Context, count int) error {
	if err := d.prepare(); err != nil {
		return err
	}
	a, b := d.nodes[0], d.nodes[1]
	d.logf("created keys; starting node a at https://%s and node b at https://%s", a.listen, b.listen)
	for _, n := range d.nodes {
		if err := n.start(); err != nil {
			return err
		}
	}
	for _, n := range d.nodes {
		if err := d.waitInSync(ctx, n); err != nil {
			return err
		}
	}
	d.logf("the pair is in sync: new jobs are acknowledged once both nodes have them")

	iterations := calibrate(ctx, count)
	if err := d.startFiles(ctx); err != nil {
		return err
	}
	onBoth, err := d.submitBatch(ctx, a, count, iterations)
	if err != nil {
		return err
	}
	d.logf("submitted a batch of %d hash jobs of %s iterations to node a; %d are on both disks", count, jobs.Commas(int64(iterations)), onBoth)

	d.logf("starting %d clients that keep submitting hash jobs", numClients)
	stopClients := d.startClients(ctx)
	defer stopClients()
	if err := d.waitStatus(ctx, b, func(done, _ int64) bool { return done >= int64(count)*35/100 }); err != nil {
		return err
	}
	orphans, err := d.openJobs(ctx, b, "a") // the jobs that node b must take over once node a is killed
	if err != nil {
		return err
	}
	filesDone, err := d.filesDone(ctx)
	if err != nil {
		return err
	}
	killedAt := time.Now()
	if err := d.simulateMachineLoss(); err != nil {
		return err
	}
	d.logf("killed node a and two workers (SIGKILL) and deleted the node's disk; %s and %s are unfinished", jobs.Plural(numFiles-filesDone, "file"), jobs.Plural(len(orphans), "hash job"))
	detectionTime, err := d.waitPeerGone(ctx, b, killedAt)
	if err != nil {
		return err
	}
	d.logf("node b noticed after %s and is taking over node a's jobs", display.Duration(detectionTime))
	if err := pollUntil(ctx, func() (bool, error) { return time.Since(killedAt) > 2*time.Second, nil }); err != nil {
		return err
	}
	numSubmitted := stopClients()
	d.logf("clients submitted %s around the kill; the slowest request took %s", jobs.Plural(numSubmitted, "more hash job"), display.Duration(d.result.LongestStall))
	if err := d.resubmitLost(ctx, b); err != nil {
		return err
	}
	if err := d.waitStatus(ctx, b, func(_, open int64) bool { return open == 0 }); err != nil {
		return err
	}
	d.logf("node b has completed all hash jobs")

	restartedAt := time.Now()
	if err := a.start(); err != nil {
		return err
	}
	if err := d.waitInSync(ctx, a); err != nil {
		return err
	}
	if err := d.waitInSync(ctx, b); err != nil {
		return err
	}
	values, homes, err := d.waitConverged(ctx)
	if err != nil {
		return err
	}
	r := &d.result
	r.TakeOver, r.Resync = detectionTime, time.Since(restartedAt)
	d.logf("restarted node a with an empty disk; it has caught up with node b")

	numProbes := len(d.jobs) - count - numSubmitted // from waitInSync
	d.logf("recomputing all %s: %s from the batch, %s from the clients, and %d that tested replication",
		jobs.Plural(len(d.jobs), "hash job"), jobs.Commas(int64(count)), jobs.Commas(int64(numSubmitted)), numProbes)
	lost, wrong, err := d.checkValues(ctx, values)
	if err != nil {
		return err
	}
	filesLost, filesWrong, err := d.checkFiles(ctx)
	if err != nil {
		return err
	}
	r.Jobs, r.ValuesChecked = len(d.jobs), len(d.jobs)-lost
	r.Files, r.OutputsChecked = numFiles, numFiles-filesLost
	r.Lost, r.Wrong = lost+filesLost, wrong+filesWrong
	for _, id := range orphans {
		if homes[id] == "b" {
			r.TakenOver++
		}
	}
	d.logf("done")
	return nil
}

// prepare creates the temporary folder, the certificates and the tokens, and configures the nodes.
func (d *demo) prepare() error {
	temp, err := filepath.Abs(os.TempDir()) // the processes start in another folder
	if err != nil {
		return fmt.Errorf("find the folder for temporary files: %w", err)
	}
	if d.dir, err = os.MkdirTemp(temp, "workmanager-demo-"); err != nil {
		return fmt.Errorf("create a temporary folder: %w", err)
	}

	addrs, err := freeAddrs(4)
	if err != nil {
		return err
	}

	folder := filepath.Join(d.dir, "keys")
	hosts := []keys.Host{{Node: "a", Hosts: []string{"127.0.0.1"}}, {Node: "b", Hosts: []string{"127.0.0.1"}}}
	made, err := keys.Init(folder, hosts, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" })
	if err != nil {
		return fmt.Errorf("create the keys: %w", err)
	}
	ca, operator := filepath.Join(folder, keys.CAFile), made.Tokens["operator"]
	d.token = made.Tokens["client"]

	for i, h := range hosts {
		n := &node{name: h.Node, listen: addrs[2*i], dir: filepath.Join(d.dir, h.Node)}
		n.process = d.newProcess("node "+n.name, "node", "--name", n.name, "--listen", n.listen, "--gossip", addrs[2*i+1], "--join", addrs[3-2*i],
			"--keys", made.Folders[n.name], "--data-dir", n.dir, "--workers", "1", "--log-format", "text")
		n.client = &client.Client{URLs: []string{n.listen}, CAFile: ca, Token: operator}
		d.nodes[i] = n
	}

	d.pairClient = &client.Client{URLs: []string{addrs[0], addrs[2]}, CAFile: ca, Token: operator, WaitMin: 10 * time.Millisecond, WaitMax: 100 * time.Millisecond, Rounds: 30}
	return nil
}

// pollUntil calls done repeatedly until the result is true.
func pollUntil(ctx context.Context, done func() (bool, error)) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

func (d *demo) recordJob(id jobs.ID, j hashJob, got jobs.Durability) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.jobs[id]; !known && !got.Both {
		d.result.Local++
	}
	j.local = !got.Both
	d.jobs[id] = j
}

// resubmitLost resubmits the jobs acknowledged only on the lost disk, as a real client must. The
// clients must have stopped.
func (d *demo) resubmitLost(ctx context.Context, n *node) error {
	stored, err := d.list(ctx, n)
	if err != nil {
		return err
	}

	count := 0
	for id, j := range d.jobs {
		if _, kept := stored[id]; !kept && j.local {
			if _, _, err := j.enqueue(ctx, n.client); err != nil {
				return err
			}
			count++
		}
	}

	if count > 0 {
		d.logf("resubmitted %s that only node a had stored", jobs.Plural(count, "job"))
	}
	return nil
}

// waitInSync waits until n acknowledges a new job as durable on both disks.
func (d *demo) waitInSync(ctx context.Context, n *node) error {
	for try := 0; ; try++ {
		select {
		case <-n.exited:
			return fmt.Errorf("node %s has exited", n.name)
		case <-ctx.Done():
			return ctx.Err()
		default:
		}

		j := hashJob{data: fmt.Sprintf("demo %s: is node %s there? %d", d.begin, n.name, try), iterations: 1}
		id, got, err := j.enqueue(ctx, n.client)
		if err == nil {
			d.recordJob(id, j, got)
			if got.Both {
				return nil
			}
		} else if ctx.Err() == nil && !errors.Is(err, client.ErrUnreachable) {
			return err
		}

		if ctxtime.Sleep(ctx, 2*pollInterval) != nil {
			return ctx.Err()
		}
	}
}

// calibrate returns the iterations per job at which two cores need batchDuration for count jobs.
func calibrate(ctx context.Context, count int) uint64 {
	perCore := hashchain.Rate(ctx, 0, 150*time.Millisecond)
	n := perCore * float64(min(2, hashworker.CPUs())) * batchDuration.Seconds() / float64(count)
	return uint64(max(n/1000, 1)) * 1000
}

// submitBatch submits count jobs to n, and returns how many were acknowledged on both disks.
func (d *demo) submitBatch(ctx context.Context, n *node, count int, iterations uint64) (onBoth int, err error) {
	data := func(i int) string { return fmt.Sprintf("demo %s: job %d", d.begin, i) }
	all := func(yield func(client.Submission) bool) {
		for i := range count {
			if !yield(client.Submission{Data: []byte(data(i)), Key: demoKey(data(i)), Iterations: iterations}) {
				return
			}
		}
	}

	for s, err := range n.client.Batch(ctx, all, jobs.AckDefault) {
		if err = errors.Join(err, s.Err); err != nil {
			return 0, fmt.Errorf("submit the batch: %w", err)
		}
		d.recordJob(s.ID, hashJob{data: data(int(s.Line) - 1), iterations: iterations}, s.Durability)
		if s.Durability.Both {
			onBoth++
		}
	}
	return onBoth, nil
}

// startClients starts clients that submit jobs to whichever node responds. The returned function
// stops the clients and returns the number of submitted jobs.
func (d *demo) startClients(ctx context.Context) (stop func() int) {
	running, cancel := context.WithCancel(ctx) // requests use ctx, so stopping lets them finish
	var all sync.WaitGroup
	count := 0
	for k := range numClients {
		all.Go(func() {
			for i := 0; ctxtime.Sleep(running, clientInterval) == nil; i++ {
				j := hashJob{data: fmt.Sprintf("demo %s: client %d, job %d", d.begin, k, i), iterations: clientIterations}
				begin := time.Now()
				id, got, err := j.enqueue(ctx, d.pairClient)
				took := time.Since(begin)
				if err == nil {
					d.recordJob(id, j, got)
				}

				d.mu.Lock()
				d.result.LongestStall = max(d.result.LongestStall, took)
				if err != nil {
					d.result.ClientErrors = append(d.result.ClientErrors, err)
				} else {
					count++
				}
				d.mu.Unlock()
			}
		})
	}

	return func() int {
		cancel()
		all.Wait()
		return count
	}
}

// waitStatus polls n until the numbers of completed and open jobs satisfy isReached, and prints
// progress every second.
func (d *demo) waitStatus(ctx context.Context, n *node, isReached func(done, open int64) bool) error {
	printedAt := time.Now()
	return pollUntil(ctx, func() (bool, error) {
		s, err := n.client.Status(ctx)
		if err != nil {
			return false, fmt.Errorf("get the status of node %s: %w", n.name, err)
		}

		open := s.Queued + s.Leased
		if isReached(s.Completed, open) {
			return true, nil
		}

		if time.Since(printedAt) > time.Second {
			printedAt = time.Now()
			d.logf("  %s left", jobs.Plural(open, "hash job"))
		}
		return false, nil
	})
}

// waitPeerGone waits until n considers the peer dead, and returns the time since the kill.
func (d *demo) waitPeerGone(ctx context.Context, n *node, killedAt time.Time) (time.Duration, error) {
	err := pollUntil(ctx, func() (bool, error) {
		s, err := n.client.Status(ctx)
		return err == nil && s.Peer.Gone, err
	})
	return time.Since(killedAt), err
}

// list returns all hash jobs of a node.
func (d *demo) list(ctx context.Context, n *node) (map[jobs.ID]jobs.View, error) {
	all := map[jobs.ID]jobs.View{}
	for q, more := (jobs.ListQuery{Limit: 1000}), true; more; {
		page, err := n.client.Jobs(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("list the jobs of node %s: %w", n.name, err)
		}
		for _, v := range page.Jobs {
			if v.Kind == "" {
				all[v.ID] = v
			}
		}
		q.After, more = page.Cursor, page.More
	}
	return all, nil
}

// openJobs asks n for the unfinished hash jobs whose home, the node that may lease them, has the given name.
func (d *demo) openJobs(ctx context.Context, n *node, home string) ([]jobs.ID, error) {
	all, err := d.list(ctx, n)
	var ids []jobs.ID
	for id, v := range all {
		if v.Home == home && !v.Ended() {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// waitConverged waits until both nodes have the same completed jobs, and returns their values
// and homes.
func (d *demo) waitConverged(ctx context.Context) (values map[jobs.ID]jobs.Value, homes map[jobs.ID]string, err error) {
	err = pollUntil(ctx, func() (bool, error) {
		a, err := d.list(ctx, d.nodes[0])
		if err != nil {
			return false, err
		}
		b, err := d.list(ctx, d.nodes[1])
		if err != nil || len(a) != len(b) {
			return false, err
		}

		values, homes = map[jobs.ID]jobs.Value{}, map[jobs.ID]string{}
		for id, v := range a {
			w, ok := b[id]
			if !ok || v.Rank != jobs.Completed || w.Rank != jobs.Completed || v.Result != w.Result || v.Home != w.Home {
				return false, nil
			}
			values[id], homes[id] = v.Result, v.Home
		}
		return true, nil
	})
	return values, homes, err
}

// checkValues recomputes the value of every submitted job.
func (d *demo) checkValues(ctx context.Context, got map[jobs.ID]jobs.Value) (lost, wrong int, err error) {
	for id, j := range d.jobs {
		switch v, ok := got[id]; {
		case ctx.Err() != nil:
			return 0, 0, ctx.Err()
		case !ok:
			lost++
		case v != hashchain.Value([]byte(j.data), j.iterations):
			wrong++
		}
	}
	return lost, wrong, nil
}
