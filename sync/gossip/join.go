package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

// joinLoop joins immediately and then periodically. Without it, a pair that lost contact for a
// second would never reconnect.
func (g *Agent) joinLoop(ctx context.Context) {
	pause := time.NewTimer(0)
	defer pause.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-g.join:
		case <-pause.C:
		}

		g.joinAll(ctx)
		pause.Reset(joinSpacing)
		select {
		case <-ctx.Done():
			return
		case <-pause.C:
		}
		pause.Reset(g.joinDelay() - joinSpacing)
	}
}

// joinDelay returns the delay before the next join. A jitter of 20 % keeps two nodes from always
// joining each other at the same instant.
func (g *Agent) joinDelay() time.Duration {
	g.mu.Lock()
	d := refreshInterval
	if g.peer == nil || time.Now().Before(g.frequentJoinsUntil) {
		d = joinInterval
	}
	g.mu.Unlock()
	return time.Duration(float64(d) * (0.8 + 0.4*g.rng.Float64()))
}

// joinAll joins every possible address of the peer.
func (g *Agent) joinAll(ctx context.Context) {
	g.mu.Lock()
	addrs := slices.Clone(g.cfg.Join)
	if g.lastPeerAddr != "" && !slices.Contains(addrs, g.lastPeerAddr) {
		addrs = append(addrs, g.lastPeerAddr)
	}
	g.mu.Unlock()

	var tried []string
	var errs []error
	for _, addr := range addrs {
		ips, err := resolve(ctx, addr)
		if err != nil {
			errs = append(errs, err)
		}

		for _, ip := range ips {
			if ctx.Err() != nil {
				return
			}
			if ip == g.advertised || ip == g.bound || slices.Contains(tried, ip) {
				continue
			}

			tried = append(tried, ip)
			if _, err := g.list.Join([]string{ip}); err != nil {
				errs = append(errs, errors.Unwrap(err)) // strips the multierror prefix "1 error occurred"
			}
		}
	}

	if len(errs) == 0 || !g.isAlone() || ctx.Err() != nil {
		return
	}
	if missed, ok := g.warnings.allow("join", 10*time.Second); ok {
		g.cfg.Log.Warn("gossip reaches no peer", "err", oneLine(errors.Join(errs...)), "missed", missed)
	}
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

func (g *Agent) isAlone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.peer == nil
}

// resolve looks up a host:port. memberlist's own lookup would first query DNS over TCP, and
// would ignore the context.
func resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("join %s: %w", addr, err)
	}
	if ip := net.ParseIP(cmp.Or(host, "0.0.0.0")); ip != nil {
		return []string{net.JoinHostPort(ip.String(), port)}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	hosts, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("join %s: %w", addr, err)
	}

	for i, ip := range hosts {
		hosts[i] = net.JoinHostPort(ip, port)
	}
	return hosts, nil
}

// Rejoin triggers a join without blocking. Call it when the peer reports over HTTP that its member list lacks this node.
func (g *Agent) Rejoin() {
	g.joinOften()
	g.joinSoon()
}

// joinOften makes the agent join every second for a while, as if no peer were alive.
func (g *Agent) joinOften() {
	g.mu.Lock()
	g.frequentJoinsUntil = time.Now().Add(frequentJoinPeriod)
	g.mu.Unlock()
}

func (g *Agent) joinSoon() {
	select {
	case g.join <- struct{}{}:
	default: // a join is already pending
	}
}

// SetPeerAddr sets the peer's last known gossip address, which may date from an earlier boot. The agent joins it in
// addition to the configured addresses. SetPeerAddr never blocks.
func (g *Agent) SetPeerAddr(addr string) {
	g.mu.Lock()
	known := addr == g.lastPeerAddr
	g.lastPeerAddr = addr
	g.mu.Unlock()
	if !known {
		g.joinSoon()
	}
}
