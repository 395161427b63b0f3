//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/timeline"
	"workmanager/web"
	"workmanager/web/api"
	webpages "workmanager/web/pages"
)

// A run with a secret is watched, interrupted and resumed. Its jobs are purged in the end, but the report has them all.
func TestRun_timelinePageAndReport(t *testing.T) {
	tier.Soak(t)
	m := newTeam(t)
	const markup, secret = `</script><img src=x id=made onerror=console.error(1)>`, "hunter2-hunter2"
	r := &runner{dir: t.TempDir(), state: t.TempDir()}
	if err := os.WriteFile(filepath.Join(r.dir, "list"), []byte("quick\nbad\xff"+markup+"\nslow\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const script = `test -e "$STATE/fixed" && exit; case "$1" in bad*) echo "denied: $SECRET" >&2; exit 1;; slow) exec sleep 600;; esac`
	start := func(flags ...string) (stop func(syscall.Signal) (code int, stderr string)) {
		cmd, _, log := r.command(append(flags, "--node", m.url, "--label", "demo", "--env", "SECRET", "--env", "STATE", "--retries", "0", "-j", "2", "--lines", "list", "--", "sh", "-c", script, "sh", "{}")...)
		cmd.Env = append(append(cmd.Env, m.shellEnv("mara")...), "SECRET="+secret, "STATE="+r.state)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		return func(signal syscall.Signal) (int, string) {
			_ = cmd.Process.Signal(signal) // the exit code tells
			_ = cmd.Wait()
			return cmd.ProcessState.ExitCode(), log.String()
		}
	}
	isInert := func(what string) {
		t.Helper()
		if ask[bool](m.tab, `!!document.getElementById("made")`) {
			t.Errorf("%s obeys the markup in a name", what)
		}
	}

	stop := start("--report", "first.html")
	m.login("mara")
	m.open("#/run/demo")
	m.says("#timeline", "1 completed", "1 running", "1 failed", "Failures 1 job")
	m.holds(time.Minute, `["running", "failed"].every((s) => document.querySelector(".lanes .mark.is-" + s).getAttribute("d"))`)
	m.do(chromedp.Evaluate[chromedp.Void](`document.querySelector("#timeline summary").click()`))
	m.click("Zoom")
	m.says(".detail", markup, "failed", "denied", ", slot ")
	isInert("the page")
	m.do(chromedp.KeyEvent(kb.Enter))
	m.says("#job", markup)
	if code, log := stop(syscall.SIGINT); code != 130 {
		t.Fatalf("exit code %d after Ctrl-C: %s", code, log)
	}

	if err := os.WriteFile(filepath.Join(r.state, "fixed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if code, log := start("--report", "second.html", "--resume")(0); code != 0 {
		t.Fatalf("exit code %d: %s", code, log)
	}
	m.awaitTotals("run=demo", api.Totals{})
	for _, report := range [][]string{
		{"first.html", "interrupted", "Cut off", "1 completed", "1 failed", "denied: [redacted]", markup},
		{"second.html", "3 done (1 by an earlier invocation)", "3 completed", "1 failed", "(retried)", "exec sleep 600"},
	} {
		path := filepath.Join(r.dir, report[0])
		if text, err := os.ReadFile(path); err != nil || bytes.Contains(text, []byte(secret)) {
			t.Errorf("%s has the secret, or %v", report[0], err)
		}
		m.do(chromedp.Navigate("file://" + path))
		m.says("#main", report[1:]...)
		isInert(report[0])
	}
	m.checkPage(t, "a report")

	m.do(chromedp.Navigate("file://" + largeReport(t, 10_000, 100, 20)))
	m.says("#timeline", "9,999 completed", "1 failed", "All 100 hosts")
	m.do(chromedp.Evaluate[chromedp.Void](`document.querySelector(".lanes").scrollIntoView()`))
	mark := ask[[4]float64](m.tab, `(({ x, y, width, height }) => [x, y, width, height])(document.querySelector(".lanes .mark.is-failed").getBoundingClientRect())`)
	if mark[2] < 8 || mark[3] < 8 {
		t.Errorf("the only failure is drawn at %v", mark)
	}
	m.do(chromedp.MouseClickXY(mark[0]+mark[2]/2, mark[1]+mark[3]/2))
	m.says(".detail", "in/5000.dat failed", "CPU 500 ms, memory 64 MiB", "exit 1")
}

// largeReport writes the report of n jobs, of which one has failed, and returns its path.
func largeReport(t *testing.T, n, hosts, slots int) string {
	t.Helper()
	attempts := make([]*timeline.Attempt, n)
	for i := range attempts {
		usage := jobs.Usage{Host: fmt.Sprint("node", i%hosts), Slot: i/hosts%slots + 1, CPUSeconds: 0.5, MaxRSSBytes: 64 << 20}
		attempts[i] = &timeline.Attempt{Job: jobs.KeyID("", "", fmt.Sprint(i)), Name: fmt.Sprintf("in/%d.dat", i), Try: jobs.Try{At: time.Unix(int64(1e9+i/hosts/slots), 0), Secs: 0.9, Usage: usage}}
	}
	attempts[n/2].State, attempts[n/2].Error = timeline.Failed, "exit 1"
	var page strings.Builder
	report := webpages.Report{Title: "large", Timeline: timeline.New(attempts).View(api.TimelineQuery{Limit: api.MaxTimelineBars})}
	if err := web.Pages().WriteReport(&page, &report); err != nil {
		t.Fatal(err)
	}
	return inputFile(t, "large.html", page.String())
}
