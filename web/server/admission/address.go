package admission

import (
	"context"
	"net/http"
	"net/netip"

	"workmanager/web/server/auth"
)

// A request has two addresses. The caller's address (AddrOf) is used for rate limits and logs. Only the
// address of the connection (remoteAddr) may be used for access decisions.

type forwardedKey struct{}

// WithForwardedAddr records the caller's address in a request that a trusted proxy has forwarded.
func (g *Gate) WithForwardedAddr(r *http.Request) *http.Request {
	lines := r.Header["X-Forwarded-For"]
	if len(lines) == 0 || !g.proxies.Contains(remoteAddr(r)) {
		return r
	}
	caller := g.proxies.Caller(remoteAddr(r), lines)
	return r.WithContext(context.WithValue(r.Context(), forwardedKey{}, caller))
}

// IsForwarded reports whether a trusted proxy has forwarded r.
func IsForwarded(r *http.Request) bool { return r.Context().Value(forwardedKey{}) != nil }

// AddrOf returns the caller's address. An IPv6 address is reduced to its network; see accountAddr.
func AddrOf(r *http.Request) netip.Addr {
	if caller, ok := r.Context().Value(forwardedKey{}).(netip.Addr); ok {
		return accountAddr(caller)
	}
	return accountAddr(remoteAddr(r))
}

// remoteAddr returns the address of r's connection.
func remoteAddr(r *http.Request) netip.Addr {
	if c := ConnOf(r.Context()); c != nil {
		return c.remote
	}
	return parseRemote(r.RemoteAddr)
}

// parseRemote parses the address of a connection. All unknown addresses share one account.
func parseRemote(hostport string) netip.Addr {
	if addr, ok := auth.ParseAddr(hostport); ok {
		return addr
	}
	return netip.IPv6Unspecified()
}

// accountAddr returns the address under which a caller is counted. For IPv6 that is the /64 network,
// because a single customer has at least that many addresses.
func accountAddr(addr netip.Addr) netip.Addr {
	if addr.Is6() && !addr.IsLoopback() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}
