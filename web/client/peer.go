package client

import (
	"context"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	// peerInterval is how often a node is asked where its peer is, and firstPeerInterval how
	// soon the second time: the two may just be starting.
	peerInterval      = 30 * time.Second
	firstPeerInterval = time.Second
	// turnInterval is for how long a worker stays with a node that has no job for it.
	turnInterval = 4 * time.Second
)

// FindPeer lets a client with one URL go on at the other node of the pair. It asks where that
// is before it returns, and then from time to time until stop is called or ctx is done.
func (c *Client) FindPeer(ctx context.Context) (stop func()) {
	if c.Check() != nil || len(c.bases) > 1 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	c.askForPeer(ctx)
	var asking sync.WaitGroup
	asking.Go(func() {
		for wait := firstPeerInterval; sleep(ctx, wait); wait = min(2*wait, peerInterval) {
			c.askForPeer(ctx)
		}
	})
	return func() {
		cancel()
		asking.Wait()
	}
}

func (c *Client) askForPeer(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	s, err := c.Status(ctx)
	if err != nil { // the calls that matter tell of it
		return
	}
	given := c.bases[0]
	peer := url.URL{Scheme: given.Scheme, Host: s.Peer.API}
	// The loopback of another machine is not ours.
	if host := peer.Hostname(); host != "" && (!loopback(host) || loopback(given.Hostname())) {
		c.learn([]string{peer.String()})
	}
}

// nodes returns those that were given and those learned, and which of them answered last.
func (c *Client) nodes() (all []*url.URL, good int) {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	all = slices.Concat(c.bases, c.pair.learned)
	if last := c.good.Load(); last != nil {
		good = max(0, slices.IndexFunc(all, func(u *url.URL) bool { return *u == *last }))
	}
	return all, good
}

// turn sends the next call to another node, after one had no job: while the two are apart,
// each has jobs that the other does not know.
func (c *Client) turn() {
	all, good := c.nodes()
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if time.Since(c.pair.turnedAt) >= turnInterval {
		c.pair.turnedAt = time.Now()
		c.good.Store(all[(good+1)%len(all)])
	}
}
