//go:build linux

package e2e

import (
	"cmp"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// Guarantee: deployment.
func TestUpgrade_pairBehindABalancerIsOneQueueForHashJobs(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "haproxy")
	released := buildCommit(t, lastRelease)
	p := newBalancedPair(t, released)

	// Upgrade under a backlog. The only worker leases at one node, and half of the jobs arrive at the other.
	for _, name := range []string{"a", "b"} {
		p.workOnBacklog()
		delete(p.builds, name)
		p.restart(name, func(*harness.Node) { p.fillBacklog(smallBacklog) })
	}
	p.workOnBacklog()
	p.checkUrgentJobsOvertake()
	p.finishBacklog()

	// Restart under long chains.
	atInstance, atProcess := p.startChains()
	chains := slices.Concat(atInstance, atProcess)
	awaitTakeover := func(peer *harness.Node) { p.awaitTakeover(peer, atInstance) }
	p.restart("a", awaitTakeover)
	// The instance reports to node a again, although its chains now belong to node b.
	p.awaitShownRunning(chains)
	for _, id := range atInstance {
		if j := p.job(p.a, id); workerName(j) != lastingInstance {
			t.Errorf("job %s moved from the instance to %q", id, j.Worker)
		}
	}
	p.awaitNextCheckpoints(chains)
	// This time the process has free lanes, and may lease those chains before the instance's next report.
	p.restart("b", awaitTakeover)
	p.awaitShownRunning(chains)
	p.awaitNextCheckpoints(chains)
	p.cancel(chains)
	p.checkValues()
	p.a.CheckLog()
	p.b.CheckLog()
}

const (
	smallBacklog, largeBacklog = 60, 240 // waiting jobs
	lastingInstance            = "i-0123456789abcdef0"
)

// balancedPair is a pair with keys and a fleet of one process, behind HAProxy. Each job's data is the hash
// of the previous job's data, so that one reference chain contains all results and checkpoints.
type balancedPair struct {
	*ec2Pair
	balancer      *harness.Node
	isAtFullSpeed atomic.Bool // see throttleWorkers

	backlogIterations uint64
	nextData          [sha512.Size]byte
	offsets           map[string]uint64 // position of each job's data in the reference chain, by ID
	values            []chainValue      // for checkValues
}

// chainValue is a result or a checkpoint that a node has returned.
type chainValue struct {
	job string
	api.Checkpoint
}

func newBalancedPair(t *testing.T, binary string) *balancedPair {
	t.Helper()
	p := &balancedPair{
		ec2Pair:           idleProcessFleet(t, map[string]string{"a": binary, "b": binary}, "--min-workers", "1", "--max-workers", "1"),
		backlogIterations: lasting(500*time.Millisecond) / uint64(hashchain.Lanes()),
		offsets:           map[string]uint64{},
	}
	addBalancerName(t, p.keys, "127.0.0.1", "127.0.0.2")
	p.a, p.b = p.up("a"), p.up("b")
	p.awaitSync()
	p.balancer = startBalancer(t, p.keys, p.a.Addr, p.b.Addr)
	p.throttleWorkers()
	return p
}

// throttleWorkers lets the workers run for a fifth of the time, so that they stay busy without loading the machine.
func (p *balancedPair) throttleWorkers() {
	signal := func(pids []int, s syscall.Signal) {
		for _, pid := range pids {
			_ = syscall.Kill(pid, s) // it may have exited
		}
	}
	done := make(chan struct{})
	p.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for p.t.Context().Err() == nil {
			harness.Pause(40 * time.Millisecond)
			if p.isAtFullSpeed.Load() {
				continue
			}
			pids := fleetWorkers(p.keys)
			signal(pids, syscall.SIGSTOP)
			harness.Pause(160 * time.Millisecond)
			signal(pids, syscall.SIGCONT)
		}
	}()
}

func (p *balancedPair) nodes() []*harness.Node { return []*harness.Node{p.a, p.b} }

// get decodes a node's response to an operator.
func (p *balancedPair) get(n *harness.Node, path string, out any) {
	p.t.Helper()
	r, err := n.AskTLS("GET", path, "", p.made.Tokens["operator"])
	if err != nil || r.Status != http.StatusOK {
		p.t.Fatalf("GET %s at %s: %v, %v", path, n.Name, r, err)
	}
	harness.Decode(p.t, r, out)
}

func (p *balancedPair) awaitSync() {
	p.t.Helper()
	for _, n := range p.nodes() {
		harness.Poll(p.t, harness.SyncTimeout, n.Name+" is in sync", func() string { return n.Answers("", "GET", "/readyz?sync=true", http.StatusOK) })
	}
}

// restart stops a node, calls whileDown with its peer, and starts the node again, as upgrading.md says.
func (p *balancedPair) restart(name string, whileDown func(peer *harness.Node)) {
	p.t.Helper()
	node, peer := &p.a, p.b
	if name == "b" {
		node, peer = &p.b, p.a
	}
	p.t.Log("restarting node", name)
	(*node).Stop()
	whileDown(peer)
	*node = p.up(name)
	p.awaitSync()
}

// submitNext submits the next job of the reference chain, and returns its ID.
func (p *balancedPair) submitNext(n *harness.Node, iterations uint64, query ...string) string {
	p.t.Helper()
	id := p.submit(n, string(p.nextData[:]), iterations, query...)
	p.offsets[id] = uint64(len(p.offsets))
	p.nextData = sha512.Sum512(p.nextData[:])
	return id
}

// fillBacklog submits jobs through the balancer, so that about size jobs wait.
func (p *balancedPair) fillBacklog(size int64) {
	p.t.Helper()
	for range size - p.status(p.balancer).Queued {
		p.submitNext(p.balancer, p.backlogIterations)
	}
}

// workOnBacklog returns when the fleet has completed more jobs, and still has a backlog.
func (p *balancedPair) workOnBacklog() {
	p.t.Helper()
	harness.PollSlowly(p.t, harness.UpTimeout, "the balancer uses both nodes", func() string {
		if first, second := p.status(p.balancer), p.status(p.balancer); first.Node == second.Node {
			return "two requests in a row reached node " + first.Node
		}
		return ""
	})
	before := p.status(p.a).Completed
	harness.PollSlowly(p.t, fleetTimeout, "the fleet completes jobs", func() string {
		p.fillBacklog(smallBacklog)
		if s := p.status(p.a); s.Completed == before || s.Leased == 0 {
			return fmt.Sprintf("%d jobs run; fleet: %+v", s.Leased, s.Fleet)
		}
		return ""
	})
}

// awaitResult waits until a job has completed at a node, and records its value.
func (p *balancedPair) awaitResult(n *harness.Node, id string) (j api.Job) {
	p.t.Helper()
	harness.PollSlowly(p.t, fleetTimeout, "job "+id+" completes", func() string {
		if j = p.job(n, id); j.State != "completed" {
			return fmt.Sprintf("%+v", j)
		}
		return ""
	})
	p.values = append(p.values, chainValue{id, api.Checkpoint{Done: j.Iterations, Value: j.Value}})
	return j
}

// checkUrgentJobsOvertake submits an urgent tiny job at each node. If each node had its own order, one of
// them would wait for half of the backlog.
func (p *balancedPair) checkUrgentJobsOvertake() {
	p.t.Helper()
	p.fillBacklog(largeBacklog)
	backlog := slices.Collect(maps.Keys(p.offsets))
	var ids []string
	for _, n := range p.nodes() {
		ids = append(ids, p.submitNext(n, 10, "&priority=9"))
	}
	for i, n := range p.nodes() {
		urgent := p.awaitResult(n, ids[i])
		ahead := 0
		for _, id := range backlog {
			end := p.job(n, id).FinishedAt
			if end != nil && end.After(urgent.CreatedAt) && end.Before(*urgent.FinishedAt) {
				ahead++
			}
		}
		p.t.Logf("%s: the urgent job took %v, and waited for %d jobs", n.Name, urgent.FinishedAt.Sub(urgent.CreatedAt), ahead)
		if ahead > largeBacklog/3 {
			p.t.Errorf("%s: the urgent job did not overtake a backlog of %d", n.Name, largeBacklog)
		}
	}
}

// finishBacklog waits until both nodes have the result of every job.
func (p *balancedPair) finishBacklog() {
	p.t.Helper()
	p.isAtFullSpeed.Store(true)
	defer p.isAtFullSpeed.Store(false)
	for id := range p.offsets {
		p.awaitResult(p.a, id)
		p.awaitResult(p.b, id)
	}
}

// startChains starts long chains that keep checkpoints, and returns them by worker. A node stops its own processes,
// so a second worker, lastingInstance, stands in for an EC2 instance, which outlives a restart.
func (p *balancedPair) startChains() (atInstance, atProcess []string) {
	p.t.Helper()
	const perWorker = 2
	processLanes := p.fleet(p.a).Instances[0].Lanes
	harness.Launch(p.t, "worker", harness.Binary, "worker", "--name", lastingInstance, "--cores", "1", "--lanes", fmt.Sprint(perWorker),
		"--node", "https://"+p.a.Addr, "--ca", filepath.Join(p.keys, "ca.crt"), "--token", p.made.Tokens["worker"])
	iterations := lasting(2 * time.Minute)
	var chains []string
	for range processLanes + perWorker { // every lane, so that both workers get some
		chains = append(chains, p.submitNext(p.balancer, iterations, fmt.Sprint("&checkpoints=", jobs.MaxKeep)))
	}
	p.awaitShownRunning(chains)
	for _, id := range chains {
		switch {
		case workerName(p.job(p.a, id)) == lastingInstance:
			atInstance = append(atInstance, id)
		case len(atProcess) < perWorker:
			atProcess = append(atProcess, id)
		default: // the next process may choose a kernel with fewer lanes
			p.cancel([]string{id})
		}
	}
	return atInstance, atProcess
}

func workerName(j api.Job) string {
	name, _, _ := strings.Cut(j.Worker, "/")
	return name
}

// awaitTakeover waits until the chains run with n as their home.
func (p *balancedPair) awaitTakeover(n *harness.Node, chains []string) {
	p.t.Helper()
	home := p.status(n).Node
	harness.PollSlowly(p.t, harness.SyncTimeout, n.Name+" takes over", func() string {
		for _, id := range chains {
			if j := p.job(n, id); j.Node != home || j.State != "leased" {
				return fmt.Sprintf("%+v", j)
			}
		}
		return ""
	})
}

// awaitShownRunning waits until both nodes have shown all chains as running, and all workers as busy,
// for longer than the interval between a worker's reports.
func (p *balancedPair) awaitShownRunning(chains []string) {
	p.t.Helper()
	const steadyTime = 4 * time.Second
	lastProblem, lastProblemAt := "none", time.Now()
	harness.PollSlowly(p.t, harness.SyncTimeout, "both nodes show that all chains run", func() string {
		for _, n := range p.nodes() {
			if problem := p.findShownIdle(n, chains); problem != "" {
				lastProblem, lastProblemAt = n.Name+": "+problem, time.Now()
			}
		}
		if time.Since(lastProblemAt) < steadyTime {
			return lastProblem
		}
		return ""
	})
}

// findShownIdle describes a chain that a node does not show as running, or a worker that it does not show as busy.
// It returns "" if there is none.
func (p *balancedPair) findShownIdle(n *harness.Node, chains []string) string {
	p.t.Helper()
	held := map[string]int{} // chains by worker
	for _, id := range chains {
		j := p.job(n, id)
		if j.State != "leased" {
			return fmt.Sprintf("job %s of node %s is %s", id, j.Node, j.State)
		}
		held[workerName(j)]++
	}
	var s api.Status
	p.get(n, "/v1/status", &s)
	if s.Queued != 0 || s.Leased != int64(len(chains)) {
		return fmt.Sprintf("status has %d queued and %d running jobs", s.Queued, s.Leased)
	}
	for _, w := range s.WorkerList {
		if w.Leases != held[w.Name] {
			return fmt.Sprintf("status has %d leases for %s, want %v", w.Leases, w.Name, held)
		}
	}
	listed := map[string]int{}
	for _, i := range p.fleet(n).Instances { // as in "fleet ls"
		if i.State == "working" {
			listed[i.ID] = i.Leases
		}
	}
	if !maps.Equal(listed, held) {
		return fmt.Sprintf("fleet ls has the working instances %v, want %v", listed, held)
	}
	return ""
}

// awaitNextCheckpoints waits until both nodes have every checkpoint of each chain, up to one beyond its current
// progress, and records their values.
func (p *balancedPair) awaitNextCheckpoints(chains []string) {
	p.t.Helper()
	want := map[string]int{}
	for _, id := range chains {
		j := p.job(p.a, id)
		want[id] = jobs.RungsBy(j.Iterations, j.Checkpoints, j.Done) + 1
	}
	for _, n := range p.nodes() {
		for _, id := range chains {
			var kept api.Checkpoints
			harness.PollSlowly(p.t, harness.SyncTimeout, n.Name+" has every checkpoint", func() string {
				p.get(n, "/v1/jobs/"+id+"/checkpoints", &kept)
				got := len(kept.Checkpoints) - 1 // without the hash of the data
				if got < want[id] {
					return fmt.Sprintf("%d checkpoints, want at least %d: %+v", got, want[id], p.job(n, id))
				}
				return ""
			})
			for _, c := range kept.Checkpoints {
				p.values = append(p.values, chainValue{id, c})
			}
		}
	}
}

// checkValues compares all recorded values with the reference chain.
func (p *balancedPair) checkValues() {
	p.t.Helper()
	position := func(v chainValue) uint64 { return p.offsets[v.job] + v.Done }
	slices.SortFunc(p.values, func(v, w chainValue) int { return cmp.Compare(position(v), position(w)) })
	var want [sha512.Size]byte
	var at uint64
	for _, v := range p.values {
		for ; at < position(v); at++ {
			want = sha512.Sum512(want[:])
		}
		if v.Value != hex.EncodeToString(want[:]) {
			p.t.Fatalf("job %s after %d iterations: value %s, want %x", v.job, v.Done, v.Value, want)
		}
	}
	p.t.Logf("checked %d values of %d jobs", len(p.values), len(p.offsets))
}
