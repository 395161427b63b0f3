package admission

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/auth"
	"workmanager/web/server/upload"
)

// Config has the settings of a Gate.
type Config struct {
	// Keeper authenticates callers. If it is nil, every caller may call every route.
	Keeper auth.Keeper
	// Shared allows a client to see the jobs of all clients.
	Shared bool
	// Hosts are the accepted Host headers where no token is required. If it is nil, all are accepted.
	Hosts *auth.Hosts
	// Proxies are trusted to give the caller's address in X-Forwarded-For.
	Proxies auth.Proxies
	Limits  jobs.Limits
	Log     *slog.Logger
	// WriteError returns why the node cannot commit now, or nil. It may be nil.
	WriteError func() error
}

// Gate admits requests. It authenticates callers, applies their limits, and ends long requests when the
// server stops or credentials are revoked. It is safe for concurrent use.
type Gate struct {
	// Open reports whether callers need no token.
	Open bool
	// Ending is a context that is cancelled when the server stops.
	Ending context.Context
	Audit  *AuditLog

	keeper  auth.Keeper
	shared  bool
	hosts   *auth.Hosts
	proxies auth.Proxies
	log     *slog.Logger

	writeError func() error // may be nil

	conns        *conns
	accounts     *accounts
	longRequests [numPlaces]atomic.Int64 // open long polls, streams and batches
	budget       budget
	garbage      garbageLimiter
	refused      refusalCounts
	hostWarnedAt atomic.Int64 // when a rejected Host was last logged
}

// NewGate returns a Gate for cfg. The caller cancels ending when the server stops; the cause of the
// cancellation is the error that later uploads get.
func NewGate(ending context.Context, cfg Config) *Gate {
	g := &Gate{
		Open:     cfg.Keeper == nil || !cfg.Keeper.Tokens(),
		Ending:   ending,
		Audit:    newAuditLog(cfg.Log),
		keeper:   cfg.Keeper,
		shared:   cfg.Shared,
		hosts:    cfg.Hosts,
		proxies:  cfg.Proxies,
		log:      cfg.Log,
		accounts: newAccounts(cfg.Limits),

		writeError: cfg.WriteError,
	}
	g.conns = newConns(cfg.Limits.Conns, g)
	return g
}

// Handler serves a request, or returns the error for the response.
type Handler = func(w http.ResponseWriter, r *http.Request) error

const hostWarnInterval = time.Minute

// CheckHost validates the Host header if no tokens are required, to prevent DNS rebinding. Over TLS the browser
// has already checked the name against the certificate.
func (g *Gate) CheckHost(r *http.Request) error {
	if !g.Open || g.hosts == nil || r.TLS != nil {
		return nil
	}
	err := g.hosts.Check(r.Host)
	if err == nil {
		return nil
	}
	if last, now := g.hostWarnedAt.Load(), time.Now().UnixNano(); now-last >= int64(hostWarnInterval) && g.hostWarnedAt.CompareAndSwap(last, now) {
		g.log.Warn("request rejected: unknown Host header; add the name with --allow-host", "host", jobs.Clip(r.Host), "from", AddrOf(r))
	}
	return err
}

// isUnlimited reports whether the requests on a connection from remote have no limits. That is the case for loopback
// if no tokens are required, but not for a proxy on loopback, because it forwards callers from anywhere.
func (g *Gate) isUnlimited(remote netip.Addr) bool {
	return g.Open && remote.IsLoopback() && !g.proxies.Contains(remote)
}

// Guard wraps h so that only the allowed roles can call it, within each caller's rate limits for that
// traffic. It puts the caller's rights into the request's context.
func (g *Gate) Guard(allowed auth.Role, traffic Traffic, h Handler) Handler {
	// The role Peer is the other node, which must show a certificate even if no tokens are required.
	// So a route is protected if it allows no other role, or if the node requires tokens.
	isProtected := allowed&^auth.Peer == 0 || !g.Open
	needsAuth := g.keeper != nil && allowed != auth.Anyone && isProtected
	unauthenticated := func(ctx context.Context) context.Context {
		if allowed == auth.Anyone { // a public route needs no rights, and gets none
			return ctx
		}
		return auth.WithAllRights(ctx)
	}

	return func(w http.ResponseWriter, r *http.Request) error {
		if !needsAuth && g.isUnlimited(remoteAddr(r)) {
			return h(w, r.WithContext(unauthenticated(r.Context())))
		}

		addr := AddrOf(r)
		now := time.Now()
		a := &admission{Context: r.Context(), addr: addr, traffic: traffic}
		if !needsAuth {
			if allowed != auth.Peer {
				a.accounts[0] = g.account(addr, now)
			}
			if err := g.admit(a, now); err != nil {
				return err
			}
			return h(w, r.WithContext(unauthenticated(a)))
		}

		c, why := auth.Authenticate(g.keeper, r)
		a.caller, a.isAuthenticated = c, c.Role != auth.Anonymous
		if c.Role != auth.Peer {
			a.accounts[0] = g.account(addr, now)
			if a.isAuthenticated {
				a.accounts[1] = g.accounts.get(accountOf(c), now)
			}
		}
		if err := g.admit(a, now); err != nil {
			return err
		}

		if c.Role&allowed == 0 {
			if err := g.recordFailedAuth(a, r.Pattern, why, now); err != nil {
				return err
			}
			if c.Role == auth.Anonymous {
				w.Header().Set("WWW-Authenticate", auth.Challenge)
				if why == "" {
					why = "no credentials were sent"
				}
				if allowed == auth.Peer {
					w.Header().Set("Connection", "close") // a new connection may have a new certificate
				}
				return jobs.Errorf(jobs.CodeAuth, "%s; this route requires %s", why, allowed)
			}
			return jobs.Errorf(jobs.CodeForbidden, "%s may not call this route; it requires %s", c.Role, allowed)
		}

		ctx := auth.WithCaller(a, c, g.shared)
		if c.Role == auth.Client && allowed == auth.LeaseHolders {
			ctx = auth.WithServedKinds(ctx, g.keeper, r)
		}
		return h(w, r.WithContext(ctx))
	}
}

// recordFailedAuth audits a rejected caller; why is empty if no credentials were sent. The result is a
// rate limit error if the address has sent too many unknown tokens. Valid tokens still work from the
// address, so an attacker cannot lock out other users.
func (g *Gate) recordFailedAuth(a *admission, route, why string, now time.Time) error {
	switch {
	case !a.isAuthenticated && why == "": // no credentials were sent
		return nil
	case a.caller.Role == auth.Peer:
		return nil
	}
	if a.isAuthenticated { // the token is valid, so the limit on unknown tokens does not apply
		g.Audit.recordRefusal(a, route, string(jobs.CodeForbidden), why)
		return nil
	}
	if limitErr := g.account(a.addr, now).chargeUnknownToken(now); limitErr != nil {
		g.refused.count(refusedUnknownTokens)
		return limitErr
	}
	g.Audit.recordRefusal(a, route, string(jobs.CodeAuth), why)
	return nil
}

// RecordLogin audits a login to the dashboard.
func (g *Gate) RecordLogin(r *http.Request, c auth.Caller) {
	g.Audit.recordEvent(&admission{addr: AddrOf(r), caller: c}, "login", "dashboard", outcomeOf(nil))
}

// RecordFailedLogin audits a rejected login, which counts as an unknown token. It returns a rate limit
// error if the address has sent too many.
func (g *Gate) RecordFailedLogin(r *http.Request, c auth.Caller) error {
	return g.recordFailedAuth(&admission{addr: AddrOf(r), caller: c}, "login", "the token cannot log in", time.Now())
}

func (g *Gate) account(addr netip.Addr, now time.Time) *account {
	return g.accounts.get(accountKey{addr: addr}, now)
}

// Stopping reports whether the server is stopping.
func (g *Gate) Stopping() bool { return g.Ending.Err() != nil }

// WriteError returns why the node cannot commit now, or nil.
func (g *Gate) WriteError() error {
	if g.writeError == nil {
		return nil
	}
	return g.writeError()
}

// AcceptsUpload returns an error if r can be rejected without reading its body: the server is stopping, the node
// cannot commit, or the Content-Encoding is unsupported.
func (g *Gate) AcceptsUpload(r *http.Request) error {
	if g.Stopping() {
		return context.Cause(g.Ending)
	}
	if err := g.WriteError(); err != nil {
		return err
	}
	return upload.CheckEncoding(r)
}
