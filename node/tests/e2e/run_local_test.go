//go:build linux

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// Only the run has the job's input, so no worker may lease the job after it is released.
func TestRun_localOnlyJobIsNotLeasedToWorkers(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	args := []string{"--node", "http://" + n.Addr, "--lines", "--", "sh", "-c", "test -e begun || { touch begun; sleep 600; }; cat"}
	first, _, _ := r.command(args...)
	first.Stdin = strings.NewReader("a line\n")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = first.Process.Kill() }) // may have exited
	harness.Poll(t, 20*time.Second, "the program runs", func() string {
		if _, err := os.Stat(filepath.Join(r.dir, "begun")); err != nil {
			return err.Error()
		}
		return ""
	})
	if err := first.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	_ = first.Wait() // interrupted
	for _, has := range []string{"", "&arch=amd64", "&arch=none"} {
		n.Must(http.StatusNoContent, "POST", "/v1/work/sh?wait=0s"+has, nil)
	}
	away, _, log := r.command(append([]string{"--detach"}, args...)...)
	away.Stdin = strings.NewReader("a line\n")
	if err := away.Run(); err == nil || !strings.Contains(log.String(), "for this machine only") {
		t.Errorf("the same line with --detach: %v\n%s", err, log)
	}
	again, out, log := r.command(args...)
	again.Stdin = strings.NewReader("a line\n")
	if err := again.Run(); err != nil || out.String() != "a line\n" {
		t.Errorf("the same line again: %v, %q\n%s", err, out, log)
	}
	n.Stop()
}

// On a node without tokens too, repeating the command without --detach collects the outputs.
func TestRun_collectsDetachedOutputs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	line := func(flags ...string) string {
		cmd, out, log := r.command(append(flags, "--node", "http://"+n.Addr, "--lines", "--", "cat")...)
		cmd.Stdin = strings.NewReader("a line\n")
		if err := cmd.Run(); err != nil {
			t.Fatalf("%q: %v\n%s", flags, err, log)
		}
		return out.String()
	}
	line("--detach")
	const want = "of a worker"
	lease, _ := n.Take("cat", "")
	n.Must(http.StatusOK, "PUT", lease, strings.NewReader(want))
	if got := line(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	n.Stop()
}
