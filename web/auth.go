package web

import (
	"context"
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Keeper authenticates callers. It is safe for concurrent use.
type Keeper interface {
	// Tokens reports whether the public routes require a token.
	Tokens() bool
	// Identify returns the role and the name of a token or credential. The role is
	// client, operator, worker (a token for enrolment) or enrolled (a worker's
	// credential).
	Identify(text string) (role, name string, ok bool)
	// Session does so for a session that Login returned.
	Session(text string) (role, name string, ok bool)
	// Login exchanges a token for a session of the dashboard.
	Login(token string) (session string, ends time.Time, ok bool)
	// Logout ends one, here.
	Logout(session string)
	// Enrol exchanges a token for the credential of a worker of that name.
	Enrol(token, worker string) (credential string, ends time.Time, ok bool)
}

// Role is the role of a caller, or a set of roles.
type Role uint8

// The roles.
const (
	nobody   Role = 1 << iota
	Client        // submits, reads and cancels jobs
	Operator      // may also manage the node
	Enrol         // becomes a worker, and nothing else
	Worker        // a worker that has enrolled
	Peer          // the other node, by its certificate
)

// roles are the names of the roles for a Keeper and in errors.
var roles = []struct {
	role Role
	word string
	says string
}{
	{Client, "client", "a client's token"}, {Operator, "operator", "an operator's token"},
	{Enrol, "worker", "a worker's enrolment token"}, {Worker, "enrolled", "a worker's credential, from POST /worker/enrol"},
	{Peer, "peer", "the certificate of a node of this pair"},
}

func roleWord(role Role) string {
	for _, w := range roles {
		if w.role == role {
			return w.word
		}
	}
	return ""
}

func roleOf(word string) Role {
	for _, w := range roles {
		if w.word == word {
			return w.role
		}
	}
	return nobody
}

// String lists the roles of the set, as credentials.
func (r Role) String() string {
	var in []string
	for _, w := range roles {
		if r&w.role != 0 {
			in = append(in, w.says)
		}
	}
	return strings.Join(in, " or ")
}

// Caller is the sender of a request: its role, and the name of the token, the worker or
// the node.
type Caller struct {
	Role Role
	Name string
}

type callerKey struct{}

// CallerOf returns the caller of the request of ctx. The second result is false without
// authentication: on loopback.
func CallerOf(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// WorkerOf returns the name of the worker that sent the request of ctx. claimed is the
// name in the body. Where credentials are required it must be the enrolled name, or
// empty.
func WorkerOf(ctx context.Context, claimed string) (string, error) {
	c, known := CallerOf(ctx)
	switch {
	case !known:
		return claimed, nil
	case c.Role != Worker:
		return "", jobs.Errorf(jobs.CodeForbidden, "this route requires %s", Worker)
	case claimed != "" && claimed != c.Name:
		return "", jobs.Errorf(jobs.CodeForbidden, "worker %q may not send for worker %q", jobs.Clip(c.Name), jobs.Clip(claimed))
	}
	return c.Name, nil
}

// Tickets prove that a worker has leased a job, now or before, at either node. A lease
// comes with a ticket, and each report on the job returns it.
type Tickets interface {
	Ticket(worker string, id jobs.ID) string
	Leased(worker string, id jobs.ID, ticket string) bool
}

// The cookie of the dashboard. With the prefix a browser keeps it to this host
// and to TLS; without TLS, on loopback, it cannot have it.
const (
	secureCookie = "__Host-workmanager"
	plainCookie  = "workmanager"
)

// challenge is the WWW-Authenticate header of a 401.
const challenge = `Bearer realm="workmanager"`

// unlimited reports whether requests from addr have no limits.
func (s *Server) unlimited(addr netip.Addr) bool { return s.open && addr.IsLoopback() }

// guard calls h for the roles in may, and within the limits of each caller.
func (s *Server) guard(may Role, h http.Handler) http.Handler {
	keeper := s.cfg.Keeper
	asks := keeper != nil && may != anyone && (may&^Peer == 0 || keeper.Tokens())
	return s.serve(func(w http.ResponseWriter, r *http.Request) error {
		addr := addrOf(r)
		if !asks && s.unlimited(addr) {
			h.ServeHTTP(w, r)
			return nil
		}
		now := time.Now()
		a := &admission{Context: r.Context(), addr: addr}
		if !asks {
			if may != peers {
				a.accounts[0] = s.account(addr, now)
			}
			if err := s.admit(a, now); err != nil {
				return err
			}
			h.ServeHTTP(w, r.WithContext(a))
			return nil
		}
		c, why := s.authenticate(r)
		a.caller, a.known = c, c.Role != nobody
		if c.Role != Peer {
			a.accounts[0] = s.account(addr, now)
			if a.known {
				a.accounts[1] = s.accounts.get(accountKey{role: c.Role, name: c.Name}, now)
			}
		}
		if err := s.admit(a, now); err != nil {
			return err
		}
		if c.Role&may == 0 {
			if err := s.recordFailedAuth(a, r.Pattern, why, now); err != nil {
				return err
			}
			if c.Role == nobody {
				w.Header().Set("WWW-Authenticate", challenge)
				if why == "" {
					why = "no credentials were sent"
				}
				if may == peers {
					w.Header().Set("Connection", "close") // a new connection may have a new certificate
				}
				return jobs.Errorf(jobs.CodeAuth, "%s; this route requires %s", why, may)
			}
			return jobs.Errorf(jobs.CodeForbidden, "%s may not call this route; it requires %s", c.Role, may)
		}
		h.ServeHTTP(w, r.WithContext(s.withOwner(a, c)))
		return nil
	})
}

// recordFailedAuth records a rejected caller; why is empty if it sent no credentials.
// It returns another error to an address that sent too many unknown tokens. Valid
// tokens still work from that address, so nobody can lock out others.
func (s *Server) recordFailedAuth(a *admission, route, why string, now time.Time) error {
	switch {
	case !a.known && why == "": // no credentials were sent
		return nil
	case a.caller.Role == Peer:
		return nil
	}
	if a.known { // its token is valid, so the limit of unknown tokens does not apply
		s.auditLog.refused(a, route, string(jobs.CodeForbidden), why)
		return nil
	}
	if over := s.account(a.addr, now).chargeUnknownToken(now); over != nil {
		s.refused.count(refusedTries)
		return over
	}
	s.auditLog.refused(a, route, string(jobs.CodeAuth), why)
	return nil
}

// account is that of an address.
func (s *Server) account(addr netip.Addr, now time.Time) *account {
	return s.accounts.get(accountKey{addr: addr}, now)
}

// withOwner returns the context of a request of c. It restricts a client to its own
// jobs, on every route.
func (s *Server) withOwner(ctx context.Context, c Caller) context.Context {
	if c.Role == Worker {
		return jobs.WithWorker(ctx, c.Name)
	}
	if c.Role != Client {
		return ctx
	}
	ctx = jobs.WithOwner(ctx, c.Name)
	if !s.cfg.Shared {
		ctx = jobs.WithView(ctx, c.Name)
	}
	return ctx
}

// authenticate returns the caller of a request, or why its credentials are rejected.
// The Authorization header counts first, then a certificate, then the cookie of a
// session.
func (s *Server) authenticate(r *http.Request) (c Caller, why string) {
	if h := r.Header["Authorization"]; len(h) > 0 {
		scheme, text, _ := strings.Cut(h[0], " ")
		if len(h) > 1 || !strings.EqualFold(scheme, "Bearer") {
			return Caller{Role: nobody}, "the Authorization header is not a Bearer token"
		}
		role, name, ok := s.cfg.Keeper.Identify(strings.TrimSpace(text))
		if !ok {
			return Caller{Role: nobody}, "the token is unknown or has expired"
		}
		return Caller{roleOf(role), name}, ""
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		leaf := r.TLS.VerifiedChains[0][0]
		if time.Now().After(leaf.NotAfter) { // it was good when the connection began
			return Caller{Role: nobody}, "the certificate has expired"
		}
		return Caller{Peer, leaf.Subject.CommonName}, ""
	}
	if text := sessionOf(r); text != "" {
		role, name, ok := s.cfg.Keeper.Session(text)
		if !ok {
			return Caller{Role: nobody}, "the login has expired"
		}
		return Caller{roleOf(role), name}, ""
	}
	return Caller{Role: nobody}, ""
}

func cookieName(r *http.Request) string {
	if r.TLS != nil {
		return secureCookie
	}
	return plainCookie
}

func sessionOf(r *http.Request) string {
	if c, err := r.Cookie(cookieName(r)); err == nil {
		return c.Value
	}
	return ""
}

func setSession(w http.ResponseWriter, r *http.Request, value string, age time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name: cookieName(r), Value: value, Path: "/", MaxAge: int(age / time.Second),
		HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	})
}

// maxForm bounds the body of a login or an enrolment.
const maxForm = 4 << 10

// login answers POST /login: the form of the login page has one token in it.
func (s *Server) login(w http.ResponseWriter, r *http.Request) error {
	if s.cfg.Keeper == nil || !s.cfg.Keeper.Tokens() {
		return seeOther(w, r, "/")
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := r.ParseForm(); err != nil {
		return jobs.Errorf(jobs.CodeMalformed, "the form cannot be read")
	}
	token := strings.TrimSpace(r.PostForm.Get("token"))
	role, name, _ := s.cfg.Keeper.Identify(token)
	a := &admission{addr: addrOf(r), caller: Caller{roleOf(role), name}}
	session, ends, ok := s.cfg.Keeper.Login(token)
	if !ok {
		if err := s.recordFailedAuth(a, "login", "the token cannot log in", time.Now()); err != nil {
			return err
		}
		return seeOther(w, r, "/login?refused")
	}
	s.auditLog.event(a, "login", "dashboard", nil)
	setSession(w, r, session, time.Until(ends))
	return seeOther(w, r, "/")
}

// logout answers POST /logout.
func (s *Server) logout(w http.ResponseWriter, r *http.Request) error {
	if text := sessionOf(r); s.cfg.Keeper != nil && text != "" {
		s.cfg.Keeper.Logout(text)
	}
	setSession(w, r, "", -time.Second)
	return seeOther(w, r, "/login")
}

func seeOther(w http.ResponseWriter, r *http.Request, to string) error {
	w.Header().Set("Location", to)
	w.Header().Set("Cache-Control", "no-store")
	shorten(w, r)
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// enrol answers POST /worker/enrol.
func (s *Server) enrol(w http.ResponseWriter, r *http.Request) error {
	if s.cfg.Keeper == nil || !s.cfg.Keeper.Tokens() {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: this node requires no credentials from workers", r.URL.Path)
	}
	var req api.EnrolRequest
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxForm))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&req); err != nil {
		return jobs.Errorf(jobs.CodeMalformed, `the body must be {"name": "<worker>"}`)
	}
	_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	credential, ends, ok := s.cfg.Keeper.Enrol(strings.TrimSpace(token), req.Name)
	defer func() { s.auditLog.enrolled(admissionOf(r.Context()), req.Name, ok) }()
	if !ok {
		return jobs.Invalid("body", "name", "value_error.name", "%q cannot be this worker's name: it has 1 to 63 letters, digits, '.', '-' or '_', is not the name of a node, and matches the token if that is for one worker", jobs.Clip(req.Name))
	}
	return s.replyCredential(w, r, req.Name, credential, ends)
}

func (s *Server) replyCredential(w http.ResponseWriter, r *http.Request, worker, credential string, ends time.Time) error {
	return s.reply(w, r, &api.EnrolResponse{Name: worker, Credential: credential, ExpiresAt: ends, TTLSeconds: time.Until(ends).Seconds()})
}

// peer serves the routes of the other node.
func (s *Server) peer() http.Handler {
	if s.cfg.Peer != nil {
		return s.cfg.Peer
	}
	return s.serve(s.noRoute)
}

// home answers GET /: the dashboard, or its login page. Both have the same path, the
// only one that is known to work behind a proxy.
func (s *Server) home(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	if query.Has("login") {
		return page("login.html", w, r)
	}
	if k := s.cfg.Keeper; k != nil && k.Tokens() && !query.Has("asset") {
		c, why := s.authenticate(r)
		if c.Role&users == 0 && why != "" {
			return seeOther(w, r, "?login&revoked")
		} else if c.Role&users == 0 {
			return seeOther(w, r, "?login")
		}
	}
	return page("index.html", w, r)
}

// loginPage answers GET /login.
func (s *Server) loginPage(w http.ResponseWriter, r *http.Request) error {
	return page("login.html", w, r)
}
