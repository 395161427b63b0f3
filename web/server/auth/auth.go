// Package auth identifies the caller of an HTTP request by bearer token, by the TLS certificate of the
// other node of the pair, or by session cookie. A node started without --keys requires no tokens, and
// validates the Host header instead. Package server decides which roles may call each route.
package auth

import (
	"context"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Keeper verifies and issues credentials, and is safe for concurrent use.
type Keeper interface {
	// Tokens reports whether the public routes require a token.
	Tokens() bool
	// Identify returns the role (such as client or operator) and name of a token or worker credential.
	Identify(text string) (role, name string, ok bool)
	// Serves returns the kinds that a client's token serves: it may lease jobs of these kinds from any owner.
	Serves(token string) []string
	// Session is like Identify for a session returned by Login.
	Session(text string) (role, name string, ok bool)
	// Login exchanges a token for a dashboard session.
	Login(token string) (session string, expires time.Time, ok bool)
	// Logout ends a session.
	Logout(session string)
	// Enrol exchanges an enrolment token, which only admits workers, for the named worker's credential.
	Enrol(token, worker string) (credential string, expires time.Time, ok bool)
	// Delegate returns a credential with which the handlers on a worker of the fleet act as a client. The
	// credential is valid only as long as the client's token that tokenID identifies.
	Delegate(client, worker string) (credential, tokenID string, expires time.Time, ok bool)
	// FleetWorker returns the name of the fleet's worker to which a credential was issued, or "".
	FleetWorker(text string) string
}

// Tickets prove that a worker holds or once held a lease on a job. Each lease includes a ticket, which
// the worker sends with every report, and which both nodes of the pair accept.
type Tickets interface {
	// Ticket returns the ticket for a worker's lease on a job.
	Ticket(worker string, id jobs.ID) string
	// Leased reports whether ticket proves that the job was leased to the worker.
	Leased(worker string, id jobs.ID, ticket string) bool
}

// Challenge is the WWW-Authenticate header of a 401 response.
const Challenge = `Bearer realm="workmanager"`

// Authenticate returns the caller of r, by the first credential present: Authorization header, client
// certificate, session cookie. If the credential is invalid, the caller is Anonymous and reason
// explains why; reason is empty if r has no credentials.
func Authenticate(k Keeper, r *http.Request) (c Caller, reason string) {
	anonymous := Caller{Role: Anonymous}
	if h := r.Header["Authorization"]; len(h) > 0 {
		scheme, text, _ := strings.Cut(h[0], " ")
		if len(h) > 1 || !strings.EqualFold(scheme, "Bearer") {
			return anonymous, "the Authorization header is not a Bearer token"
		}
		text = strings.TrimSpace(text)
		role, name, ok := k.Identify(text)
		if !ok {
			return anonymous, "the token is unknown or has expired"
		}
		return Caller{Role: ParseRole(role), Name: name, FleetWorker: k.FleetWorker(text)}, ""
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		leaf := r.TLS.VerifiedChains[0][0]
		if time.Now().After(leaf.NotAfter) { // a connection can outlive its certificate
			return anonymous, "the certificate has expired"
		}
		return Caller{Role: Peer, Name: leaf.Subject.CommonName}, ""
	}
	if text := Session(r); text != "" {
		role, name, ok := k.Session(text)
		if !ok {
			return anonymous, "the login has expired"
		}
		return Caller{Role: ParseRole(role), Name: name}, ""
	}
	return anonymous, ""
}

// WithServedKinds adds the kinds that the bearer token of r serves to ctx. A session serves none.
func WithServedKinds(ctx context.Context, k Keeper, r *http.Request) context.Context {
	_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if kinds := k.Serves(strings.TrimSpace(token)); len(kinds) > 0 {
		return rights.WithServedKinds(ctx, kinds)
	}
	return ctx
}

// cookieName returns the name of the session cookie. The __Host- prefix binds the cookie to
// this host, but browsers accept the prefix only over TLS.
func cookieName(r *http.Request) string {
	if r.TLS != nil {
		return "__Host-workmanager"
	}
	return "workmanager"
}

// Session returns the value of r's session cookie, or "".
func Session(r *http.Request) string {
	if c, err := r.Cookie(cookieName(r)); err == nil {
		return c.Value
	}
	return ""
}

// SetSession sets the session cookie. A negative maxAge deletes the cookie.
func SetSession(w http.ResponseWriter, r *http.Request, value string, maxAge time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: cookieName(r), Value: value, Path: "/", MaxAge: int(maxAge / time.Second),
		HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	})
}
