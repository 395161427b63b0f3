package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

const (
	// The interval between lookups of the peer's address doubles from firstPeerInterval, which
	// is short because the pair may still be starting, up to peerInterval.
	peerInterval      = 30 * time.Second
	firstPeerInterval = time.Second
	// rotateInterval is how long an idle worker stays with one node.
	rotateInterval = 4 * time.Second
	// maxDiscovered bounds the number of discovered nodes.
	maxDiscovered = 4
)

// peerProbeTimeout bounds how long isUsablePeer waits for a hung node. Tests lengthen it.
var peerProbeTimeout = time.Second

// FindPeer lets a client with a single URL fail over to the other node of the pair. The peer's address
// is looked up before FindPeer returns, and then periodically until stop is called or ctx is done.
func (c *Client) FindPeer(ctx context.Context) (stop func()) {
	if c.Check() != nil || len(c.baseURLs) > 1 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	c.lookUpPeer(ctx)
	var poller sync.WaitGroup
	poller.Go(func() {
		for wait := firstPeerInterval; ctxtime.Sleep(ctx, wait) == nil; wait = min(2*wait, peerInterval) {
			c.lookUpPeer(ctx)
		}
	})
	return func() {
		cancel()
		poller.Wait()
	}
}

func (c *Client) lookUpPeer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	s, err := c.Status(ctx)
	if err != nil { // the caller's own requests will report the error
		return
	}
	given := c.baseURLs[0]
	peer := url.URL{Scheme: given.Scheme, Host: s.Peer.API}
	// A remote node's loopback address is not reachable from here.
	if host := peer.Hostname(); host != "" && (!isLoopback(host) || isLoopback(given.Hostname())) {
		known, _ := c.nodes()
		if slices.ContainsFunc(known, func(u *url.URL) bool { return u.Host == peer.Host }) || c.isUsablePeer(ctx, &peer) {
			c.addDiscoveredNodes([]string{peer.String()})
		}
	}
}

// isUsablePeer reports whether a peer can take the client's requests. A peer that does not respond counts as usable.
// A peer is unusable if the client cannot verify its certificate, as when the client trusts only the certificate of a
// proxy or an --api-cert. The probe carries no token.
func (c *Client) isUsablePeer(ctx context.Context, peer *url.URL) bool {
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, peer.JoinPath("/healthz").String(), http.NoBody)
	if err != nil {
		return false
	}

	resp, err := c.directHTTP.Do(req)
	if err == nil {
		_ = resp.Body.Close() // only the handshake matters
	}
	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	return !isUnverified
}

// nodes returns the configured and discovered nodes, and the index of the last to respond.
func (c *Client) nodes() (all []*url.URL, good int) {
	c.pair.mu.Lock()
	all = slices.Concat(c.baseURLs, c.pair.discovered)
	c.pair.mu.Unlock()
	if c.handlerNodes != nil {
		all = c.handlerNodes.bases()
	}
	if last := c.lastGoodNode.Load(); last != nil {
		good = max(0, slices.IndexFunc(all, func(u *url.URL) bool { return *u == *last }))
	}
	return all, good
}

// isDiscovered reports whether base was discovered rather than configured. It is false if no node is configured.
func (c *Client) isDiscovered(base *url.URL) bool {
	return len(c.baseURLs) > 0 && !slices.Contains(c.baseURLs, base)
}

// rotateNode directs the next call to another node, at most once per rotateInterval. During a
// partition each node has jobs that the other lacks.
func (c *Client) rotateNode() {
	all, good := c.nodes()
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if time.Since(c.pair.rotatedAt) >= rotateInterval {
		c.pair.rotatedAt = time.Now()
		c.lastGoodNode.Store(all[(good+1)%len(all)])
	}
}

// addDiscoveredNodes stores the URLs that a node reports for itself and its peer, and keeps the newest maxDiscovered.
// It skips a URL that is invalid or would expose the token.
func (c *Client) addDiscoveredNodes(nodes []string) {
	p := &c.pair
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range nodes {
		u, err := parseBase(s, c.CAFile != "")
		if err != nil || c.exposesSecret(u) {
			continue
		}
		isSame := func(other *url.URL) bool { return other.String() == u.String() }
		if slices.ContainsFunc(c.baseURLs, isSame) {
			continue
		}
		p.discovered = slices.DeleteFunc(p.discovered, isSame)
		p.discovered = append([]*url.URL{u}, p.discovered...)
	}
	if len(p.discovered) > maxDiscovered {
		for _, u := range p.discovered[maxDiscovered:] {
			delete(p.failedAt, u.String())
		}
		p.discovered = p.discovered[:maxDiscovered]
	}
}
