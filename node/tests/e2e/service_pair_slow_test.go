//go:build linux

package e2e

import (
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// Node a is this build on a slow disk, and node b the last release. The feed of a restored node is reset, which a slow
// node can say only in a second hello.
func TestPair_restoredNodeCatchesUpBesideASlowDisk(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "strace")
	released := buildCommit(t, lastRelease)
	for _, name := range []string{"a", "b"} {
		t.Run(name+" is restored", func(t *testing.T) {
			t.Parallel()
			p := idlePair(t, "--workers", "0")
			p.b.binary = released
			p.a.up()
			p.b.up()
			p.inStep()
			var ids []string
			enqueue := func(n int) {
				for range n {
					ids = append(ids, p.a.Enqueue(strconv.Itoa(len(ids)), 1))
				}
				p.equal()
			}
			restored := map[string]*pairNode{"a": p.a, "b": p.b}[name]
			enqueue(400)
			backup := filepath.Join(t.TempDir(), "copy")
			runAs(t, restored, "backup", "--data-dir", restored.Dir, "--out", backup)
			enqueue(400)
			p.b.Stop()
			p.a.Stop()
			restored.wipe()
			runAs(t, restored, "restore", backup, "--data-dir", restored.Dir)

			p.a.up()
			tracer := slowReads(t, p.a.Node)
			p.b.up()
			harness.Poll(t, harness.SyncTimeout, "b reads the feed of a", func() string {
				if log := p.b.Log.String(); !strings.Contains(log, "all jobs of the peer are replicated") {
					return harness.Tail(log, 1000)
				}
				return ""
			})
			tracer.Signal(syscall.SIGTERM)
			tracer.Wait(harness.DownTimeout)

			// The first reply is due at once, so its length is unknown only if frames went out during the read.
			_, header, _ := strings.Cut(tracer.Log.String(), "application/x-workmanager-frames")
			if header, _, _ = strings.Cut(header, "\n"); !strings.Contains(header, "chunked") {
				t.Errorf("no frame went out during the read of the first reply: %s", header)
			}
			p.equal()
			for _, id := range ids {
				restored.Job(id)
			}
		})
	}
}

// runAs runs a command with the build of node n.
func runAs(t *testing.T, n *pairNode, args ...string) {
	t.Helper()
	c := harness.Launch(t, args[0], append([]string{n.argv()[0]}, args...)...)
	if c.Wait(harness.DownTimeout) != 0 {
		t.Fatalf("%s: %s", args[0], c.Log.String())
	}
}

// slowReads delays each read of n's database by 50 ms until the returned process ends. Its log shows what n writes.
func slowReads(t *testing.T, n *harness.Node) *harness.Process {
	t.Helper()

	// strace would miss a thread that starts while it attaches.
	n.Freeze(t)
	defer n.Signal(syscall.SIGCONT)

	tracer := harness.Launch(t, "strace", "strace", "-f", "-s", "200", "-p", strconv.Itoa(n.Cmd.Process.Pid),
		"-e", "trace=pread64,write", "-e", "raw=pread64", "-e", "inject=pread64:delay_enter=50000")
	harness.Poll(t, harness.UpTimeout, "strace attaches", func() string {
		log := tracer.Log.String()
		if strings.Contains(log, "not permitted") {
			t.Skipf("unsupported: this machine does not let strace attach: %s", log)
		}
		if !strings.Contains(log, "attached") {
			return "its log is " + log
		}
		return ""
	})
	return tracer
}
