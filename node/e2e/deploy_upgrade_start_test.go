package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// releaseWithoutStarts is the last release that does not record the start of an attempt.
const releaseWithoutStarts = "ef5a8a64"

// reportStart reports the start of a lease from take, and checks the code of the line's error.
func (n *node) reportStart(lease string, want jobs.Code) {
	n.t.Helper()
	body := fmt.Sprintf(`{"lease":%q,"start":true}`, path.Base(lease))
	var line api.BatchLine
	decode(n.t, n.must(http.StatusOK, "POST", "/v1/leases", strings.NewReader(body), "Content-Type", "application/x-ndjson"), &line)
	var got jobs.Code
	if line.Error != nil {
		got = jobs.Code(line.Error.Code)
	}
	if got != want {
		n.t.Fatalf("a start at node %s: %+v, want the code %q", n.addr, line.Error, want)
	}
}

// Guarantee: deployment.
func TestUpgrade_startsNeverCostAJobOrThePeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	p.b.binary = buildCommit(t, releaseWithoutStarts)
	p.a.up()
	p.b.up()
	p.inStep()

	// run starts a job at node a, fails the attempt at failAt, and completes the next attempt at node b.
	run := func(kind string, failAt *pairNode, wantSecond jobs.Code) {
		t.Helper()
		id := p.b.submit(kind, "in")
		lease, _ := p.b.take(kind, "lease=10m")
		p.awaitRedundant()
		p.a.reportStart(lease, "")
		p.awaitRedundant()
		failAt.must(http.StatusOK, "DELETE", lease+"?reason=lost", nil)
		p.awaitRedundant()
		lease, _ = p.a.take(kind, "lease=10m")
		p.a.reportStart(lease, wantSecond)
		p.awaitRedundant()
		p.b.must(http.StatusOK, "PUT", lease, strings.NewReader("out"))
		p.a.awaitOutput(id, "out")
	}
	run("kept", p.a, jobs.CodeAlreadyStarted)
	run("dropped", p.b, "") // the earlier release drops the start when it changes the job

	p.b.submit("refused", "in")
	lease, _ := p.b.take("refused", "lease=10m")
	p.b.reportStart(lease, jobs.CodeInvalid)
	p.b.must(http.StatusOK, "PUT", lease, strings.NewReader("out"))

	p.b.upgrade()
	run("upgraded", p.b, jobs.CodeAlreadyStarted)
	p.awaitRedundant()
	p.equal()
}

// Guarantee: deployment.
func TestUpgrade_eitherNodeKeepsAndClearsAStartBesideTheLastRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	p.b.binary = buildCommit(t, lastRelease)
	p.a.up()
	p.b.up()
	p.inStep()

	for _, n := range p.nodes() {
		kind, other := "started-at-"+n.label, n.other()
		id := n.submit(kind, "in")
		// attempt starts the job at n, and ends the attempt at the other node.
		attempt := func(want jobs.Code, ending string) {
			t.Helper()
			p.awaitRedundant()
			lease, _ := n.take(kind, "lease=10m")
			n.reportStart(lease, want)
			p.awaitRedundant()
			other.must(http.StatusOK, "DELETE", lease+"?"+ending, nil)
		}
		attempt("", "back=true")
		attempt("", "reason=lost&retry_after=0.01")
		attempt(jobs.CodeAlreadyStarted, "back=true")
		attempt(jobs.CodeAlreadyStarted, "reason=lost&final=true")
		p.awaitRedundant()
		other.must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
		attempt("", "reason=lost&final=true")
	}
	p.awaitRedundant()
	p.equal()
}

// startingWorker fills its two slots. Once the file in its first argument exists, it sends both starts to its first node.
const startingWorker = `import os, queue, sys, time, workmanager

client = workmanager.Client(sys.argv[2:])

def handle(job: workmanager.Attempt) -> str:
    os.write(1, b"leased\n")
    while not os.path.exists(sys.argv[1]):
        time.sleep(0.01)
    answers: "queue.SimpleQueue[str]" = queue.SimpleQueue()
    job._start(answers.put)
    answer = answers.get()
    os.write(1, f"{job.id} {answer}\n".encode())
    return answer

client.work("starting", handle, concurrency=2, lease=600)
`

// A worker without a free slot sends no request for a lease, whose 503 would turn it to the peer.
//
// Guarantee: lost-workers.
func TestUpgrade_busyWorkerOfTheLastReleaseStartsAtThePeerOfANodeThatIsBehind(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t, "python3")
	dir := t.TempDir()
	script, proceed := filepath.Join(dir, "worker.py"), filepath.Join(dir, "proceed")
	writeText(t, filepath.Join(dir, "workmanager.py"), releasedLibrary(t, lastRelease, ".py"))
	writeText(t, script, startingWorker)
	ns, mnt := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", mnt); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	p := idlePair(t, "--workers", "0")
	p.b.dir, p.b.prefix = filepath.Join(mnt, "data"), ns.enter()
	p.a.up()
	p.b.up()
	p.inStep()
	fresh, cancelled := p.a.submit("starting", "fresh"), p.a.submit("starting", "cancelled")
	p.awaitRedundant()

	worker := launch(t, "worker", "python3", "-B", script, proceed, p.b.url(""), p.a.url(""))
	awaitLine := func(line string, count int) {
		t.Helper()
		poll(t, convergeTimeout, "the worker prints "+line, func() string {
			if out := worker.out.String(); strings.Count(out, line+"\n") < count {
				return "it has printed: " + out + worker.log.String()
			}
			return ""
		})
	}
	awaitLine("leased", 2)
	p.awaitRedundant()

	// Within its reserve, node b stores the worker's reports but not the changes of node a.
	spare := ns.path(filepath.Join(mnt, "spare"))
	writeText(t, spare, strings.Repeat("x", 1<<20))
	fill(t, ns.path(filepath.Join(mnt, "ballast")))
	if err := os.Remove(spare); err != nil {
		t.Fatal(err)
	}
	poll(t, convergeTimeout, "node b is behind", func() string {
		p.a.submit("unread", "in")
		if state := p.b.status().State; state != "behind" {
			return "it is " + state
		}
		return ""
	})
	p.a.must(http.StatusOK, "DELETE", "/v1/jobs/"+cancelled, nil)

	writeText(t, proceed, "")
	awaitLine(fresh+" started", 1)
	awaitLine(cancelled+" lease_ended", 1)
	p.a.awaitOutput(fresh, "started")
}
