package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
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

// buildCommit builds the program of a commit.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	need(t, false, "git", "tar")
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	hash, err := exec.CommandContext(t.Context(), "git", "-C", root, "rev-parse", "--verify", commit+"^{commit}").Output()
	if err != nil {
		skip(t, "the history has no commit %s to upgrade from: %v", commit, err)
	}
	// The build cache is keyed by directory, so the source stays in one place per commit.
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = t.TempDir()
	}
	source := filepath.Join(cache, "workmanager-e2e", strings.TrimSpace(string(hash)))
	if _, err := os.Stat(source); err != nil {
		extractCommit(t, root, commit, source)
	}
	program := filepath.Join(t.TempDir(), "workmanager")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", program, ".")
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build commit %s: %v: %s", commit, err, out)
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
	outputIn(t, root, `git archive "$1" | tar -x -C "$2"`, commit, tmp)
	if err := os.Rename(tmp, dir); err != nil && !os.IsExist(err) { // another test may have been faster
		t.Fatal(err)
	}
}

// TestUpgrade takes a pair from a former build to this one as operations.md says,
// a node at a time, under clients: none of them sees an error at the node that
// runs, the two builds keep each other's jobs meanwhile, and every value is right
// in the end. There is no way back, and the former build says so.
func TestUpgrade(t *testing.T) {
	tier.Long(t)
	if raced {
		skip(t, "two more builds with the race detector take too long")
	}
	old := former(t)
	rng := random(t)
	p, b := idlePair(t, "--workers", "1"), newPairLedger()
	p.a.binary, p.b.binary = old, old
	p.a.up()
	p.b.up()
	p.inStep()
	const rest = 20 * time.Millisecond
	was := p.a.status().Version

	clients := b.paced(p.b, rng, 2, true, rest)
	b.awaitAcks(t, 20)
	p.a.stop()
	p.a.binary = ""
	p.a.up()
	p.inStep()
	b.awaitAcks(t, 20)
	for _, s := range p.nodes() { // the two builds confirm each other's jobs
		s.both(syncTimeout)
	}
	if r := p.a.must(http.StatusServiceUnavailable, "PUT", "/v1/run/x?wait=0", strings.NewReader("in")); !strings.Contains(string(r.body), "upgrade the peer first") {
		t.Errorf("a job of a kind beside the former build: %v", r)
	}
	t.Logf("node a %s, node b %s: in step", p.a.status().Version, was)
	clients.stop()

	clients = b.paced(p.a, rng, 2, true, rest)
	b.awaitAcks(t, 20)
	p.b.stop()
	p.b.binary = ""
	p.b.up()
	p.inStep()
	b.awaitAcks(t, 20)
	clients.stop()
	b.checkNoFaults(t)
	p.audit(b)

	p.a.submitBoth(fileSized("in"))
	p.a.stop()
	p.a.binary = old
	back := launch(t, "the former build", p.a.argv()...)
	if code := back.wait(downTimeout); code == 0 || !strings.Contains(back.log.String(), "this release knows up to") {
		t.Errorf("the former build on the new database: exit code %d, %s", code, back.log.String())
	}
	p.a.wipe() // nor on an empty one, now that there is a job of a kind
	p.a.up()
	poll(t, syncTimeout, "the former build is refused", func() string {
		if s := p.a.status().Peer; !strings.Contains(s.Refused, "upgrade a") {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})
}
