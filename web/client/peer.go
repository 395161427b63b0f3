package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// peerInterval is how often a node is asked where its peer is, and firstPeerInterval how
	// soon the second time: the two may just be starting.
	peerInterval      = 30 * time.Second
	firstPeerInterval = time.Second
	// turnInterval is for how long a worker stays with a node that has no job for it.
	turnInterval = 4 * time.Second
	// oldNodeTimeout bounds the wait of isOld for a node that hangs.
	oldNodeTimeout = time.Second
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
		known, _ := c.nodes()
		if slices.ContainsFunc(known, func(u *url.URL) bool { return u.Host == peer.Host }) || !c.isOld(ctx, peer.String()) {
			c.learn([]string{peer.String()})
		}
	}
}

// ProgramNodes returns the URLs without those of nodes whose release has no program jobs, and an
// error if none is left. Such a node takes a program job for an invalid hash job. A node that
// does not answer stays in the list.
func (c *Client) ProgramNodes(ctx context.Context) (urls []string, _ error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	for _, u := range c.URLs {
		if !c.isOld(ctx, u) {
			urls = append(urls, u)
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%s: the node is of an earlier release, which has no program jobs: upgrade it", strings.Join(c.URLs, ", "))
	}
	return urls, nil
}

// isOld reports whether a node answers that it lacks the routes of program jobs. The request
// needs no token: a later release answers 401.
func (c *Client) isOld(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, oldNodeTimeout)
	defer cancel()
	base, err := parseBase(node, c.CAFile != "")
	if err != nil {
		return false
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath("/v1/programs").String(), http.NoBody)
	if err != nil {
		return false
	}
	resp, err := c.direct.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return jobs.CodeOf(refusal(resp)) == jobs.CodeNoRoute && resp.Header.Get("Content-Type") == api.MediaProblem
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
