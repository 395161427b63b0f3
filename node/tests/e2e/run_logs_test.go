//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// awaitFile is shell code that waits for a file.
func awaitFile(name string) string { return "until test -e " + name + "; do sleep 0.05; done" }

func TestRun_jobLogsFollowsPrivateRun(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	start := func(args ...string) *harness.Process {
		argv := []string{"sh", "-c", `cd "$0" && exec env "$@"`, r.dir, "XDG_STATE_HOME=" + r.state, harness.Binary}
		return harness.Launch(t, args[0], append(argv, args...)...)
	}
	await := func(stream fmt.Stringer, want string) {
		t.Helper()
		harness.Poll(t, harness.UpTimeout, "the follower prints "+want, func() string {
			if got := stream.String(); !strings.Contains(got, want) {
				return fmt.Sprintf("it has printed %q", got)
			}
			return ""
		})
	}
	follow := func(name string) *harness.Process {
		harness.Poll(t, harness.UpTimeout, "the program has started", func() string {
			if _, err := os.Stat(filepath.Join(r.dir, name+".started")); err != nil {
				return err.Error()
			}
			return ""
		})
		return start("job", "logs", name, "-f", "--node", "@own")
	}
	r.write(t, "a", "b")
	script := `touch {}.started; echo early; ` + awaitFile("{}.go") + `; printf 'last\033'; printf oops >&2`

	// The node ends with the run, which deletes the output.
	run := start("run", "a", "--", "sh", "-c", script)
	follower := follow("a")
	await(&follower.Out, "early\n")
	r.write(t, "a.go")
	if code := follower.Wait(harness.UpTimeout); code != 0 || run.Wait(harness.UpTimeout) != 0 || !strings.HasPrefix(follower.Out.String(), "early\n") {
		t.Fatalf("the follower exited with %d: %q\n%s", code, &follower.Out, &follower.Log)
	}
	// A run waits only briefly for a follower, which then has to say what is missing.
	if !strings.Contains(follower.Log.String(), "oops") || follower.Out.String() != "early\nlast\033" && !strings.Contains(follower.Log.String(), "was deleted") {
		t.Errorf("the follower printed %q and %q", &follower.Out, &follower.Log)
	}

	// The follower takes over the node of a killed run, and follows the resumed run.
	run = start("run", "b", "--", "sh", "-c", script)
	follower = follow("b")
	await(&follower.Out, "early\n")
	run.Signal(syscall.SIGKILL)
	await(&follower.Log, "Waiting for the 'workmanager run'")
	start("run", "b", "--", "sh", "-c", script)
	await(&follower.Out, "early\nearly\n")
	r.write(t, "b.go")
	if code := follower.Wait(harness.UpTimeout); code != 0 || follower.Out.String() != "early\nearly\nlast\033" || !strings.Contains(follower.Log.String(), "a new attempt has started") {
		t.Errorf("the follower exited with %d: %q\n%s", code, &follower.Out, &follower.Log)
	}
}

// checkLiveLog watches a run's job on its page.
func (m *team) checkLiveLog(t *testing.T, markup string) {
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	r.write(t, "watched")
	script := `printf '%s\033[2J\n' "$0"; echo warning >&2; ` + awaitFile("go") + `; echo later; ` + awaitFile("end") + `; exit 3`
	argv := append([]string{"sh", "-c", `cd "$0" && exec env "$@"`, r.dir, "XDG_STATE_HOME=" + r.state}, m.shellEnv("mara")...)
	harness.Launch(t, "run", append(argv, harness.Binary, "run", "watched", "--node", m.url, "--retries", "0", "--", "sh", "-c", script, markup)...)
	var list api.JobList
	harness.Poll(t, harness.UpTimeout, "the job exists", func() string {
		if harness.Decode(t, m.call("mara", "GET", "v1/jobs?name=watched", ""), &list); len(list.Jobs) == 0 {
			return "no job"
		}
		return ""
	})
	m.open("#/job/" + list.Jobs[0].ID)
	m.says("#stdout pre", markup+`\u001b[2J`)
	m.says("#stderr pre", "warning")
	r.write(t, "go")
	m.says("#stdout pre", "later")
	r.write(t, "end")
	m.says("#job", "exit 3")
	if got := m.text("#stdout pre"); strings.Count(got, "later") != 1 || ask[bool](m.tab, `!!document.getElementById("made")`) {
		t.Errorf("the page shows %q", got)
	}
}
