//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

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
		extractCommit(t, jobstest.Path(), commit, source)
	}
	program := filepath.Join(source, "workmanager")
	if _, err := os.Stat(program); err == nil {
		return program
	}

	// One commit is built at a time, since concurrent builds would each compile the modules that they share.
	lock, err := os.Open(filepath.Dir(source))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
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

// Clients see no error at the node that runs, the two builds replicate each other's jobs, and every value is right.
//
// Guarantee: deployment.
func TestUpgrade_oneNodeAtATime(t *testing.T) {
	tier.Long(t)
	old := buildCommit(t, lastRelease)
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
}

// failJob returns the ID of a new failed job of the kind "failing".
func failJob(n *harness.Node) string {
	n.T.Helper()
	id := n.Submit("failing", "in")
	lease, _ := n.Take("failing", "")
	n.Must(http.StatusOK, "DELETE", lease+"?final=true&reason=broken", nil)
	return id
}
