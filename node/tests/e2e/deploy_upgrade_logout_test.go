//go:build linux

package e2e

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// Guarantee: credentials.
func TestUpgrade_lastReleaseIgnoresALogoutUntilItIsUpgraded(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newClosedPairBy(t, func(p *closedPair) {
		p.builds = map[string]string{"b": buildCommit(t, lastRelease)}
		p.flags = []string{"--workers", "0"}
	})
	operator := p.made.Tokens["operator"]

	browser := *p.a.HTTP
	browser.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	login := jobstest.Must(browser.PostForm("https://"+p.a.Addr+"/login", url.Values{"token": {operator}}))
	jobstest.Check(t, login.Body.Close())
	cookie := login.Cookies()[0].Name + "=" + login.Cookies()[0].Value
	expect := func(n *harness.Node, method, path string, want int) {
		t.Helper()
		if r, err := n.AskAt("https://"+n.Addr+path, method, nil, "Cookie", cookie); err != nil || r.Status != want {
			t.Errorf("%s %s at %s: got %.200v, %v; want %d", method, path, n.Name, r, err, want)
		}
	}

	logged := len(p.b.Log.String())
	expect(p.a, "POST", "/logout", http.StatusOK) // of the login page
	p.inStep()
	expect(p.a, "GET", "/v1/status", http.StatusUnauthorized)
	expect(p.b, "GET", "/v1/status", http.StatusOK)

	reservedKind := regexp.MustCompile(`"[#@]\w`)
	for _, path := range []string{"/v1/jobs", "/v1/kinds", "/v1/status"} {
		r, err := p.b.AskTLS("GET", path, "", operator)
		if err != nil || r.Status != http.StatusOK || reservedKind.Match(r.Body) {
			t.Errorf("%s at the last release: got %.1000v, %v", path, r, err)
		}
	}
	if log := p.b.Log.String()[logged:]; strings.Contains(log, "level=ERROR") {
		t.Errorf("the last release has logged an error:\n%s", log)
	}

	// Only its own copy of the logout can end the session at b.
	p.a.Stop()
	p.b.Stop()
	p.builds = nil
	p.b = p.up("b")
	expect(p.b, "GET", "/v1/status", http.StatusUnauthorized)
}
