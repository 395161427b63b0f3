package private

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/auth"
)

const (
	sessionCookie = "workmanager-dashboard"
	newURLAdvice  = "Open the newest URL that 'workmanager dashboard' has printed: each URL works once, and a new one is printed after each use."
)

// authGate passes on only the requests of a browser that has redeemed a one-time token.
//
// The session is a cookie under a secret path prefix. Browsers do not separate cookies by port, so a
// cookie for "/" would also be sent to another user's server on loopback. The prefix alone is not
// enough either, because the address bar and the history show it.
type authGate struct {
	next           http.Handler // gets paths without the prefix
	onToken        func(token string)
	prefix, cookie string
	hosts          *auth.Hosts
	origins        *http.CrossOriginProtection

	mu    sync.Mutex // guards token
	token string     // the only valid token
}

// newAuthGate returns an authGate that calls onToken with the replacement of each redeemed token.
func newAuthGate(next http.Handler, onToken func(string)) *authGate {
	prefix := "/" + rand.Text()
	return &authGate{
		next: http.StripPrefix(prefix, next), onToken: onToken, prefix: prefix, cookie: rand.Text(), token: rand.Text(),
		hosts: auth.NewHosts(false), origins: http.NewCrossOriginProtection(),
	}
}

func (g *authGate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case !g.hosts.Allow(r.Host): // guards against DNS rebinding; any port is allowed, since ssh -L may use another
		refuse(w, r, http.StatusMisdirectedRequest, jobs.CodeMisdirected, fmt.Sprintf("Unknown host %q. Open the dashboard at 127.0.0.1 or localhost.", jobs.Clip(r.Host)))
	case g.origins.Check(r) != nil:
		refuse(w, r, http.StatusForbidden, jobs.CodeForbidden, "The dashboard accepts no cross-origin requests.")
	case r.URL.Path == "/" && r.URL.Query().Has("token"):
		g.login(w, r)
	case !g.hasSession(r):
		refuse(w, r, http.StatusUnauthorized, jobs.CodeAuth, "This browser is not logged in. "+newURLAdvice)
	default:
		g.next.ServeHTTP(w, r)
	}
}

// login exchanges the token in r for the session.
func (g *authGate) login(w http.ResponseWriter, r *http.Request) {
	// A link preview or a browser's prefetch must not use up the token.
	if r.Method != http.MethodGet || r.Header.Get("Sec-Purpose") != "" {
		refuse(w, r, http.StatusUnauthorized, jobs.CodeAuth, "Open this URL in a browser.")
		return
	}
	next, ok := g.redeem(r.URL.Query().Get("token"))
	if !ok {
		refuse(w, r, http.StatusUnauthorized, jobs.CodeAuth, "This URL has already been used, or is not valid. "+newURLAdvice+
			" If someone else has used your URL, restart the command, which ends all sessions.")
		return
	}
	g.onToken(next)
	// With SameSite=Strict, the redirect would lose the cookie if the link was on another site, such as a web terminal.
	http.SetCookie(w, &http.Cookie{Name: sessionCookie, Value: g.cookie, Path: g.prefix, HttpOnly: true, SameSite: http.SameSiteLaxMode})
	setGateHeaders(w.Header())
	http.Redirect(w, r, g.prefix+"/", http.StatusSeeOther)
}

// redeem replaces a valid token, and returns the new token.
func (g *authGate) redeem(token string) (next string, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !isSameSecret(token, g.token) {
		return "", false
	}
	g.token = rand.Text()
	return g.token, true
}

func (g *authGate) hasSession(r *http.Request) bool {
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	// A server on another port can add cookies of the same name, so check all of them.
	return isSameSecret("/"+first, g.prefix) &&
		slices.ContainsFunc(r.CookiesNamed(sessionCookie), func(c *http.Cookie) bool { return isSameSecret(c.Value, g.cookie) })
}

func isSameSecret(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func setGateHeaders(h http.Header) {
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
}

const refusalPage = `<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>workmanager</title>
<main><h1>workmanager</h1><p>%s</p></main>
</html>
`

// refuse responds with an error: a page for a browser's navigation, and otherwise the API's JSON.
func refuse(w http.ResponseWriter, r *http.Request, status int, code jobs.Code, detail string) {
	setGateHeaders(w.Header())
	if strings.Contains(r.Header.Get("Accept"), "text/html") {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.WriteHeader(status)
		fmt.Fprintf(w, refusalPage, html.EscapeString(detail))
		return
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	problem := api.Problem{Type: api.ProblemType + string(code), Title: http.StatusText(status), Status: status, Detail: detail, Code: string(code)}
	_ = json.NewEncoder(w).Encode(problem) // fails only if the client has gone
}
