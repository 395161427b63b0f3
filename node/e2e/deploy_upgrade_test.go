//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// formerCommit is a build that pairs are upgraded from: its database has a schema
// of its own. WORKMANAGER_E2E_FORMER names another commit.
const formerCommit = "852bf06"

// former builds the program of a former commit, or skips the test aloud where the
// history is not there, as in a shallow clone or an archive.
func former(t *testing.T) string {
	t.Helper()
	return buildCommit(t, cmp.Or(os.Getenv("WORKMANAGER_E2E_FORMER"), formerCommit))
}

// needCommit returns the full hash of a commit, or skips the test if the history lacks it. Below soak size
// it also skips for every commit but lastRelease, so call it in the subtest that uses the commit.
func needCommit(t *testing.T, commit string) string {
	t.Helper()
	if commit != lastRelease {
		tier.Soak(t)
	}
	harness.Need(t, false, "git", "tar")
	hash, err := exec.CommandContext(t.Context(), "git", "rev-parse", "--verify", commit+"^{commit}").Output()
	if err != nil {
		t.Skipf("the history has no commit %s: %v", commit, err)
	}
	return strings.TrimSpace(string(hash))
}

// releasedLibrary returns the source of a commit's client, given the extension of its file.
func releasedLibrary(t *testing.T, commit, extension string) string {
	t.Helper()
	return harness.OutputIn(t, ".", `git show "$1"`, needCommit(t, commit)+":web/clients/workmanager"+extension) + "\n"
}

// buildCommit returns the program of a commit. All test processes share it in the user's cache
// directory, and the first to need it builds it.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	hash := needCommit(t, commit)
	// The build cache is keyed by directory, so the source stays in one place per commit.
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = t.TempDir()
	}
	source := filepath.Join(cache, "workmanager-e2e", hash)
	if _, err := os.Stat(source); err != nil {
		extractCommit(t, harness.RepoPath("."), commit, source)
	}
	lock, err := os.Open(source)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(source, "workmanager")
	if _, err := os.Stat(program); err == nil {
		return program
	}
	partial := program + ".tmp"
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", partial, ".") // DWARF doubles the time to link
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build commit %s: %v: %s", commit, err, out)
	}
	if err := os.Rename(partial, program); err != nil {
		t.Fatal(err)
	}
	return program
}

// extractCommit creates dir atomically, with the files of a commit.
func extractCommit(t *testing.T, root, commit, dir string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		t.Fatal(err)
	}
	tmp, err := os.MkdirTemp(filepath.Dir(dir), "tmp")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(tmp)
	harness.OutputIn(t, root, `git archive "$1" | tar -x -C "$2"`, commit, tmp)
	if err := os.Rename(tmp, dir); err != nil && !os.IsExist(err) { // another test may have been faster
		t.Fatal(err)
	}
}

// Guarantee: deployment.
func TestUpgrade_oneNodeAtATime(t *testing.T) {
	tier.Long(t)
	upgradeUnderLoad(t, buildCommit(t, lastRelease), func(*pair) {})
}

// upgradeUnderLoad takes a new pair from the program old to this build, one node at a time, as upgrading.md says.
// It checks that clients see no error at the node that runs, that the two builds replicate each other's jobs, and
// that every value is right in the end. It calls checkMixed while only node a is upgraded.
func upgradeUnderLoad(t *testing.T, old string, checkMixed func(*pair)) *pair {
	if harness.Raced {
		t.Skip("tier: two more builds with the race detector take too long")
	}
	rng := harness.Random(t)
	p, b := idlePair(t, "--workers", "1"), newPairLedger()
	p.a.binary, p.b.binary = old, old
	p.a.up()
	p.b.up()
	p.inStep()
	const rest = 20 * time.Millisecond
	was := p.a.Status().Version

	clients := b.paced(p.b, rng, 2, true, rest)
	b.awaitAcks(t, 20)
	p.a.Stop()
	p.a.binary = ""
	p.a.up()
	harness.Poll(t, harness.SyncTimeout, "node a catches up with the former build", func() string {
		if r, err := p.a.AskAt(p.a.URL("/readyz?sync=true"), "GET", nil); err != nil || r.Status != http.StatusOK {
			return fmt.Sprint(r, err)
		}
		return ""
	})
	p.inStep()
	b.awaitAcks(t, 20)
	for _, s := range p.nodes() { // the two builds confirm each other's jobs
		s.Both(harness.SyncTimeout)
	}
	checkMixed(p)
	t.Logf("node a %s, node b %s: in step", p.a.Status().Version, was)
	clients.stop()

	clients = b.paced(p.a, rng, 2, true, rest)
	b.awaitAcks(t, 20)
	p.b.Stop()
	p.b.binary = ""
	p.b.up()
	p.inStep()
	b.awaitAcks(t, 20)
	clients.stop()
	b.checkNoFaults(t)
	p.audit(b)
	return p
}

// The former build has no program jobs. After the upgrade it refuses the database, and its peer refuses it.
func TestUpgrade_fromTheFormerBuildCannotBeUndone(t *testing.T) {
	tier.Long(t)
	old := former(t)
	p := upgradeUnderLoad(t, old, func(p *pair) {
		if r := p.a.Must(http.StatusServiceUnavailable, "PUT", "/v1/run/x?wait=0", strings.NewReader("in")); !strings.Contains(string(r.Body), "upgrade the peer first") {
			t.Errorf("a job of a kind beside the former build: %v", r)
		}
	})

	p.a.SubmitBoth(fileSized("in"))
	p.a.Stop()
	p.a.binary = old
	back := harness.Launch(t, "the former build", p.a.argv()...)
	if code := back.Wait(harness.DownTimeout); code == 0 || !strings.Contains(back.Log.String(), "this release knows up to") {
		t.Errorf("the former build on the new database: exit code %d, %s", code, back.Log.String())
	}
	p.a.wipe() // nor on an empty one, now that there is a job of a kind
	p.a.up()
	harness.Poll(t, harness.SyncTimeout, "the former build is refused", func() string {
		if s := p.a.Status().Peer; !strings.Contains(s.Refused, "upgrade a") {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})
}

// releaseWithoutDelays is the last release without delays, limits and the feed of ended jobs.
const releaseWithoutDelays = "a0b27308"

// The first node of a pair grants all leases, so each node is upgraded first once.
func TestUpgrade_delaysAndLimitsWaitForBothNodes(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutDelays)
	for i, name := range []string{"a first", "b first"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := idlePair(t, "--workers", "0")
			for _, n := range p.nodes() {
				n.binary = released
				n.up()
			}
			p.inStep()
			first := p.nodes()[i]
			second := first.other()
			failed := []string{failJob(first.Node), failJob(second.Node)}

			first.upgrade()
			checkJobsRunAtEitherNode(t, p)
			checkSnoozeReachesThePeer(t, first)
			failed = append(failed, failJob(first.Node), failJob(second.Node))
			for _, r := range schema8Requests {
				got := first.Must(http.StatusServiceUnavailable, r.method, r.path, strings.NewReader(r.body), "Content-Type", "application/json")
				if !strings.Contains(harness.Problem(t, got).Detail, "upgrade") {
					t.Errorf("%s %s: %v, want advice to upgrade", r.method, r.path, got)
				}
			}

			second.upgrade()
			for _, n := range p.nodes() {
				for _, r := range schema8Requests {
					n.Must(r.status, r.method, r.path, strings.NewReader(r.body), "Content-Type", "application/json")
				}
				feed := n.Must(http.StatusOK, "GET", "/v1/ended?kind=failing", nil)
				for _, id := range failed {
					if !strings.Contains(string(feed.Body), id) {
						t.Errorf("the feed of node %s lacks job %s, which failed before the upgrade: %v", n.label, id, feed)
					}
				}
			}
			p.awaitRedundant()
			first.Take("limited", "")
			for _, n := range p.nodes() {
				n.Must(http.StatusNoContent, "POST", "/v1/work/delayed", nil)
				n.Must(http.StatusNoContent, "POST", "/v1/work/limited", nil)
			}
		})
	}
}

// The release before rescheduling applies a new start like any other change of a job's state.
func TestUpgrade_rescheduleReachesAnEarlierPeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	p.a.binary = buildCommit(t, "facb47ac")
	for _, n := range p.nodes() {
		n.up()
	}
	p.inStep()
	var job api.Job
	harness.Decode(t, p.a.Must(http.StatusCreated, "POST", "/v1/kinds/later/jobs?delay=1h&ack=both", strings.NewReader("in")), &job)
	path := "/v1/jobs/" + job.ID
	p.b.Must(http.StatusOK, "POST", path+"/reschedule?delay=48h&ack=both", nil)
	p.awaitRedundant()
	for _, n := range p.nodes() {
		harness.Decode(t, n.Must(http.StatusOK, "GET", path, nil), &job)
		if job.RunAt == nil || time.Until(*job.RunAt) < 47*time.Hour {
			t.Errorf("node %s starts the job at %v, want in two days", n.label, job.RunAt)
		}
	}
	p.b.Must(http.StatusOK, "POST", path+"/reschedule?ack=both", nil)
	p.a.Take("later", "")
}

// schema8Requests store what releaseWithoutDelays would ignore. status is that of an upgraded pair.
var schema8Requests = []struct {
	method, path, body string
	status             int
}{
	{"POST", "/v1/kinds/delayed/jobs?delay=1h", "{}", http.StatusCreated},
	{"POST", "/v1/jobs", `{"kind": "delayed", "data": "", "delay": "1h"}`, http.StatusCreated},
	{"POST", "/v1/kinds/limited/jobs?max_backoff=1h", "{}", http.StatusCreated},
	{"PUT", "/v1/kinds/limited/limit", `{"concurrency": 1}`, http.StatusOK},
}

// upgrade restarts a node with the build under test.
func (s *pairNode) upgrade() {
	s.T.Helper()
	s.p.awaitRedundant()
	s.Stop()
	s.binary = ""
	s.up()
	s.p.awaitRedundant()
}

// failJob returns the ID of a new failed job of the kind "failing".
func failJob(n *harness.Node) string {
	n.T.Helper()
	id := n.Submit("failing", "in")
	lease, _ := n.Take("failing", "")
	n.Must(http.StatusOK, "DELETE", lease+"?final=true&reason=broken", nil)
	return id
}

func checkJobsRunAtEitherNode(t *testing.T, p *pair) {
	t.Helper()
	for _, submitter := range p.nodes() {
		for _, worker := range p.nodes() {
			id := submitter.SubmitBoth("in")
			lease, _ := worker.Take("x", "")
			worker.Must(http.StatusOK, "POST", lease, nil)
			worker.Must(http.StatusOK, "PUT", lease, strings.NewReader("out"))
			submitter.AwaitOutput(id, "out")
		}
	}
}

// checkSnoozeReachesThePeer snoozes a job without retries at n, and completes it at the peer.
func checkSnoozeReachesThePeer(t *testing.T, n *pairNode) {
	t.Helper()
	var job api.Job
	harness.Decode(t, n.Must(http.StatusCreated, "POST", "/v1/kinds/snoozing/jobs?retries=0", strings.NewReader("in")), &job)
	lease, _ := n.Take("snoozing", "")
	snoozedAt := time.Now()
	n.Must(http.StatusOK, "DELETE", lease+"?back=true&retry_after=2s", nil)
	lease, _ = n.other().Take("snoozing", "")
	if delay := time.Since(snoozedAt); delay < 1900*time.Millisecond {
		t.Errorf("the peer leased the job after %v, want 2 s", delay)
	}
	n.other().Must(http.StatusOK, "PUT", lease, strings.NewReader("out"))
	n.AwaitOutput(job.ID, "out")
}
