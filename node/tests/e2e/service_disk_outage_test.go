//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// startOnSmallDisk starts a node on a disk of its own. fillFor keeps that disk full for a time, and
// calls meanwhile once the disk is full.
func startOnSmallDisk(t *testing.T) (n *harness.Node, fillFor func(d time.Duration, meanwhile func())) {
	canMount(t)
	ns, mnt := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", mnt); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	n = harness.StartNode(t, filepath.Join(mnt, "data"), ns.enter(), "--workers", "0")
	return n, func(d time.Duration, meanwhile func()) {
		release := keepFull(t, ns.path(filepath.Join(mnt, "ballast")))
		end := time.Now().Add(d)
		meanwhile()
		harness.Pause(time.Until(end))
		release()
	}
}

// expectOneAttempt waits until a job has ended in a state, and checks that it was leased only once.
func expectOneAttempt(n *harness.Node, id, state string) {
	n.T.Helper()
	n.AwaitJob(id, state, func(j api.Job) bool { return j.State == state })
	if j := n.Job(id); j.Attempts != 1 {
		n.T.Errorf("job %s had %d attempts, want 1: %+v", id, j.Attempts, j)
	}
}

// The disk is full for longer than two leases. Programs continue, succeed and fail meanwhile.
func TestDisk_fullRepeatsNoProgramOfAWorker(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n, fillFor := startOnSmallDisk(t)
	dir := t.TempDir()
	script := fmt.Sprintf("x=cd %s; read gate size code; echo >>started; until test -e $gate; do sleep 0.1; done; head -c $size /dev/zero; exit $code", dir)
	for _, name := range []string{"a", "b", "c", "d", "idle"} {
		startKindWorker(n, name, script)
	}
	continues, small, large := n.Submit("x", "after 1 0\n"), n.Submit("x", "during 1 0\n"), n.Submit("x", "during 100000 0\n")
	var fails api.WorkID
	harness.Decode(t, n.Must(http.StatusOK, "PUT", "/enqueue?kind=x&retries=0", strings.NewReader("during 0 3\n"), "Content-Type", "application/octet-stream"), &fails)
	harness.Poll(t, harness.SyncTimeout, "all programs run", func() string {
		if started, _ := os.ReadFile(filepath.Join(dir, "started")); len(started) < 4 {
			return fmt.Sprint(len(started))
		}
		return ""
	})
	fillFor(15*time.Second, func() { harness.WriteText(t, filepath.Join(dir, "during"), "") })
	expectOneAttempt(n, small, "completed")
	expectOneAttempt(n, large, "completed")
	expectOneAttempt(n, fails.ID, "failed")
	harness.WriteText(t, filepath.Join(dir, "after"), "")
	expectOneAttempt(n, continues, "completed")
	if lines := strings.Count(n.Log.String(), "the disk is full"); lines > 10 {
		t.Errorf("the node logged the full disk %d times:\n%s", lines, harness.Tail(n.Log.String(), 2000))
	}
}

func TestDisk_fullRepeatsNoJobOfAClient(t *testing.T) {
	tier.Soak(t)
	forEachLanguage(t, func(t *testing.T, d driver) {
		n, fillFor := startOnSmallDisk(t)
		d = d.with("WORKMANAGER_NODE=" + n.URL(""))
		worker := d.start("work", "x", "0")
		continues, finishAfter := d.submitAwaiting("small")
		small, finishSmall := d.submitAwaiting("small")
		large, finishLarge := d.submitAwaiting(strings.Repeat("large", 100_000))
		for _, id := range []string{continues, small, large} {
			worker.AwaitText("started " + id)
		}
		fillFor(15*time.Second, func() {
			finishSmall()
			finishLarge()
		})
		expectOneAttempt(n, small, "completed")
		expectOneAttempt(n, large, "completed")
		finishAfter()
		expectOneAttempt(n, continues, "completed")
	})
}

func TestDisk_fullMakesRunWait(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n, fillFor := startOnSmallDisk(t)
	var inputs strings.Builder
	for i := range 200 {
		fmt.Fprintln(&inputs, i)
	}
	dir := t.TempDir()
	harness.WriteText(t, filepath.Join(dir, "inputs"), inputs.String())
	script := `cd "$1"; exec "$0" run --node "$2" --jobs 2 --lines -- sh -c 'echo >>started; sleep 0.02; echo {}' <inputs`
	p := harness.Launch(t, "run", "env", "XDG_STATE_HOME="+t.TempDir(), "sh", "-c", script, harness.Binary, dir, n.URL(""))
	p.AwaitText("3\n")
	fillFor(5*time.Second, func() {
		harness.Poll(t, 30*time.Second, "the run says why it waits", func() string {
			if log := p.Log.String(); !strings.Contains(log, "the disk is full") {
				return "it has printed: " + log
			}
			return ""
		})
	})
	p.MustSucceed()
	if started, _ := os.ReadFile(filepath.Join(dir, "started")); p.Out.String() != inputs.String() || len(started) != 200 {
		t.Errorf("%d programs ran and printed %q", len(started), p.Out.String())
	}
}
