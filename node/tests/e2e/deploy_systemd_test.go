//go:build linux

package e2e

import (
	"net"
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

// TestDeploy_systemd is what systemd hears of a node: READY when it serves, then that it
// works and how it is, also after a reload, and at the end that it stops.
//
// Guarantee: hung-nodes.
func TestDeploy_systemd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	sock := filepath.Join(dir, "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: sock, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	next := func() string {
		t.Helper()
		b := make([]byte, 4096)
		if err := l.SetReadDeadline(time.Now().Add(harness.UpTimeout)); err != nil {
			t.Fatal(err)
		}
		n, err := l.Read(b)
		if err != nil {
			t.Fatalf("nothing was said: %v", err)
		}
		return string(b[:n])
	}
	n := harness.StartNode(t, filepath.Join(dir, "data"), []string{"env", "NOTIFY_SOCKET=" + sock, "WATCHDOG_USEC=600000"})
	first := next()
	for _, want := range []string{"READY=1", "WATCHDOG=1", "STATUS="} {
		if !strings.Contains("\n"+first, "\n"+want) {
			t.Errorf("first %q, want %s in it", first, want)
		}
	}
	n.Signal(syscall.SIGHUP) // systemctl reload
	for range 3 {
		if got := next(); !strings.Contains(got, "WATCHDOG=1") || strings.Contains(got, "READY") {
			t.Errorf("then %q, want that it works", got)
		}
	}
	n.Stop()
	for got := next(); ; got = next() {
		if strings.HasPrefix(got, "STOPPING=1") {
			break
		}
	}
}

// TestDeploy_nodeUnit: the unit files, which setup.sh installs too, are ones that systemd
// takes, close what can be closed, and that of the node hears from the watchdog.
//
// Guarantee: deployment.
func TestDeploy_nodeUnit(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "systemd-analyze")
	for _, name := range []string{jobstest.Path("scripts/workmanager.service"), jobstest.Path("scripts/deploy/workmanager-backup.service")} {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(b)
		for _, line := range []string{"Type=notify", "WatchdogSec=60s", "Restart=on-failure"} {
			if !strings.HasSuffix(name, "-backup.service") && !strings.Contains(text, "\n"+line+"\n") {
				t.Errorf("%s has no %s", name, line)
			}
		}
		unit := filepath.Join(t.TempDir(), filepath.Base(name))
		text = strings.ReplaceAll(text, "/usr/local/bin/workmanager", harness.Binary)
		if err := os.WriteFile(unit, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.CommandContext(t.Context(), "systemd-analyze", "verify", unit).CombinedOutput(); err != nil || strings.Contains(string(out), unit) {
			t.Errorf("%s: systemd-analyze verify: %v\n%s", name, err, out)
		}
		threshold := "20"
		if !strings.HasSuffix(name, "-backup.service") {
			threshold = "30" // the sandbox needs namespaces and mounts
		}
		if out, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=yes", "--threshold="+threshold, unit).CombinedOutput(); err != nil {
			t.Errorf("%s: exposure above %s of 100: %v\n%s", name, threshold, err, out)
		}
	}
}
