//go:build linux

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/tests/e2e/harness"
)

// moveDatabase renames the database of n, and returns once n refuses writes. A node caches its check of the path, so it
// may still store what arrives just after the rename.
func moveDatabase(t *testing.T, n *pairNode) (moveBack func()) {
	t.Helper()
	database := filepath.Join(n.Dir, "workmanager.db")
	jobstest.Check(t, os.Rename(database, database+".away"))

	harness.Poll(t, harness.SyncTimeout, "the node refuses writes", func() string {
		if n.Status().Writable {
			return "it is writable"
		}
		return ""
	})
	return func() { jobstest.Check(t, os.Rename(database+".away", database)) }
}

// Guarantee: hung-nodes.
func TestPair_commandsLeaveANodeWhoseDatabaseWasMoved(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	dir := t.TempDir()
	start := func(args ...string) *harness.Process {
		return harness.Launch(t, args[0], append([]string{"env", "-C", dir, p.nodeVariable(), harness.Binary}, args...)...)
	}

	harness.WriteText(t, filepath.Join(dir, "input"), "from the run")
	run := start("run", "--node", p.a.URL("")+","+p.b.URL(""), "--elsewhere", "input", "--", "cat", "{}")
	follow := start("results", "--follow")
	harness.Poll(t, harness.SyncTimeout, "b has the job of the run", func() string {
		if queued := p.b.Status().AllKinds.Jobs.Queued; queued != 1 {
			return fmt.Sprint(queued, " jobs")
		}
		return ""
	})
	id := p.a.Submit("k", "")

	moveDatabase(t, p.a)
	p.b.Enqueue("data", 1)
	p.b.Cancel(id)
	lease, _ := p.b.Take("cat", "")
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("from the run"), "Content-Type", "application/octet-stream")

	run.MustSucceed()
	if got := run.Out.String(); got != "from the run" {
		t.Errorf("run printed %q", got)
	}
	harness.Poll(t, harness.SyncTimeout, "the commands show what happened at b", func() string {
		get := start("job", "get", id)
		get.Wait(harness.DownTimeout)
		if !strings.Contains(get.Out.String(), "cancelled") || !strings.Contains(follow.Out.String(), harness.Chain("data", 1)) {
			return get.Out.String() + follow.Out.String()
		}
		return ""
	})
}

// While small jobs keep arriving, b sees its peer make progress, and waits for a blob for longer than the clients do.
//
// Guarantee: hung-nodes.
func TestClients_submitLargeInputsBesideANodeThatCannotWriteBlobs(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for name, begin := range map[string]func(*testing.T, *pairNode) (repair func()){
		"no directory": func(t *testing.T, n *pairNode) func() {
			dir := filepath.Join(n.Dir, "content")
			harness.WriteText(t, dir, "") // permissions would not stop root
			return func() { jobstest.Check(t, os.Remove(dir)) }
		},
		"no file descriptors": func(t *testing.T, n *pairNode) func() {
			var limit unix.Rlimit
			pid := n.Cmd.Process.Pid
			jobstest.Check(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit))
			jobstest.Check(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: limit.Max}, nil))
			return func() { jobstest.Check(t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newPair(t, "--workers", "0")
			ctx, stopLoad := context.WithTimeout(t.Context(), 5*time.Minute)
			var load sync.WaitGroup
			defer load.Wait()
			defer stopLoad()
			load.Go(func() {
				for ctxtime.Sleep(ctx, 100*time.Millisecond) == nil {
					_, _ = p.b.Send(ctx, "PUT", "/enqueue?iterations=1", "data") // only the traffic matters
				}
			})

			repair := begin(t, p.a)
			var ids []string
			for _, d := range currentDrivers(t, p.nodeVariable()) {
				ids = append(ids, d.submit(strings.Repeat(rand.Text(), 1000), "{}"))
			}

			repair()
			for _, id := range ids {
				p.b.AwaitReplicated(id)
			}
			p.inStep()
			p.a.Must(http.StatusOK, "GET", "/readyz", nil)
		})
	}
}
