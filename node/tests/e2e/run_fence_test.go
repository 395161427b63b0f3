//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// slowToStop writes "old" until it is killed. A later attempt writes "new", and leaves time for the first to show.
const slowToStop = `if mkdir first 2>/dev/null; then
	trap '' TERM PIPE
	cut -d " " -f 4 /proc/$PPID/stat >parent
	while echo old >>log; do sleep 0.02; done
fi
echo new >>log; sleep 0.3`

func TestRun_nextAttemptWaitsUntilTheLastIsDead(t *testing.T) {
	t.Parallel()
	// The far end is in a session of its own, so that the end of the link does not continue it.
	onHost := []string{"--via", "1/setsid -w sh; true", "--shared-fs", "--elsewhere"}
	type scene struct {
		run    *harness.Process
		parent int // of the supervisor
		resume func(flags ...string) *harness.Process
	}
	for name, tc := range map[string]struct {
		flags []string
		fault func(*testing.T, scene) *harness.Process // returns the process that finishes the job
	}{
		"a killed run with a slow supervisor": {nil, func(t *testing.T, s scene) *harness.Process {
			// The supervisor acts once the run's end of their socket is closed, and this copy keeps it open.
			defer holdSockets(t, s.parent)()
			s.run.Signal(syscall.SIGKILL)
			awaitDeath(t, s.run)
			next := s.resume()
			harness.Poll(t, 20*time.Second, "the run says what it waits for", func() string {
				if log := next.Log.String(); !strings.Contains(log, "waiting for the programs of process") {
					return "stderr: " + log
				}
				return ""
			})
			return next
		}},
		"a killed run with a host": {onHost, func(t *testing.T, s scene) *harness.Process {
			s.run.Signal(syscall.SIGKILL)
			awaitDeath(t, s.run)
			return s.resume("--fresh")
		}},
		"a frozen far end": {onHost, func(t *testing.T, s scene) *harness.Process {
			jobstest.Check(t, jobstest.Kill(s.parent, syscall.SIGSTOP))
			t.Cleanup(func() { _ = jobstest.Kill(s.parent, syscall.SIGCONT) }) // it may have ended
			return s.run
		}},
	} {
		t.Run(name, func(t *testing.T) {
			tier.Long(t)
			t.Parallel()
			r := runner{dir: t.TempDir(), state: t.TempDir()}
			r.write(t, "a")
			var s scene
			s.resume = func(flags ...string) *harness.Process {
				prefix := []string{"env", "-C", r.dir, "XDG_STATE_HOME=" + r.state, "XDG_CACHE_HOME=" + r.state, harness.Binary, "run", "a"}
				return harness.Launch(t, "run", slices.Concat(prefix, tc.flags, flags, []string{"--", "sh", "-c", slowToStop})...)
			}
			s.run = s.resume()
			harness.Poll(t, 30*time.Second, "the first attempt runs", func() string {
				text, _ := os.ReadFile(filepath.Join(r.dir, "parent"))
				if _, err := fmt.Sscan(string(text), &s.parent); err != nil {
					return err.Error()
				}
				return ""
			})
			last := tc.fault(t, s)
			code := last.Wait(time.Minute)
			log, _ := os.ReadFile(filepath.Join(r.dir, "log"))
			if code != 0 || !strings.HasSuffix(string(log), "old\nnew\n") {
				t.Errorf("exit %d, and the log ends with %q\n%s", code, harness.Tail(string(log), 5), last.Log.String())
			}
		})
	}
}

// awaitDeath waits for a killed process, whose descendants may still hold its stderr.
func awaitDeath(t *testing.T, p *harness.Process) {
	harness.Poll(t, harness.DownTimeout, "the process is dead", func() string {
		if syscall.Kill(p.Cmd.Process.Pid, 0) == nil {
			return "it exists"
		}
		return ""
	})
}

// holdSockets duplicates the sockets of a process until release is called.
func holdSockets(t *testing.T, pid int) (release func()) {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		t.Skipf("unsupported: pidfd_open: %v", err)
	}
	held := []int{pidfd}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasPrefix(target, "socket:") {
			number, _ := strconv.Atoi(filepath.Base(link))
			fd, err := unix.PidfdGetfd(pidfd, number, 0)
			if err != nil {
				t.Skipf("unsupported: pidfd_getfd: %v", err)
			}
			held = append(held, fd)
		}
	}
	return func() {
		for _, fd := range held {
			unix.Close(fd)
		}
	}
}
