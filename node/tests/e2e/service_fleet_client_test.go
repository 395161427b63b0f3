//go:build linux

package e2e

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestFleet_pageOfAClient: a client's page tells how many workers there are
// and names none; the operator's names them, and has what was decided. Each is as
// its status is.
func TestFleet_pageOfAClient(t *testing.T) {
	tier.Soak(t)
	chromium(t)
	dir := filepath.Join(t.TempDir(), "keys")
	made := harness.InitKeys(t, dir)
	f := newFleetNode(t)
	f.Stop()
	f.flags, f.HTTP = []string{"--keys", filepath.Join(dir, "a"), "--max-workers", "2", "--min-workers", "1"}, harness.TLSClient(t, dir)
	f.Dir = t.TempDir()
	f.Process = harness.Launch(t, "closed node", append([]string{harness.Binary, "node", "--listen", f.Addr, "--gossip", "", "--data-dir", f.Dir, "--log-format", "text", "--fleet", "process"}, f.flags...)...)
	harness.Poll(t, harness.UpTimeout, "it serves", func() string { return f.Answers("", "GET", "/readyz", 200) })

	var there api.FleetStatus
	harness.Poll(t, 30*time.Second, "its worker is connected", func() string {
		r, err := f.AskTLS("GET", "/v1/fleet", "", made.Tokens["operator"])
		if err != nil || json.Unmarshal(r.Body, &there) != nil {
			t.Fatalf("fleet: %v, %v", r, err)
		}
		if there.Running == 1 {
			return ""
		}
		return string(r.Body)
	})
	id := there.Instances[0].ID

	r, err := f.AskTLS("GET", "/v1/status", "", made.Tokens["client"])
	if err != nil || strings.Contains(string(r.Body), id) || !strings.Contains(string(r.Body), `"running":1`) {
		t.Errorf("a client's status: %s, %v: want that one instance runs, and not %s", r.Body, err, id)
	}
	b := browse(t, "https://"+f.Addr+"/", chromedp.IgnoreCertErrors)
	login := func(token string) {
		t.Helper()
		b.until(20*time.Second, "#main", "Log in")
		b.leave(chromedp.SendKeys("#token", token), chromedp.KeyEvent(kb.Enter))
	}
	login(made.Tokens["client"])
	b.click("Hash job")
	b.until(30*time.Second, "#submit", "of computing on one lane") // by what workers of the node have measured
	b.click("Machines")
	b.until(20*time.Second, "#fleet", "1 running, of at most 2")
	b.until(20*time.Second, "#workers", "connected. Only operators")
	if text := b.all(); strings.Contains(text, id) || strings.Contains(text, "Scheduler decisions") || strings.Contains(text, "Pause launches") {
		t.Errorf("a client's page names %s, or has what is an operator's:\n%s", id, text)
	}
	b.leave(chromedp.Click("#logout"))
	login(made.Tokens["operator"])
	b.click("Machines")
	b.until(20*time.Second, "#fleet", "1 running, of at most 2", id, "Pause launches")
	b.until(20*time.Second, "#workers", id)
	b.until(20*time.Second, "#decisions", "Scheduler decisions", "launch")
}
