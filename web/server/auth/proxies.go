package auth

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Proxies are the networks of the reverse proxies that are trusted to name the caller.
type Proxies []netip.Prefix

// ParseProxies parses networks in CIDR notation, and single addresses. It skips empty strings.
func ParseProxies(list []string) (Proxies, error) {
	var proxies Proxies
	for _, text := range list {
		text = strings.TrimSpace(text)
		if text == "" {
			continue
		}
		network, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			network, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("--trusted-proxies must be a network or an address, such as 10.0.0.0/24 or ::1: %q given", text)
		}
		if network.Addr().Is4In6() { // would match nothing, since ParseAddr converts IPv4-mapped addresses to IPv4
			return nil, fmt.Errorf("--trusted-proxies takes an IPv4 network without ::ffff:, such as 10.0.0.0/24: %q given", text)
		}
		proxies = append(proxies, network)
	}
	return proxies, nil
}

// Contains reports whether addr, as ParseAddr returns it, belongs to a trusted proxy.
func (p Proxies) Contains(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// Caller returns the caller's address, given the address of the connection and the lines of
// X-Forwarded-For. Each proxy appends the address that connected to it, so the caller is the rightmost
// untrusted address, and all before it may be forged. If the list runs out or an entry is invalid,
// the result is the last trusted address.
func (p Proxies) Caller(remote netip.Addr, forwardedFor []string) netip.Addr {
	caller := remote
	for list := strings.Join(forwardedFor, ","); p.Contains(caller); {
		comma := strings.LastIndexByte(list, ',')
		addr, ok := ParseAddr(strings.Trim(list[comma+1:], " \t"))
		if !ok {
			break
		}
		caller = addr
		list = list[:max(comma, 0)]
	}
	return caller
}

// ParseAddr parses an IP address with an optional port. The result has no zone and is not IPv4-mapped.
func ParseAddr(text string) (_ netip.Addr, ok bool) {
	if strings.HasSuffix(text, "]") {
		text += ":0"
	}
	withPort, err := netip.ParseAddrPort(text)
	addr := withPort.Addr()
	if err != nil {
		addr, err = netip.ParseAddr(text)
	}
	return addr.Unmap().WithZone(""), err == nil
}
