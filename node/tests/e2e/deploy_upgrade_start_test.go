//go:build linux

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
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// reportStart reports the start of a lease from take, and checks the code of the line's error.
func reportStart(n *harness.Node, lease string, want jobs.Code) {
	n.T.Helper()
	body := fmt.Sprintf(`{"lease":%q,"start":true}`, path.Base(lease))
	var line api.BatchLine
	harness.Decode(n.T, n.Must(http.StatusOK, "POST", "/v1/leases", strings.NewReader(body), "Content-Type", "application/x-ndjson"), &line)
	var got jobs.Code
	if line.Error != nil {
		got = jobs.Code(line.Error.Code)
	}
	if got != want {
		n.T.Fatalf("a start at node %s: %+v, want the code %q", n.Addr, line.Error, want)
	}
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
		id := n.Submit(kind, "in")
		// attempt starts the job at n, and ends the attempt at the other node.
		attempt := func(want jobs.Code, ending string) {
			t.Helper()
			p.awaitRedundant()
			lease, _ := n.Take(kind, "lease=10m")
			reportStart(n.Node, lease, want)
			p.awaitRedundant()
			other.Must(http.StatusOK, "DELETE", lease+"?"+ending, nil)
		}
		attempt("", "back=true")
		attempt("", "reason=lost&retry_after=0.01")
		attempt(jobs.CodeAlreadyStarted, "back=true")
		attempt(jobs.CodeAlreadyStarted, "reason=lost&final=true")
		p.awaitRedundant()
		other.Must(http.StatusOK, "POST", "/v1/jobs/"+id+"/retry", nil)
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
	harness.WriteText(t, filepath.Join(dir, "workmanager.py"), releasedLibrary(t, lastRelease, ".py"))
	harness.WriteText(t, script, startingWorker)
	ns, mnt := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", mnt); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	p := idlePair(t, "--workers", "0")
	p.b.Dir, p.b.prefix = filepath.Join(mnt, "data"), ns.enter()
	p.a.up()
	p.b.up()
	p.inStep()
	fresh, cancelled := p.a.Submit("starting", "fresh"), p.a.Submit("starting", "cancelled")
	p.awaitRedundant()

	worker := harness.Launch(t, "worker", "python3", "-B", script, proceed, p.b.URL(""), p.a.URL(""))
	awaitLine := func(line string, count int) {
		t.Helper()
		harness.Poll(t, convergeTimeout, "the worker prints "+line, func() string {
			if out := worker.Out.String(); strings.Count(out, line+"\n") < count {
				return "it has printed: " + out + worker.Log.String()
			}
			return ""
		})
	}
	awaitLine("leased", 2)
	p.awaitRedundant()

	// Within its reserve, node b stores the worker's reports but not the changes of node a.
	spare := ns.path(filepath.Join(mnt, "spare"))
	harness.WriteText(t, spare, strings.Repeat("x", 1<<20))
	fill(t, ns.path(filepath.Join(mnt, "ballast")))
	if err := os.Remove(spare); err != nil {
		t.Fatal(err)
	}
	harness.Poll(t, convergeTimeout, "node b is behind", func() string {
		p.a.Submit("unread", "in")
		if state := p.b.Status().State; state != "behind" {
			return "it is " + state
		}
		return ""
	})
	harness.WriteText(t, spare, strings.Repeat("x", 200<<10)) // more than node b can free by emptying its WAL
	p.a.Must(http.StatusOK, "DELETE", "/v1/jobs/"+cancelled, nil)

	harness.WriteText(t, proceed, "")
	awaitLine(fresh+" started", 1)
	awaitLine(cancelled+" lease_ended", 1)
	p.a.AwaitOutput(fresh, "started")
}
