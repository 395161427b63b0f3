//go:build linux

package e2e

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/storage"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// proxied is a reverse proxy that serves a node at /queue, next to unrelated pages.
type proxied struct {
	*httptest.Server
	streams atomic.Int64 // open event streams
}

func proxy(t *testing.T, node string, transport http.RoundTripper) *proxied {
	t.Helper()
	to, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxied{}
	forward := httputil.NewSingleHostReverseProxy(to)
	forward.Transport = transport
	p.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/queue" && !strings.HasPrefix(r.URL.Path, "/queue/") {
			if r.URL.Path != "/favicon.ico" {
				t.Errorf("%s %s is beside the node", r.Method, r.URL.Path)
			}
			http.NotFound(w, r)
			return
		}
		if r.URL.Path == "/queue/v1/events" {
			p.streams.Add(1)
			defer p.streams.Add(-1)
		}
		http.StripPrefix("/queue", forward).ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		p.CloseClientConnections()
		p.Close()
	})
	return p
}

// A proxy may serve the node below a path, with or without a trailing slash. A link to a job leads
// there through the login, and the page explains why a session has ended.
func TestDashboard_worksBehindProxy(t *testing.T) {
	tier.Long(t)
	chromium(t)
	dir := filepath.Join(t.TempDir(), "keys")
	made := harness.InitKeys(t, dir)
	addr := jobstest.ReserveAddr(t)
	n := &harness.Node{Process: harness.Launch(t, "closed node", harness.Binary, "node", "--name", "a", "--listen", addr, "--gossip", "", "--data-dir", t.TempDir(), "--log-format", "text", "--keys", filepath.Join(dir, "a"), "--workers", "1"),
		Addr: addr, HTTP: harness.TLSClient(t, dir)}
	harness.Poll(t, harness.UpTimeout, "the closed node serves", func() string { return n.Answers("", "GET", "/readyz", 200) })
	p := proxy(t, "https://"+addr, n.HTTP.Transport)

	const job = "#/job/0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	b := browse(t, p.URL+"/queue"+job, chromedp.IgnoreCertErrors)
	login := func(token string) {
		t.Helper()
		b.until(20*time.Second, "#main", "Log in")
		b.leave(chromedp.SendKeys("#token", token), chromedp.KeyEvent(kb.Enter))
	}
	login("wm_nothing")
	b.until(20*time.Second, "#login-error:not([hidden])", "Invalid token")
	login(made.Tokens["client"])
	b.until(20*time.Second, "#main", "Job not found", "0193a2c4")
	if at := ask[string](b, `location.href`); at != p.URL+"/queue/"+job {
		t.Errorf("after the login the page is at %s", at)
	}
	b.do(chromedp.Navigate(p.URL + "/queue/#/"))
	b.until(20*time.Second, "#forecast-text", "Nothing queued")
	id := b.submit(inputFile(t, "prefix.bin", "prefix"), "20000")
	b.until(30*time.Second, row(id), "completed", harness.Chain("prefix", 20000)[:20])
	b.press("Verify job " + id)
	b.press("Verify here the value of job " + id)
	b.until(time.Minute, row(id), "Verified: 20,000 iterations")
	b.until(10*time.Second, ".same", "--node "+p.URL+"/queue")

	b.says("header nav", "Manual")
	b.leave(chromedp.Click(`nav a[href="docs/index"]`))
	b.says("article", "workmanager run")
	b.do(chromedp.SendKeys(`input[name="q"]`, "planned restart"))
	b.leave(chromedp.Click(`form[role="search"] button`))
	b.says(".results li", "Planned restarts", "Guarantees")
	b.leave(chromedp.Click(`.results a[href="guarantees#planned-restarts"]`))
	b.says("h2:target", "Planned restarts")
	b.leave(chromedp.Click(`nav a[href="../docs"]`))
	b.until(20*time.Second, "#routes", "API overview")
	b.leave(chromedp.Click(`nav a[href="./"]`))
	b.until(20*time.Second, "#forecast-text", "Nothing queued")

	// The login ends in another tab.
	b.do(chromedp.Evaluate[chromedp.Void](`location.hash = "#/job/` + id + `"; void fetch("logout", { method: "POST" })`))
	b.until(30*time.Second, "#login-over:not([hidden])", "12 hours", "another tab")
	login(made.Tokens["operator"])
	b.until(20*time.Second, "#job", id, "completed")
	b.leave(chromedp.Click("#logout"))
	b.until(20*time.Second, "#main", "Log in")
}

// slowLogout is a transport that holds the response to a logout until the page's request for
// the status has been refused twice. By then the page has acted on the first refusal.
type slowLogout struct {
	next     http.RoundTripper
	refusals atomic.Int64
	release  chan struct{}
}

func (s *slowLogout) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := s.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}

	if r.URL.Path == "/v1/status" && resp.StatusCode == http.StatusUnauthorized && s.refusals.Add(1) == 2 {
		close(s.release)
	}
	if r.URL.Path == "/logout" {
		select {
		case <-s.release:
		case <-r.Context().Done():
		}
	}
	return resp, nil
}

// The node refuses the page's requests as soon as it has the logout. Its response must still
// arrive, because it deletes the cookie, which the peer would accept.
func TestDashboard_refusedRequestDoesNotInterruptLogout(t *testing.T) {
	m := newTeam(t)
	p := proxy(t, m.url, &slowLogout{next: m.node.HTTP.Transport, release: make(chan struct{})})
	m.do(chromedp.Navigate(p.URL + "/queue/#/jobs"))
	m.login("mara")

	m.leave(chromedp.Click("#logout"))

	if got, want := ask[string](m.tab, `location.href`), p.URL+"/queue/login"; got != want {
		t.Errorf("page after the logout: got %s, want %s", got, want)
	}
	if jar, err := chromedp.CallBrowser(m.ctx, storage.GetCookies, storage.GetCookiesParams{}); err != nil || len(jar.Cookies) != 0 {
		t.Errorf("cookies: got %d, %v; want none", len(jar.Cookies), err)
	}
}

// A browser shares six connections per node among its tabs, so a tab that was never visible must
// not open a stream.
func TestDashboard_backgroundTabOpensNoStream(t *testing.T) {
	tier.Soak(t)
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	p := proxy(t, "http://"+n.Addr, nil)
	b := browse(t, "about:blank", chromedp.IgnoreCertErrors)
	b.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Call(ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{
			Source: `window.away = true; Object.defineProperty(document, "hidden", { get: () => away }); window.look = (yes) => { away = !yes; document.dispatchEvent(new Event("visibilitychange")); }`})
		return err
	}))
	b.do(chromedp.Navigate(p.URL + "/queue/"))
	b.until(20*time.Second, "#chart", "Open jobs and workers")
	b.do(chromedp.Evaluate[chromedp.Void](`localStorage.length`))
	if open := p.streams.Load(); open != 0 {
		t.Errorf("a tab in the background has %d streams", open)
	}
	b.do(chromedp.Evaluate[chromedp.Void](`look(true)`))
	b.until(20*time.Second, "#age-text", "live")
	// The proxy has TLS and the nodes do not, so the link to the peer must not use TLS.
	b.do(chromedp.Evaluate[chromedp.Void](`void Promise.all([fetch("v1/status").then((r) => r.json()), import("./assets/machines.js"), import("./assets/lib/preact-htm.js")]).then(([s, p, l]) => {
		const at = document.createElement("div");
		at.id = "told";
		document.body.append(at);
		Object.assign(s.peer, { session: "sync", node: "b", api: "10.0.0.2:5000" });
		l.render(l.html` + "`<${p.Nodes} s=${s} />`" + `, at);
	})`))
	b.holds(10*time.Second, `document.querySelector("#told a")`)
	if to := ask[string](b, `document.querySelector("#told a").href`); to != "http://10.0.0.2:5000/" {
		t.Errorf("the link to the other node goes to %s", to)
	}
	b.do(chromedp.Evaluate[chromedp.Void](`look(false)`))
	harness.Poll(t, time.Minute, "a tab that was left gives its connection back", func() string {
		if p.streams.Load() > 0 {
			return "it has one"
		}
		return ""
	})
	b.do(chromedp.Evaluate[chromedp.Void](`look(true)`))
	b.until(20*time.Second, "#age-text", "live")
}
