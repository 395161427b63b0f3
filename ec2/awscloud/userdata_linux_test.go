package awscloud_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// The script runs on the fake guest of the end-to-end tests. A stub replaces Python, so nothing is downloaded.
func TestUserData_powersOffUnderInhibitorLock(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	guest, err := filepath.Abs("../../node/tests/e2e/testdata/guest")
	if err != nil {
		t.Fatal(err)
	}

	const hang = "exec tail -f /dev/null"
	u := userData()
	u.Nodes = []string{"https://127.0.0.1:1"}
	u.SHA256 = map[string]string{"amd64": fmt.Sprintf("%x", sha256.Sum256([]byte(hang+"\n")))}
	script, err := u.Render()
	if err != nil {
		t.Fatal(err)
	}

	const (
		amd64        = "echo x86_64"
		downloadOnly = `[ "$3" != /dev/null ] && echo ` + hang + ` >"$3"`
	)
	refuseStart := `[ "$1" != start ] && exec '` + guest + `/systemctl' "$@"`
	for name, stubs := range map[string]map[string]string{
		"boot fails":        {"uname": "echo mips", "systemd-run": "true"},
		"target is refused": {"uname": "echo mips", "systemd-run": "true", "systemctl": refuseStart},
		"boot hangs":        {"uname": amd64, "python3": hang},
		"systemd-run fails": {"uname": amd64, "python3": hang, "systemd-run": "false", "sleep": "true"},
		"no node answers":   {"uname": amd64, "python3": downloadOnly, "systemd-run": "true"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			stubs["inhibitor"] = "" // the lock
			for name, text := range stubs {
				if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
					t.Fatal(err)
				}
			}

			cmd := exec.Command("/bin/sh", "-c", string(script))
			cmd.Env = []string{
				"PATH=" + dir + ":" + guest + ":" + os.Getenv("PATH"),
				"GUEST_DIR=" + dir, "GUEST_HURRY=3000", "WORKMANAGER_PREFIX=" + dir,
			}
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // normally already powered off
				_ = cmd.Wait()
			})

			for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
				calls, _ := os.ReadFile(filepath.Join(dir, "calls")) // created by the first call
				if strings.Contains(string(calls), "\npoweroff\n") {
					return
				}
				if time.Now().After(deadline) {
					t.Fatalf("got these calls, want a poweroff:\n%.1000s", calls)
				}
			}
		})
	}
}
