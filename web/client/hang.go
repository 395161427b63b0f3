package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// A hung node accepts connections but does not respond, just like a busy node or a long
// poll. So while a request waits, the client probes the health route of the other nodes.
// If another node responds and the request's node does not, the request fails over.
// So does a long poll at a stale node, where the awaited change would never arrive.
// Requests are never hedged: a long poll would cost twice as much, and two nodes would
// return different results or leases.
const (
	// probeAfter is how long a request waits before the first probe. The interval then
	// doubles up to probeMaxInterval.
	probeAfter       = 250 * time.Millisecond
	probeMaxInterval = 5 * time.Second
	// probeGrace is how long the request's node has to respond, in addition to twice the
	// other node's latency, which allows for a slow network.
	probeGrace = 250 * time.Millisecond
	// probeTimeout bounds the probe of the other nodes.
	probeTimeout = 3 * time.Second

	healthPath = "healthz"
)

var errNodeHung = errors.New("node accepts connections but does not respond, while another node does")

// hangDetector is a transport that cancels requests to a hung node.
type hangDetector struct {
	c    *Client
	next http.RoundTripper
}

func (c *Client) withHangDetector(h *http.Client) *http.Client {
	clone := *h
	clone.Transport = &hangDetector{c: c, next: clone.Transport}
	return &clone
}

func (w *hangDetector) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	var hasResponse atomic.Bool
	isPolling := func() bool { return !hasResponse.Load() && req.URL.Query().Has("wait") }
	timer := time.AfterFunc(probeAfter, func() { w.probe(ctx, req.URL, isPolling, cancel) })
	stop := func() {
		timer.Stop()
		cancel(nil)
	}

	resp, err := w.next.RoundTrip(req.WithContext(ctx))
	hasResponse.Store(true)
	if err != nil {
		defer stop()
		return nil, hangCause(ctx, err)
	}
	resp.Body = &hangDetectorBody{ReadCloser: resp.Body, ctx: ctx, stop: stop}
	return resp, nil
}

// CloseIdleConnections is called by http.Client.
func (w *hangDetector) CloseIdleConnections() {
	if t, ok := w.next.(interface{ CloseIdleConnections() }); ok {
		t.CloseIdleConnections()
	}
}

// hangDetectorBody keeps the probes running until Close.
type hangDetectorBody struct {
	io.ReadCloser
	ctx  context.Context
	stop func()
}

func (b *hangDetectorBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = hangCause(b.ctx, err)
	}
	return n, err
}

func (b *hangDetectorBody) Close() error {
	defer b.stop()
	return b.ReadCloser.Close()
}

// hangCause returns the reason if a probe cancelled the request, and err otherwise.
func hangCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, errNodeHung) || errors.Is(cause, errNodeStale) {
		return cause
	}
	return err
}

// probe cancels a request whose node hangs, or a long poll whose node is stale. It returns when the request ends.
func (w *hangDetector) probe(ctx context.Context, at *url.URL, isPolling func() bool, cancel context.CancelCauseFunc) {
	for wait := probeAfter; ctx.Err() == nil; wait = min(2*wait, probeMaxInterval) {
		node, others := w.c.nodeOf(at)
		if node == nil || len(others) == 0 {
			return
		}

		err := w.compare(ctx, node, others)
		isStalePoll := errors.Is(err, errNodeStale) && isPolling()
		if errors.Is(err, errNodeHung) || isStalePoll {
			cancel(err)
			return
		}
		_ = ctxtime.Sleep(ctx, wait)
	}
}

// compare returns errNodeHung or errNodeStale if another node is better than node, and otherwise nil.
func (w *hangDetector) compare(ctx context.Context, node *url.URL, others []*url.URL) error {
	begin := time.Now()
	other := w.firstResponse(ctx, others)
	if other == nil {
		return nil
	}

	probeCtx, cancel := context.WithTimeout(ctx, probeGrace+2*time.Since(begin))
	defer cancel()
	own := probeHealth(probeCtx, w.next.RoundTrip, node)
	switch {
	case own == nil && ctx.Err() == nil:
		return errNodeHung
	case isStale(own) && isHealthy(other):
		return errNodeStale
	}
	return nil
}

// firstResponse probes the nodes, and returns the first response within probeTimeout, or nil.
func (w *hangDetector) firstResponse(ctx context.Context, nodes []*url.URL) *http.Response {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	results := make(chan *http.Response, len(nodes))
	for _, u := range nodes {
		go func() { results <- probeHealth(ctx, w.next.RoundTrip, u) }()
	}
	for range nodes {
		if resp := <-results; resp != nil {
			return resp
		}
	}
	return nil
}

// probeHealth returns the response of a node's health route, with the body closed, or nil if there is none.
func probeHealth(ctx context.Context, send func(*http.Request) (*http.Response, error), base *url.URL) *http.Response {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath(healthPath).String(), http.NoBody)
	if err != nil {
		return nil
	}
	resp, err := send(req)
	if err != nil {
		return nil
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProblemBytes)) // so that the connection is reused
	_ = resp.Body.Close()
	return resp
}

// nodeOf returns the node that serves u, or nil, and the other nodes.
func (c *Client) nodeOf(u *url.URL) (node *url.URL, others []*url.URL) {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	for _, base := range slices.Concat(c.baseURLs, c.pair.discovered) {
		if node == nil && base.Scheme == u.Scheme && base.Host == u.Host && strings.HasPrefix(u.Path, strings.TrimSuffix(base.Path, "/")+"/") {
			node = base
			continue
		}
		others = append(others, base)
	}
	return node, others
}
