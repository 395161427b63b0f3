package private

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func echoPath(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "passed "+r.URL.Path) }

// send serves a request with headers of the form "Name: value".
func (g *authGate) send(method, target string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "http://127.0.0.1:8080"+target, nil)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	w := httptest.NewRecorder()
	g.ServeHTTP(w, r)
	return w
}

func TestGate_tokenWorksOnce(t *testing.T) {
	var next string
	g := newAuthGate(http.HandlerFunc(echoPath), func(token string) { next = token })
	login := "/?token=" + g.token
	for _, w := range []*httptest.ResponseRecorder{
		g.send("HEAD", login), g.send("GET", login, "Sec-Purpose: prefetch;prerender"), g.send("GET", login, "Host: rebound.example"),
		g.send("GET", "/?token="), g.send("GET", login[:len(login)-1]),
	} {
		if w.Code < 400 || next != "" || len(w.Result().Cookies()) > 0 {
			t.Errorf("status %d, next token %q: %s", w.Code, next, w.Body)
		}
	}

	var logins atomic.Int32
	var browsers sync.WaitGroup
	for range 8 {
		browsers.Go(func() {
			w := g.send("GET", login, "Accept: text/html")
			cookies := w.Result().Cookies()
			if len(cookies) == 0 {
				if w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), "<p>This URL has already been used") {
					t.Errorf("second use: status %d: %s", w.Code, w.Body)
				}
				return
			}
			logins.Add(1)
			if c := cookies[0]; c.Path != g.prefix || !c.HttpOnly || w.Header().Get("Location") != g.prefix+"/" || w.Header().Get("Referrer-Policy") != "no-referrer" {
				t.Errorf("first use: %v", w.Header())
			}
		})
	}
	if browsers.Wait(); logins.Load() != 1 {
		t.Errorf("%d logins with one token", logins.Load())
	}
	if w := g.send("GET", "/?token="+next); w.Code != http.StatusSeeOther {
		t.Errorf("the next token: status %d", w.Code)
	}
}

func TestGate_requiresPrefixAndCookie(t *testing.T) {
	g, other := newAuthGate(http.HandlerFunc(echoPath), nil), newAuthGate(nil, nil)
	cookie, otherCookie := "Cookie: "+sessionCookie+"="+g.cookie, "Cookie: "+sessionCookie+"="+other.cookie
	runs := g.prefix + "/v1/runs"
	for name, tc := range map[string]struct {
		w    *httptest.ResponseRecorder
		want int
	}{
		"session":                {g.send("GET", runs, cookie), 200},
		"tunnel to another port": {g.send("POST", runs, cookie, "Host: localhost:9", "Origin: http://localhost:9"), 200},
		"planted cookie":         {g.send("GET", runs, otherCookie, cookie), 200},
		"no session":             {g.send("GET", "/"), 401},
		"asset":                  {g.send("GET", g.prefix+"/assets/app.js"), 401},
		"no prefix":              {g.send("GET", "/v1/runs", cookie), 401},
		"longer prefix":          {g.send("GET", g.prefix+"X/v1/runs", cookie), 401},
		"token on a route":       {g.send("GET", runs+"?token="+g.token), 401},
		"another dashboard":      {g.send("GET", runs, otherCookie), 401},
		"another port's page":    {g.send("POST", runs, cookie, "Sec-Fetch-Site: same-site"), 403},
		"another origin":         {g.send("POST", runs, cookie, "Origin: http://127.0.0.1:9"), 403},
		"rebound name":           {g.send("GET", runs, cookie, "Host: <b>.example:8080", "Accept: text/html"), 421},
	} {
		body := tc.w.Body.String()
		if tc.w.Code != tc.want || (body == "passed /v1/runs") != (tc.want == 200) || strings.Contains(body, g.prefix) || strings.Contains(body, "<b>") {
			t.Errorf("%s: status %d, want %d: %s", name, tc.w.Code, tc.want, body)
		}
	}
}
