package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/web/api"
)

const (
	// The interval between lookups of the peer's address doubles from firstPeerInterval, which
	// is short because the pair may still be starting, up to peerInterval.
	peerInterval      = 30 * time.Second
	firstPeerInterval = time.Second
	// rotateInterval is how long an idle worker stays with one node.
	rotateInterval = 4 * time.Second
	// oldNodeTimeout bounds how long probeRelease waits for a hung node.
	oldNodeTimeout = time.Second
)

// FindPeer lets a client with a single URL fail over to the other node of the pair. The peer's address
// is looked up before FindPeer returns, and then periodically until stop is called or ctx is done.
func (c *Client) FindPeer(ctx context.Context) (stop func()) {
	if c.Check() != nil || len(c.bases) > 1 {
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
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	s, err := c.Status(ctx)
	if err != nil { // the caller's own requests will report the error
		return
	}
	given := c.bases[0]
	peer := url.URL{Scheme: given.Scheme, Host: s.Peer.API}
	// A remote node's loopback address is not reachable from here.
	if host := peer.Hostname(); host != "" && (!loopback(host) || loopback(given.Hostname())) {
		known, _ := c.nodes()
		if slices.ContainsFunc(known, func(u *url.URL) bool { return u.Host == peer.Host }) || c.mayUse(ctx, peer.String()) {
			c.learn([]string{peer.String()})
		}
	}
}

// mayUse reports whether a peer can take the client's requests, or may once it responds. A client that
// trusts only the certificate of a proxy, or an --api-cert, cannot verify the peer.
func (c *Client) mayUse(ctx context.Context, peer string) bool {
	isOld, err := c.probeRelease(ctx, peer)
	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	return !isOld && !isUnverified
}

// ProgramNodes returns c.URLs without the nodes whose release lacks program jobs, or an error if
// no node is left. Such a node would reject a program job as an invalid hash job. A node that
// does not respond stays in the list.
func (c *Client) ProgramNodes(ctx context.Context) (urls []string, _ error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	for _, u := range c.URLs {
		if isOld, _ := c.probeRelease(ctx, u); !isOld {
			urls = append(urls, u)
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%s: the node runs an earlier release without program jobs; upgrade it", c.redactedURLs())
	}
	return urls, nil
}

// probeRelease reports whether a node lacks the routes of program jobs. The request needs no token:
// a later release responds with 401.
func (c *Client) probeRelease(ctx context.Context, node string) (isOld bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, oldNodeTimeout)
	defer cancel()
	base, err := parseBase(node, c.CAFile != "")
	if err != nil {
		return false, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath("/v1/programs").String(), http.NoBody)
	if err != nil {
		return false, err
	}
	resp, err := c.direct.Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	return jobs.CodeOf(refusal(resp)) == jobs.CodeNoRoute && resp.Header.Get("Content-Type") == api.MediaProblem, nil
}

// nodes returns the configured and learned nodes, and the index of the last to respond.
func (c *Client) nodes() (all []*url.URL, good int) {
	c.pair.mu.Lock()
	all = slices.Concat(c.bases, c.pair.learned)
	c.pair.mu.Unlock()
	if c.subset != nil {
		all = c.subset.bases()
	}
	if last := c.good.Load(); last != nil {
		good = max(0, slices.IndexFunc(all, func(u *url.URL) bool { return *u == *last }))
	}
	return all, good
}

// isLearned reports whether the client has a configured node, and base is another.
func (c *Client) isLearned(base *url.URL) bool {
	return len(c.bases) > 0 && !slices.Contains(c.bases, base)
}

// rotateNode directs the next call to another node, at most once per rotateInterval. During a
// partition each node has jobs that the other lacks.
func (c *Client) rotateNode() {
	all, good := c.nodes()
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if time.Since(c.pair.rotatedAt) >= rotateInterval {
		c.pair.rotatedAt = time.Now()
		c.good.Store(all[(good+1)%len(all)])
	}
}
