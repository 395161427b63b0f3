package pairtest

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"workmanager/node/service/keys"
)

// browser uses the dashboard's sessions at a pair with keys.
type browser struct {
	*virtualPair
	keys *pairKeys
}

// request sends a request with a cookie, which may be nil, and follows no redirect.
func (b browser) request(n *virtualNode, method, path, form string, cookie *http.Cookie) *http.Response {
	r, err := http.NewRequestWithContext(b.ctx, method, "https://"+n.cfg.Advertise+path, strings.NewReader(form))
	b.must(err)
	if form != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if cookie != nil {
		r.AddCookie(cookie)
	}

	r.Close = true
	resp, err := b.newClient(b.keys, n).HTTP.Transport.RoundTrip(r)
	b.must(err)
	b.must(resp.Body.Close())
	return resp
}

func (b browser) logIn(n *virtualNode, role string) *http.Cookie {
	cookies := b.request(n, "POST", "/login", url.Values{"token": {b.keys.Tokens[role]}}.Encode(), nil).Cookies()
	b.require(len(cookies) == 1, "the login at %s has set the cookies %v", n, cookies)
	return cookies[0]
}

func (b browser) logOut(n *virtualNode, cookie *http.Cookie) {
	status := b.request(n, "POST", "/logout", "", cookie).StatusCode
	b.require(status == http.StatusSeeOther, "the logout at %s has the status %d", n, status)
}

// expect checks whether a session works at the given nodes.
func (b browser) expect(works bool, cookie *http.Cookie, nodes ...*virtualNode) {
	want := map[bool]int{true: http.StatusOK, false: http.StatusUnauthorized}[works]
	for _, n := range nodes {
		got := b.request(n, "GET", "/v1/status", "", cookie).StatusCode
		b.require(got == want, "the session has the status %d at %s, want %d", got, n, want)
	}
}

// expectRows checks how many logouts both nodes store. The tests have no other open rows.
func (b browser) expectRows(want int64) {
	for _, n := range b.nodes() {
		got := n.store.JobTable.OpenJobs()
		b.require(got == want, "%s has %d open rows, want %d", n, got, want)
	}
}

var logoutScenarios = map[string]func(b browser){
	"it reaches the peer at once, and spares the token's other session": func(b browser) {
		ended, other := b.logIn(b.x, keys.Operator), b.logIn(b.x, keys.Operator)
		b.logOut(b.x, ended)
		status := b.request(b.y, "POST", "/v1/queue", "", ended).StatusCode
		b.require(status == http.StatusUnauthorized, "a pause at the peer has the status %d", status)
		b.expect(false, ended, b.x, b.y)
		b.expect(true, other, b.x, b.y)
	},
	"it outlasts a crash of both nodes, and a lost disk": func(b browser) {
		ended, other := b.logIn(b.x, keys.Client), b.logIn(b.x, keys.Client)
		b.logOut(b.x, ended)
		b.y.crash()
		b.x.restart()
		b.expect(false, ended, b.x)

		b.y.start()
		b.settle()
		b.x.replaceDisk()
		b.settle()
		b.expect(false, ended, b.x, b.y)
		b.expect(true, other, b.x, b.y)
	},
	"it reaches the peer after a partition": func(b browser) {
		atX, atY := b.logIn(b.x, keys.Operator), b.logIn(b.x, keys.Operator)
		b.partition()
		b.logOut(b.x, atX)
		b.logOut(b.y, atY)
		b.settle()
		b.expect(false, atX, b.x, b.y)
		b.expect(false, atY, b.x, b.y)
	},
	"a node with a full disk ends the session in memory": func(b browser) {
		ended := b.logIn(b.x, keys.Operator)
		b.x.setShort(true)
		b.logOut(b.x, ended)
		b.expect(false, ended, b.x)
		b.expectRows(0)
	},
	"a node with a stalled disk ends the session in memory": func(b browser) {
		ended := b.logIn(b.x, keys.Operator)
		b.x.fuse.stall.Store(&b.ctx)
		b.logOut(b.x, ended)
		b.expect(false, ended, b.x)
	},
	"it is stored once, and until its session would have ended": func(b browser) {
		first := b.logIn(b.x, keys.Operator)
		b.logOut(b.x, first)
		b.logOut(b.y, first)
		b.logOut(b.x, &http.Cookie{Name: first.Name, Value: first.Value + "x"})
		b.expectRows(1)

		setClocks := func(offset time.Duration) {
			b.x.setClock(offset)
			b.y.setClock(offset)
			b.sleep(5 * time.Second) // the nodes notice the step, and reconnect
			b.settle()
		}
		setClocks(keys.SessionTTL - time.Minute)
		b.logOut(b.x, b.logIn(b.x, keys.Client))
		b.expect(false, first, b.y)
		b.expectRows(2)

		setClocks(keys.SessionTTL + time.Minute)
		b.logOut(b.y, b.logIn(b.y, keys.Client))
		b.expectRows(2)
	},
}

// Guarantee: credentials.
func TestLogout_endsTheSessionAtBothNodes(t *testing.T) {
	for name, run := range logoutScenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := runUnstartedPair(t, 0, func(p *virtualPair) {
				b := browser{p, p.useKeys()}
				p.x.replaceDisk()
				p.y.replaceDisk()
				p.settle()
				run(b)
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}
