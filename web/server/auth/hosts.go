package auth

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs"
)

// Hosts lists the Host headers accepted by a node without tokens (--keys), to prevent DNS
// rebinding: a web page can resolve its own name to the node's address and then call the API
// as its own origin, but cannot change the Host header.
type Hosts struct {
	allowPrivateNetwork bool
	names               []string // normalized by hostOf; a leading "*" matches any prefix
}

// NewHosts accepts loopback (localhost and its subdomains, 127.0.0.0/8, ::1) and the given
// names. "*.example.com" matches every subdomain of example.com.
//
// If allowPrivateNetwork is set, it also accepts any IP address and any name that public DNS does not
// resolve, as used by machines, containers and proxies on a private network. Only an attacker
// inside that network could serve a page under such a name, and could reach the node anyway.
func NewHosts(allowPrivateNetwork bool, names ...string) *Hosts {
	h := &Hosts{allowPrivateNetwork: allowPrivateNetwork}
	for _, name := range names {
		if host := hostOf(name); host != "" {
			h.names = append(h.names, host)
		}
	}
	return h
}

// privateDomains are not in public DNS (RFC 6762, RFC 8375, and an ICANN resolution).
var privateDomains = []string{".local", ".home.arpa", ".internal"}

// Allow reports whether a Host header is accepted, ignoring its port. An empty header is
// accepted: HTTP/1.0 clients omit it, and browsers never do.
func (h *Hosts) Allow(header string) bool {
	host := hostOf(header)
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(host, suffix) }
	if host == "" || host == "localhost" || hasSuffix(".localhost") {
		return true
	}
	addr, err := netip.ParseAddr(host)
	switch {
	case err == nil && (h.allowPrivateNetwork || addr.Unmap().IsLoopback()):
		return true
	case err != nil && h.allowPrivateNetwork && (!strings.Contains(host, ".") || slices.ContainsFunc(privateDomains, hasSuffix)):
		return true
	}
	return slices.ContainsFunc(h.names, func(name string) bool {
		suffix, wildcard := strings.CutPrefix(name, "*")
		return host == name || wildcard && hasSuffix(suffix)
	})
}

// hostOf returns the host in a Host header, in lower case and without port, brackets or
// trailing dot.
func hostOf(header string) string {
	host := header
	if h, port, err := net.SplitHostPort(header); err == nil {
		if _, err := strconv.ParseUint(port, 10, 16); err == nil || port == "" {
			host = h
		}
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// ValidHost reports whether name is a valid argument for NewHosts.
func ValidHost(name string) bool {
	if _, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(name, "["), "]")); err == nil {
		return true
	}
	name = strings.TrimPrefix(name, "*.")
	return name != "" && name[0] != '.' && !strings.ContainsFunc(name, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '.' && c != '_'
	})
}

// Check is like Allow, but returns an error with a hint.
func (h *Hosts) Check(header string) error {
	if h.Allow(header) {
		return nil
	}
	return jobs.Errorf(jobs.CodeMisdirected, "unknown host %q. To prevent DNS rebinding, a node without keys accepts only names such as localhost and the --listen address. "+
		"To accept this name, start the node with --allow-host %s", jobs.Clip(header), jobs.Clip(hostOf(header)))
}
