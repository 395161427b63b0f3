package cli

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/hashchain"
	"workmanager/jobs/worker"
	"workmanager/node/keys"
	"workmanager/web/client"
)

const (
	// demoTimeout is how long the demo may take, whatever happens: on a machine that
	// has ten times as much to do, too.
	demoTimeout = 2 * time.Minute
	// demoCompute is how long the nodes are to compute, together, were nothing
	// to happen to them; the programs need the cores, too.
	demoCompute = 600 * time.Millisecond
	// demoClients submit while the node dies, each every demoRest.
	demoClients = 2
	demoRest    = 10 * time.Millisecond
	demoPoll    = 20 * time.Millisecond
	// demoSmall are the iterations of the jobs that the clients submit.
	demoSmall = 2000
)

func (p *program) demoCommand() *cli.Command {
	return &cli.Command{
		Name:  "demo",
		Usage: "run two nodes, lose one with its disk during a run, and check every output",
		Description: "Starts two nodes with keys and four workers on this machine, in a temporary folder, runs\n" +
			"a program over 200 files and submits a batch of hash chains. In the middle one node and\n" +
			"two workers are killed and the node's disk is deleted, while clients keep submitting.\n" +
			"Then every output and value is checked here. It takes about 15 seconds, exits with 0 if\n" +
			"nothing was lost or is wrong, and leaves no files behind.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "jobs", Usage: "`N` jobs in the batch", Value: 240},
			reportFlag(),
		},
		Action: p.demo,
	}
}

// demo is one run of the demo.
type demo struct {
	p     *program
	begin time.Time
	dir   string
	nodes [2]*demoNode
	both  *client.Client // knows both nodes

	token     string // of the user whose files they are
	workers   []*demoProcess
	files     *demoProcess   // the run over them
	processes []*demoProcess // all

	mu      sync.Mutex // guards the rest
	jobs    map[jobs.ID]demoJob
	local   int // answered so; the others are on two disks
	longest time.Duration
	errs    []error
}

// demoJob is a job as it was submitted.
type demoJob struct {
	data       string
	iterations uint64
	local      bool // it was acknowledged on one disk
}

// demoKey returns the key of the job with that data.
func demoKey(data string) string { return fmt.Sprintf("demo-%x", sha256.Sum256([]byte(data))) }

func (j demoJob) enqueue(ctx context.Context, c *client.Client) (jobs.ID, jobs.Durability, error) {
	return c.Enqueue(ctx, client.Bytes([]byte(j.data)), j.iterations, client.EnqueueOptions{Key: demoKey(j.data)})
}

func (p *program) demo(c *cli.Context) error {
	if err := noArgs(c); err != nil {
		return err
	}
	if n := c.Int("jobs"); n < 20 || n > 100_000 {
		return usagef("--jobs must be from 20 to 100000: %d given", n)
	}
	ctx, cancel := context.WithTimeoutCause(c.Context, demoTimeout, fmt.Errorf("not done within %v: the machine is too busy", demoTimeout))
	defer cancel()
	d := &demo{p: p, begin: time.Now(), jobs: map[jobs.ID]demoJob{}}
	err := d.run(ctx, c.Int("jobs"), format(c))
	if err != nil && c.Context.Err() == nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		d.showLogs()
	}
	d.end()
	return err
}

// say prints a line of progress.
func (d *demo) say(format string, args ...any) {
	fmt.Fprintf(d.p.stderr, "%6.1fs  %s\n", time.Since(d.begin).Seconds(), fmt.Sprintf(format, args...))
}

func (d *demo) run(ctx context.Context, count int, format string) error {
	if err := d.prepare(); err != nil {
		return err
	}
	a, b := d.nodes[0], d.nodes[1]
	d.say("keys are made; node a starts at https://%s, node b at https://%s", a.listen, b.listen)
	for _, n := range d.nodes {
		if err := n.start(); err != nil {
			return err
		}
	}
	for _, n := range d.nodes {
		if err := d.inStep(ctx, n); err != nil {
			return err
		}
	}
	d.say("both are in step: acknowledged jobs are on the disks of both")

	iterations := demoIterations(ctx, count)
	if err := d.startFiles(ctx); err != nil {
		return err
	}
	onBoth, err := d.batch(ctx, a, count, iterations)
	if err != nil {
		return err
	}
	d.say("%d hash chains of %s iterations given to node a; %d of them on both disks", count, jobs.Commas(int64(iterations)), onBoth)

	stopClients := d.clients(ctx)
	defer stopClients()
	if err := d.progress(ctx, b, int64(count)*35/100); err != nil {
		return err
	}
	theirs, err := d.open(ctx, b, "a")
	if err != nil {
		return err
	}
	filesDone, err := d.filesDone(ctx)
	if err != nil {
		return err
	}
	killed := time.Now()
	if err := d.loseMachine(); err != nil {
		return err
	}
	d.say("node a and two workers are killed (SIGKILL) and its disk is deleted, with %s and %s not done", jobs.Plural(demoFiles-filesDone, "file"), jobs.Plural(len(theirs), "chain"))
	noticed, err := d.noticed(ctx, b, killed)
	if err != nil {
		return err
	}
	d.say("node b noticed after %s and takes over the jobs of node a", roughly(noticed))
	if err := until(ctx, func() (bool, error) { return time.Since(killed) > 2*time.Second, nil }); err != nil {
		return err
	}
	during := stopClients()
	d.say("clients kept submitting: %s around the kill, the longest call took %s", jobs.Plural(during, "job"), roughly(d.longest))
	if err := d.sendAgain(ctx, b); err != nil {
		return err
	}
	if err := d.idle(ctx, b); err != nil {
		return err
	}
	d.say("all chains are done, by node b alone")

	back := time.Now()
	if err := a.start(); err != nil {
		return err
	}
	if err := d.inStep(ctx, a); err != nil {
		return err
	}
	if err := d.inStep(ctx, b); err != nil {
		return err
	}
	values, homes, err := d.same(ctx)
	if err != nil {
		return err
	}
	caughtUp := time.Since(back)
	d.say("node a was started with an empty disk, caught up, and holds the same %d chains", len(values))

	d.say("every value is recomputed here")
	lost, wrong, err := d.check(ctx, values)
	if err != nil {
		return err
	}
	filesLost, filesWrong, err := d.checkFiles(ctx)
	if err != nil {
		return err
	}
	checked := len(d.jobs) - lost
	lost, wrong = lost+filesLost, wrong+filesWrong
	taken := 0
	for _, id := range theirs {
		if homes[id] == "b" {
			taken++
		}
	}
	d.say("done")
	fmt.Fprintln(d.p.stderr)
	rows := [][]any{
		{"jobs", len(d.jobs), ""},
		{"on both disks", len(d.jobs) - d.local, "when they were acknowledged"},
		{"on one disk", d.local, "acknowledged while the other node was away, and on both since"},
		{"client errors", len(d.errs), ""},
		{"longest stall", roughly(d.longest), "of a client, around the kill"},
		{"taken over", taken, "jobs of the dead node"},
		{"time to take over", roughly(noticed), "from the kill until they could be leased"},
		{"back in step", roughly(caughtUp), "from the start of the dead node until both held the same"},
		{"values checked", checked, ""},
		{"outputs checked", demoFiles - filesLost, "of the program over the files"},
		{"wrong", wrong, ""},
		{"lost", lost, ""},
	}
	if format != formatTable {
		err = d.p.printJSON(format, map[string]any{
			"jobs": len(d.jobs), "both": len(d.jobs) - d.local, "local": d.local, "client_errors": len(d.errs), "longest_stall_seconds": d.longest.Seconds(),
			"taken_over": taken, "take_over_seconds": noticed.Seconds(), "back_in_step_seconds": caughtUp.Seconds(), "checked": checked, "wrong": wrong, "lost": lost,
			"files": demoFiles, "outputs_checked": demoFiles - filesLost,
		})
	} else {
		err = d.p.printTable([]string{"WHAT", "HOW MUCH", ""}, rows)
	}
	if err != nil {
		return err
	}
	switch {
	case lost > 0 || wrong > 0:
		return &failure{exit: exitFailed, code: "demo", err: fmt.Errorf("%s lost, %s wrong", jobs.Plural(lost, "job"), jobs.Plural(wrong, "value"))}
	case len(d.errs) > 0:
		return &failure{exit: exitFailed, code: "demo", err: fmt.Errorf("%d client errors, the first: %w", len(d.errs), d.errs[0])}
	}
	return nil
}

// prepare makes the folder, the keys and the places of the nodes.
func (d *demo) prepare() error {
	temp, err := filepath.Abs(os.TempDir()) // the processes start in another folder
	if err != nil {
		return fmt.Errorf("find the folder for temporary files: %w", err)
	}
	if d.dir, err = os.MkdirTemp(temp, "workmanager-demo-"); err != nil {
		return fmt.Errorf("make a folder: %w", err)
	}
	addrs, err := freeAddrs(4)
	if err != nil {
		return err
	}
	folder := filepath.Join(d.dir, "keys")
	hosts := []keys.Host{{Node: "a", Hosts: []string{"127.0.0.1"}}, {Node: "b", Hosts: []string{"127.0.0.1"}}}
	made, err := keys.Init(folder, hosts, keys.NodeTTL, time.Now(), func(made keys.Made) string { return clientEnv(folder, hosts, made) })
	if err != nil {
		return fmt.Errorf("make the keys: %w", err)
	}
	ca, operator := filepath.Join(folder, keys.CAFile), made.Tokens["operator"]
	d.token = made.Tokens["client"]
	for i, h := range hosts {
		n := &demoNode{name: h.Node, listen: addrs[2*i], dir: filepath.Join(d.dir, h.Node)}
		n.demoProcess = d.process("node "+n.name, "node", "--name", n.name, "--listen", n.listen, "--gossip", addrs[2*i+1], "--join", addrs[3-2*i],
			"--keys", made.Folders[n.name], "--data-dir", n.dir, "--workers", "1", "--log-format", "text")
		n.client = &client.Client{URLs: []string{n.listen}, CAFile: ca, Token: operator}
		d.nodes[i] = n
	}
	d.both = &client.Client{URLs: []string{addrs[0], addrs[2]}, CAFile: ca, Token: operator, WaitMin: 10 * time.Millisecond, WaitMax: 100 * time.Millisecond, Rounds: 30}
	return nil
}

// until polls done until it returns true.
func until(ctx context.Context, done func() (bool, error)) error {
	tick := time.NewTicker(demoPoll)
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

// submitted notes a job that was acknowledged.
func (d *demo) submitted(id jobs.ID, j demoJob, got jobs.Durability) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.jobs[id]; !known && !got.Both {
		d.local++
	}
	j.local = !got.Both
	d.jobs[id] = j
}

// sendAgain does what a client does after the loss of a disk: it submits the jobs again that were
// acknowledged on that one only. The clients have stopped.
func (d *demo) sendAgain(ctx context.Context, n *demoNode) error {
	there, err := d.list(ctx, n)
	if err != nil {
		return err
	}
	count := 0
	for id, j := range d.jobs {
		if _, kept := there[id]; !kept && j.local {
			if _, _, err := j.enqueue(ctx, n.client); err != nil {
				return err
			}
			count++
		}
	}
	if count > 0 {
		d.say("submitted again: %s acknowledged as on the disk of node a only", jobs.Plural(count, "job"))
	}
	return nil
}

// inStep waits until a job given to a node is on both disks.
func (d *demo) inStep(ctx context.Context, n *demoNode) error {
	for try := 0; ; try++ {
		select {
		case <-n.exited:
			return fmt.Errorf("node %s has ended", n.name)
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
		j := demoJob{data: fmt.Sprintf("demo %s: is node %s there? %d", d.begin, n.name, try), iterations: 1}
		id, got, err := j.enqueue(ctx, n.client)
		if err == nil {
			d.submitted(id, j, got)
			if got.Both {
				return nil
			}
		} else if ctx.Err() == nil && !errors.Is(err, client.ErrUnreachable) {
			return err
		}
		if err := pause(ctx, 2*demoPoll); err != nil {
			return err
		}
	}
}

// pause waits for d, or as long as ctx lets it.
func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// demoIterations returns how many iterations each of the jobs has, so that two
// cores take demoCompute for all of them.
func demoIterations(ctx context.Context, count int) uint64 {
	e := hashchain.NewExecutor[int](hashchain.Lanes())
	for i := 0; e.Free() > 0; i++ {
		e.Add(hashchain.Chain[int]{Tag: i, Done: 1, Iterations: jobs.MaxIterations})
	}
	var done uint64
	begin := time.Now()
	for time.Since(begin) < 150*time.Millisecond && ctx.Err() == nil {
		done += e.Advance(hashchain.Chunk)
	}
	perCore := float64(done) / time.Since(begin).Seconds()
	n := perCore * float64(min(2, worker.CPUs())) * demoCompute.Seconds() / float64(count)
	return uint64(max(n/1000, 1)) * 1000
}

// batch gives a node the jobs, and returns how many it had on both disks when
// it acknowledged them.
func (d *demo) batch(ctx context.Context, n *demoNode, count int, iterations uint64) (onBoth int, err error) {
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
		d.submitted(s.ID, demoJob{data: data(int(s.Line) - 1), iterations: iterations}, s.Durability)
		if s.Durability.Both {
			onBoth++
		}
	}
	return onBoth, nil
}

// clients submit jobs at whichever node answers. The returned function stops
// them and returns how many jobs they submitted.
func (d *demo) clients(ctx context.Context) (stop func() int) {
	ending := make(chan struct{})
	var all sync.WaitGroup
	count := 0
	for k := range demoClients {
		all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				select {
				case <-ending:
					return
				default:
				}
				j := demoJob{data: fmt.Sprintf("demo %s: client %d, job %d", d.begin, k, i), iterations: demoSmall}
				begin := time.Now()
				id, got, err := j.enqueue(ctx, d.both)
				took := time.Since(begin)
				if err == nil {
					d.submitted(id, j, got)
				}
				d.mu.Lock()
				d.longest = max(d.longest, took)
				if err != nil {
					d.errs = append(d.errs, err)
				} else {
					count++
				}
				d.mu.Unlock()
				if pause(ctx, demoRest) != nil {
					return
				}
			}
		})
	}
	var once sync.Once
	return func() int {
		once.Do(func() { close(ending) })
		all.Wait()
		return count
	}
}

// progress waits until so many jobs are done, and prints how many are.
func (d *demo) progress(ctx context.Context, n *demoNode, want int64) error {
	return d.watch(ctx, n, func(done, _ int64) bool { return done >= want })
}

// idle waits until no job is open.
func (d *demo) idle(ctx context.Context, n *demoNode) error {
	return d.watch(ctx, n, func(_, open int64) bool { return open == 0 })
}

func (d *demo) watch(ctx context.Context, n *demoNode, over func(done, open int64) bool) error {
	said := time.Now()
	return until(ctx, func() (bool, error) {
		s, err := n.client.Status(ctx)
		if err != nil {
			return false, fmt.Errorf("ask node %s for its status: %w", n.name, err)
		}
		open := s.Queued + s.Leased
		if over(s.Completed, open) {
			return true, nil
		}
		if time.Since(said) > time.Second {
			said = time.Now()
			d.say("  %s done, %d to go", jobs.Plural(s.Completed, "job"), open)
		}
		return false, nil
	})
}

// noticed waits until a node takes its peer for dead.
func (d *demo) noticed(ctx context.Context, n *demoNode, killed time.Time) (time.Duration, error) {
	err := until(ctx, func() (bool, error) {
		s, err := n.client.Status(ctx)
		return err == nil && s.Peer.Gone, err
	})
	return time.Since(killed), err
}

// list returns all chains of a node.
func (d *demo) list(ctx context.Context, n *demoNode) (map[jobs.ID]jobs.View, error) {
	all := map[jobs.ID]jobs.View{}
	for q, more := (jobs.ListQuery{Limit: 1000}), true; more; {
		page, err := n.client.Jobs(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("ask node %s for its jobs: %w", n.name, err)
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

// open returns the jobs of a home that have not ended.
func (d *demo) open(ctx context.Context, n *demoNode, home string) ([]jobs.ID, error) {
	all, err := d.list(ctx, n)
	var ids []jobs.ID
	for id, v := range all {
		if v.Home == home && !v.Ended() {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// same waits until both nodes show the same jobs, all ended, and returns their
// values and homes.
func (d *demo) same(ctx context.Context) (values map[jobs.ID]jobs.Value, homes map[jobs.ID]string, err error) {
	err = until(ctx, func() (bool, error) {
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
			w, there := b[id]
			if !there || v.Rank != jobs.Completed || w.Rank != jobs.Completed || v.Result != w.Result || v.Home != w.Home {
				return false, nil
			}
			values[id], homes[id] = v.Result, v.Home
		}
		return true, nil
	})
	return values, homes, err
}

// check computes every value again.
func (d *demo) check(ctx context.Context, got map[jobs.ID]jobs.Value) (lost, wrong int, err error) {
	ids := make([]jobs.ID, 0, len(d.jobs))
	var chains []hashchain.Chain[int]
	for id, j := range d.jobs {
		c, err := chainOf(client.Bytes([]byte(j.data)), j.iterations)
		if err != nil {
			return 0, 0, err
		}
		ids, chains = append(ids, id), append(chains, c)
	}
	want, err := recompute(ctx, chains, func(int, uint64) {})
	if err != nil {
		return 0, 0, err
	}
	for i, id := range ids {
		v, there := got[id]
		switch {
		case !there:
			lost++
		case v != want[i]:
			wrong++
		}
	}
	return lost, wrong, nil
}
