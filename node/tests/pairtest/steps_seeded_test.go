package pairtest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/client"
)

// TestSteps_seeded has the Go client run trees of steps, children and answers through failed steps, refunds, retries by
// hand, stops and kills of workers and nodes, a lost disk and a partition. Every tree ends with the values of one history.
// Unless the nodes were apart, no saved step runs again, and no refunded order ships without --redo.
//
// Guarantee: kills, lost-disks, partitions.
func TestSteps_seeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(2, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runStepPair(t, seed, func(p *virtualPair) {
				for _, mayPartition := range []bool{false, true} {
					newStepWalk(p, mayPartition).run()
				}
			})
		})
	}
}

const treeKind client.Kind[treeInput, treeResult] = "tree"

// treeRetries is low, so that steps also use up the retries of their jobs.
const treeRetries = 3

// stepWalk injects random faults while workers run treeAttempt.run.
type stepWalk struct {
	*virtualPair
	mayPartition bool
	roots        []jobs.ID
	workers      [3]*treeWorker
	started      int // the number of workers so far
	serving      sync.WaitGroup

	mu       sync.Mutex // guards the rest
	stepRNG  *rand.Rand
	runs     map[string]stepRun // by the value that the run returned
	records  map[jobs.ID]*treeRecord
	repeated []string // the steps that an attempt ran although they were saved or final before it began
}

func newStepWalk(p *virtualPair, mayPartition bool) *stepWalk {
	return &stepWalk{
		virtualPair:  p,
		mayPartition: mayPartition,
		stepRNG:      rand.New(rand.NewPCG(p.rng.Uint64(), 0)),
		runs:         map[string]stepRun{},
		records:      map[jobs.ID]*treeRecord{},
	}
}

// treeRecord is what the attempts of one job, and its operator, have done.
type treeRecord struct {
	saved      map[string]string // the first value that each step has returned
	hasFailed  map[string]bool   // the steps that have had their passing failure
	isRefunded bool              // the function of the refund has begun
	isRetried  bool              // the operator has retried the job after its refund
	isRedone   bool              // the operator has named the shipment in --redo
}

// record returns the record of a job. w.mu is held.
func (w *stepWalk) record(job jobs.ID) *treeRecord {
	if w.records[job] == nil {
		w.records[job] = &treeRecord{saved: map[string]string{}, hasFailed: map[string]bool{}}
	}
	return w.records[job]
}

// stepRun is one execution of a step's function.
type stepRun struct {
	job      jobs.ID
	name     string
	previous string // the value of the preceding step, as the function saw it
}

// shipFault is how the shipment of an order fails.
type shipFault int

const (
	shipFailsOnce shipFault = iota
	shipFailsUntilRefund
	shipSnoozesOnce
	shipIsDeclinedUntilRefund
	shipFaults // the number of faults
)

type treeInput struct {
	Depth  int // a job has children if it is above 0
	IsRoot bool
	Fault  shipFault
}

type treeResult struct {
	Job       jobs.ID
	Fault     shipFault
	Values    []string
	Answer    string
	IsShipped bool
	Children  []treeResult
	Padding   string // makes some outputs too large to be saved with their run
}

func (w *stepWalk) run() {
	for i := range w.workers {
		w.workers[i] = w.startWorker()
	}
	defer func() {
		for _, worker := range w.workers {
			worker.kill()
		}
		w.serving.Wait()
	}()

	faults := []func(*virtualNode){w.killNode, w.stopNode, w.loseDisk}
	if w.mayPartition {
		faults = []func(*virtualNode){w.killNode, w.cut, w.cut}
	}
	for _, i := range w.rng.Perm(len(faults)) {
		for range 2 {
			w.submit()
		}
		w.disturbWorkers()
		faults[i](pick(w.rng, w.nodes()...))
		w.awaitSync()
		w.answer(pick(w.rng, w.roots...))
		w.retryFailedRoots()
	}

	for _, root := range w.roots {
		w.answer(root)
	}
	w.check()
}

func (w *stepWalk) submit() {
	task := treeKind.Task(treeInput{Depth: pick(w.rng, 1, 2), IsRoot: true, Fault: shipFault(len(w.roots)) % shipFaults})
	task.Retries, task.MaxBackoff = treeRetries, time.Second
	root, err := w.anyClient().Submit(w.ctx, task)
	w.must(err)
	w.roots = append(w.roots, root.ID)
}

// anyClient returns the client of a random node, which may have restarted.
func (w *stepWalk) anyClient() *client.Client {
	c := pick(w.rng, w.nodes()...).client
	c.HTTP.CloseIdleConnections()
	return c
}

// retryFailedRoots retries the failed roots, and reports whether all roots have completed. It names the shipment in
// --redo only after a plain retry has failed too.
func (w *stepWalk) retryFailedRoots() (haveCompleted bool) {
	haveCompleted = true
	for _, root := range w.roots {
		c := w.anyClient()
		v, err := c.Job(w.ctx, root, 0)
		w.must(err)
		haveCompleted = haveCompleted && v.Rank == jobs.Completed
		if v.Rank != jobs.Failed {
			continue
		}
		w.logf("job %s has failed: %s", root, v.Err)

		w.mu.Lock()
		r := w.record(root)
		needsRedo := r.isRetried && strings.Contains(v.Err, "--redo 'ship'")
		r.isRedone = r.isRedone || needsRedo
		r.isRetried = r.isRefunded
		w.mu.Unlock()

		if needsRedo {
			_, err = c.Redo(w.ctx, root, pick(w.rng, "ship", "s*p"), jobs.AckDefault)
		} else {
			_, err = c.Retry(w.ctx, root, jobs.AckDefault)
		}
		if jobs.CodeOf(err) != jobs.CodeNotFailed { // the node may not have seen the last retry
			w.must(err)
		}
	}
	return haveCompleted
}

// disturbWorkers lets the workers run for a while, and stops or kills some of them.
func (w *stepWalk) disturbWorkers() {
	for range 3 {
		w.sleep(time.Duration(w.rng.IntN(600)) * time.Millisecond)
		i := w.rng.IntN(len(w.workers))
		if w.rng.IntN(2) == 0 {
			w.workers[i].stop()
		}
		w.workers[i].kill()
		w.workers[i] = w.startWorker()
	}
}

func (w *stepWalk) killNode(n *virtualNode) {
	n.crash()
	w.disturbWorkers()
	n.start()
}

func (w *stepWalk) stopNode(n *virtualNode) {
	n.shutDown()
	w.disturbWorkers()
	n.start()
}

func (w *stepWalk) loseDisk(n *virtualNode) {
	n.crash()
	w.sleep(300 * time.Millisecond)
	n.replaceDisk()
}

// cut lasts long enough for each node to lease the jobs that run at the other.
func (w *stepWalk) cut(*virtualNode) {
	w.partition()
	w.disturbWorkers()
	w.sleep(8 * time.Second)
	w.x.unblock()
	w.y.unblock()
}

func (w *stepWalk) answer(id jobs.ID) {
	root := id.String()
	resp, text := pick(w.rng, w.nodes()...).request("PUT", "/v1/jobs/"+root+"/answer?name=approval", `"for `+root+`"`)
	w.require(resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusGone, "the answer got %s: %s", resp.Status, text)
}

func (w *stepWalk) check() {
	w.awaitWithin(15*time.Minute, "every root completes", func() bool {
		w.sleep(time.Second)
		return w.retryFailedRoots()
	})
	w.awaitWithin(5*time.Minute, "every job ends at both nodes", func() bool {
		return w.x.store.JobTable.OpenJobs()+w.y.store.JobTable.OpenJobs() == 0
	})
	w.awaitSync()
	w.sleep(time.Second)

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range w.roots {
		root := id.String()
		resp, output := w.x.request("GET", "/v1/jobs/"+root+"/output", "")
		var result treeResult
		w.require(resp.StatusCode == http.StatusOK && json.Unmarshal(output, &result) == nil, "job %s ended with %s", root, output)
		w.require(result.Answer == "for "+root, "job %s got the answer %q", root, result.Answer)
		w.checkHistory(&result)

		_, atPeer := w.y.request("GET", "/v1/jobs/"+root+"/output", "")
		w.require(string(atPeer) == string(output), "the nodes have different outputs of job %s", root)
	}

	w.require(w.mayPartition || len(w.repeated) == 0, "saved steps or refunded shipments ran again: %v", w.repeated)
	for _, n := range w.nodes() {
		w.require(!n.hasOpenRows(), "%s keeps the values of ended jobs", n)
	}
	w.t.Logf("%d runs of the steps of %d jobs, of which %d repeated a saved step", len(w.runs), len(w.records), len(w.repeated))
}

// checkHistory checks that each value of a result was computed by its job, from the value before it, and that its order
// was either shipped or refunded.
func (w *stepWalk) checkHistory(r *treeResult) {
	w.require(len(r.Values) == len(treeSteps), "job %s has the values %v", r.Job, r.Values)
	record, previous := w.record(r.Job), ""
	for i, value := range r.Values {
		want := stepRun{r.Job, treeSteps[i], previous}
		w.require(w.runs[value] == want, "the value %s comes from %v, not from %v", value, w.runs[value], want)
		w.require(w.mayPartition || record.saved[treeSteps[i]] == value, "job %s did not use the value that was saved first for %s", r.Job, treeSteps[i])
		previous = value
	}

	isPassing := r.Fault == shipFailsOnce || r.Fault == shipSnoozesOnce
	w.require(!isPassing || !record.isRefunded, "job %s was refunded after a passing failure", r.Job)
	w.require(r.IsShipped || record.isRefunded, "job %s was neither shipped nor refunded", r.Job)
	w.require(w.mayPartition || !r.IsShipped || !record.isRefunded || record.isRedone, "job %s was refunded, and shipped", r.Job)

	for i := range r.Children {
		w.checkHistory(&r.Children[i])
	}
}

// treeWorker is a call of Serve with both nodes.
type treeWorker struct {
	stop func() // returns when Serve has
	kill func() // no request or step of the worker has an effect afterwards
}

// killableTransport fails all requests once alive has ended.
type killableTransport struct {
	*http.Transport
	alive context.Context
}

func (t killableTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.alive.Err(); err != nil {
		return nil, err
	}
	return t.Transport.RoundTrip(r)
}

func (w *stepWalk) startWorker() *treeWorker {
	alive, kill := context.WithCancel(w.ctx)
	ctx, beginStop := context.WithCancel(alive)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		n, _ := w.hosts.Load(addr)
		return n.(*virtualNode).connect(ctx, nil)
	}
	first := pick(w.rng, w.nodes()...)
	c := &client.Client{
		URLs: slices.Concat(first.client.URLs, first.peer.client.URLs),
		HTTP: &http.Client{Transport: killableTransport{&http.Transport{DialContext: dial}, alive}},
	}

	handlers := map[string]client.Handler{}
	treeKind.Register(handlers, func(ctx context.Context, input treeInput, job client.Leased) (treeResult, error) {
		return w.newAttempt(alive, job).run(ctx, input)
	})
	w.started++
	options := client.ServeOptions{Worker: fmt.Sprint("worker-", w.started), Lease: 3 * time.Second, ShutdownTimeout: time.Second, Log: slog.New(slog.DiscardHandler)}

	ended := make(chan struct{})
	w.serving.Go(func() {
		defer close(ended)
		defer c.HTTP.CloseIdleConnections()
		defer c.Close()
		jobstest.Check(w.t, c.ServeKinds(ctx, handlers, options))
	})
	stop := func() {
		beginStop()
		<-ended
	}
	return &treeWorker{stop: stop, kill: kill}
}

// treeAttempt is one call of the handler.
type treeAttempt struct {
	*stepWalk
	alive   context.Context // ends when the worker is killed
	job     client.Leased
	settled []string // the steps that were saved or final before the attempt began
}

func (w *stepWalk) newAttempt(alive context.Context, job client.Leased) *treeAttempt {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.record(job.ID)
	a := &treeAttempt{stepWalk: w, alive: alive, job: job, settled: slices.Collect(maps.Keys(r.saved))}
	if r.isRefunded && !r.isRedone {
		a.settled = append(a.settled, "ship")
	}
	return a
}

var treeSteps = []string{"plan", "draft", "summary"}

// run makes a plan, waits for two children unless the depth is 0, writes a draft, ships an order, waits for an answer if
// the job is a root, and writes a summary.
func (a *treeAttempt) run(ctx context.Context, input treeInput) (r treeResult, err error) {
	r.Job, r.Fault = a.job.ID, input.Fault
	r.Padding = strings.Repeat(" ", int(input.Fault)*4<<10)

	previous := ""
	for _, name := range treeSteps {
		switch {
		case name == "draft" && input.Depth > 0:
			inputs := []treeInput{{Depth: input.Depth - 1, Fault: input.Fault}, {Depth: input.Depth - 1, Fault: (input.Fault + 1) % shipFaults}}
			r.Children, err = a.job.Run(ctx, "children", treeKind, inputs, client.ChildOptions{Retries: treeRetries, MaxBackoff: time.Second})
		case name == "summary":
			r.IsShipped, err = a.shipOrRefund(ctx, input)
			if err == nil && input.IsRoot {
				r.Answer, _, err = a.job.WaitFor[string](ctx, "approval", time.Hour)
			}
		}
		if err == nil {
			previous, err = a.step(ctx, name, previous, a.failSometimes)
		}
		if err != nil {
			return r, err
		}
		r.Values = append(r.Values, previous)
	}
	return r, nil
}

// shipOrRefund refunds the order after any error of its shipment. A root then fails. The shipment would succeed if it
// were repeated after the refund.
func (a *treeAttempt) shipOrRefund(ctx context.Context, input treeInput) (isShipped bool, _ error) {
	_, shipErr := a.step(ctx, "ship", "", func(r *treeRecord, name string) error {
		switch {
		case r.isRefunded:
			return nil
		case input.Fault == shipFailsUntilRefund:
			return errInjectedStep
		case input.Fault == shipIsDeclinedUntilRefund:
			return client.Permanent(errInjectedStep)
		case input.Fault == shipSnoozesOnce:
			return failOnce(r, name, client.Snooze(time.Second))
		}
		return failOnce(r, name, errInjectedStep)
	})
	if shipErr == nil {
		return true, nil
	}

	_, err := a.step(ctx, "refund", "", func(r *treeRecord, name string) error {
		r.isRefunded = true
		return a.failSometimes(r, name)
	})
	if err == nil && input.IsRoot {
		return false, shipErr
	}
	return false, err
}

var errInjectedStep = errors.New("injected")

// failOnce returns err, unless a step has failed before.
func failOnce(r *treeRecord, name string, err error) error {
	if r.hasFailed[name] {
		return nil
	}
	r.hasFailed[name] = true
	return err
}

// failSometimes gives a step a passing failure. a.mu is held.
func (a *treeAttempt) failSometimes(r *treeRecord, name string) error {
	if a.stepRNG.IntN(5) > 0 {
		return nil
	}
	return failOnce(r, name, errInjectedStep)
}

// step runs a step whose function returns a value that no other run has, unless effect fails. effect is called with a.mu
// held.
func (a *treeAttempt) step(ctx context.Context, name, previous string, effect func(*treeRecord, string) error) (string, error) {
	padded, err := a.job.Step(ctx, name, func(ctx context.Context) (string, error) {
		if err := a.alive.Err(); err != nil {
			return "", err
		}

		a.mu.Lock()
		value := fmt.Sprint("value-", len(a.runs))
		a.runs[value] = stepRun{a.job.ID, name, previous}
		if slices.Contains(a.settled, name) {
			a.repeated = append(a.repeated, a.job.ID.String()+" "+name)
		}
		err := effect(a.record(a.job.ID), name)
		duration, padding := a.stepRNG.IntN(200), pick(a.stepRNG, 0, 0, 10<<10, 40<<10)
		a.mu.Unlock()

		return value + strings.Repeat(" ", padding), cmp.Or(ctxtime.Sleep(ctx, time.Duration(duration)*time.Millisecond), err)
	})
	if err != nil {
		return "", err
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	value, r := strings.TrimSpace(padded), a.record(a.job.ID)
	r.saved[name] = cmp.Or(r.saved[name], value)
	return value, nil
}
