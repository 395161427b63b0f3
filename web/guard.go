package web

import (
	"net/http"
	"net/netip"
	"time"

	"workmanager/jobs"
	"workmanager/web/auth"
)

// This file authenticates requests and applies rate limits. An open node requires no tokens. An
// admission is a request's context, with the request's rate limit accounts: [0] by address and [1] by token.

const hostWarnEvery = time.Minute

// checkHost validates the Host header of an open node, against DNS rebinding. Over TLS the browser
// has already checked the name against the certificate.
func (s *Server) checkHost(r *http.Request) error {
	if !s.open || s.cfg.Hosts == nil || r.TLS != nil {
		return nil
	}
	err := s.cfg.Hosts.Check(r.Host)
	if err == nil {
		return nil
	}
	if last, now := s.hostWarned.Load(), time.Now().UnixNano(); now-last >= int64(hostWarnEvery) && s.hostWarned.CompareAndSwap(last, now) {
		s.log.Warn("request rejected: unknown Host header; add the name with --allow-host", "host", jobs.Clip(r.Host), "from", r.RemoteAddr)
	}
	return err
}

// unlimited reports whether requests from addr have no limits.
func (s *Server) unlimited(addr netip.Addr) bool { return s.open && addr.IsLoopback() }

// guard wraps h so that only the roles in may can call it, within each caller's rate limits.
func (s *Server) guard(may auth.Role, h http.Handler) http.Handler {
	keeper := s.cfg.Keeper // authenticates callers; nil allows every caller
	// The role Peer is the other node, which must show a certificate even if no tokens are required.
	needsAuth := keeper != nil && may != anyone && (may&^auth.Peer == 0 || keeper.Tokens())
	return s.serve(func(w http.ResponseWriter, r *http.Request) error {
		addr := addrOf(r)
		if !needsAuth && s.unlimited(addr) {
			h.ServeHTTP(w, r)
			return nil
		}
		now := time.Now()
		a := &admission{Context: r.Context(), addr: addr}
		if !needsAuth {
			if may != peers {
				a.accounts[0] = s.account(addr, now)
			}
			if err := s.admit(a, now); err != nil {
				return err
			}
			h.ServeHTTP(w, r.WithContext(a))
			return nil
		}
		c, why := auth.Authenticate(s.cfg.Keeper, r)
		a.caller, a.known = c, c.Role != auth.Anonymous
		if c.Role != auth.Peer {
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
			if c.Role == auth.Anonymous {
				w.Header().Set("WWW-Authenticate", auth.Challenge)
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
		ctx := auth.WithCaller(a, c, s.cfg.Shared)
		if c.Role == auth.Client && may == leaseHolders {
			ctx = auth.WithServedKinds(ctx, keeper, r)
		}
		h.ServeHTTP(w, r.WithContext(ctx))
		return nil
	})
}

// recordFailedAuth audits a rejected caller; why is empty if no credentials were sent. The result is a
// rate limit error if the address has sent too many unknown tokens. Valid tokens still work from the
// address, so an attacker cannot lock out other users.
func (s *Server) recordFailedAuth(a *admission, route, why string, now time.Time) error {
	switch {
	case !a.known && why == "": // no credentials were sent
		return nil
	case a.caller.Role == auth.Peer:
		return nil
	}
	if a.known { // the token is valid, so the limit on unknown tokens does not apply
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

func (s *Server) account(addr netip.Addr, now time.Time) *account {
	return s.accounts.get(accountKey{addr: addr}, now)
}
