//go:build linux

package e2e

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The node moves from the dashboard to a run (Ctrl-Z), back, and to another run (Ctrl-C).
func TestRun_dashboardShowsRunsAcrossHandovers(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, true, "ps")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	dashboard := exec.CommandContext(t.Context(), harness.Binary, "dashboard")
	dashboard.Env = append(harness.Environment(), "XDG_STATE_HOME="+r.state, "WORKMANAGER_LISTEN=meant-for-a-node")
	dashboard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdout, err := dashboard.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dashboard.Start(); err != nil {
		t.Fatal(err)
	}
	urls := bufio.NewScanner(stdout)
	nextURL := func() string {
		if !urls.Scan() {
			t.Fatalf("the dashboard has ended: %v", dashboard.Wait())
		}
		return urls.Text()
	}
	// start begins a run whose job waits for a file with the run's name.
	start := func(name string) (finish func()) {
		run, out, log := r.command("--label", name, "--lines", "--", "sh", "-c", `until [ -e "$0" ]; do sleep 0.1; done; cat`, name)
		run.Stdin = strings.NewReader("one\n")
		if err := run.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = run.Process.Kill() })
		return func() {
			if err := os.WriteFile(filepath.Join(r.dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := run.Wait(); err != nil || out.String() != "one\n" {
				t.Fatalf("run %s: %v, %q\n%s", name, err, out, log)
			}
		}
	}

	first := nextURL()
	b := browse(t, first)
	b.says("#runs", "None yet", "workmanager run")
	b.do(chromedp.Navigate(first))
	b.says("main", "already been used", "newest URL")
	b.do(chromedp.Navigate(nextURL()))
	finish := start("alpha")
	b.says("#runs", "alpha", "0 of 1")

	_ = dashboard.Process.Signal(syscall.SIGTSTP) // Wait reports a dead process
	harness.Poll(t, 30*time.Second, "the dashboard is stopped", func() string {
		if state, _ := exec.Command("ps", "-o", "state=", "-p", strconv.Itoa(dashboard.Process.Pid)).Output(); !strings.Contains(string(state), "T") {
			return "state " + string(state)
		}
		return ""
	})
	finish()
	_ = dashboard.Process.Signal(syscall.SIGCONT)
	b.says("#runs", "1 of 1")
	b.holds(30*time.Second, `document.querySelector("#age").dataset.state === "live"`)

	// A corrected input counts once, whether it keeps its name or not.
	for _, c := range []struct{ label, before, after string }{
		{"files", `echo ok >a; echo ok >b; echo bad >c; workmanager run --label files a b c -- grep ok`, `echo ok >c; workmanager run --label files a b c -- grep ok`},
		{"lines", `printf 'ok1\nok2\nbad\n' | workmanager run --label lines --lines -- grep ok`, `printf 'ok1\nok2\nok3\n' | workmanager run --label lines --lines -- grep ok`},
	} {
		shell := func(script string) error {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
			cmd.Dir = r.dir
			cmd.Env = append(harness.Environment(), "XDG_STATE_HOME="+r.state, "PATH="+filepath.Dir(harness.Binary)+":"+os.Getenv("PATH"))
			return cmd.Run()
		}
		if shell(c.before) == nil {
			t.Fatalf("%s: the run with a bad input succeeded", c.label)
		}
		b.says("#runs li", c.label, "2 of 3 completed", "1 failed")
		if err := shell(c.after); err != nil {
			t.Fatalf("%s: the corrected run: %v", c.label, err)
		}
		b.says("#runs li", c.label, "3 of 3 completed ·")
		b.holds(30*time.Second, `!document.querySelector("#failures")`)
	}

	finish = start("beta")
	b.says("#runs", "beta")
	b.open("#/machines")
	b.says("#hosts", "beta") // none of its jobs has ended
	b.open("#/jobs")
	b.holds(30*time.Second, `document.body.textContent.includes("workmanager job ls --node @own")`)
	_ = dashboard.Process.Signal(os.Interrupt)
	if err := dashboard.Wait(); err != nil {
		t.Errorf("the dashboard after Ctrl-C: %v", err)
	}
	finish()
}
