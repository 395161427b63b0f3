package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/ctxtime"
)

// A hung node accepts connections but does not respond, just like a busy node or a long
// poll. So while a request waits, the client probes the health route of the other nodes.
// If another node responds and the request's node does not, the request fails over.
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
	if clone.Transport == nil {
		clone.Transport = http.DefaultTransport
	}
	clone.Transport = &hangDetector{c: c, next: clone.Transport}
	return &clone
}

func (w *hangDetector) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(probeAfter, func() { w.probe(ctx, req.URL, cancel) })
	stop := func() {
		timer.Stop()
		cancel(nil)
	}
	resp, err := w.next.RoundTrip(req.WithContext(ctx))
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

// hangCause returns errNodeHung if a probe cancelled the request, and err otherwise.
func hangCause(ctx context.Context, err error) error {
	if errors.Is(context.Cause(ctx), errNodeHung) {
		return errNodeHung
	}
	return err
}

// probe cancels a request whose node hangs, and returns when the request ends.
func (w *hangDetector) probe(ctx context.Context, at *url.URL, cancel context.CancelCauseFunc) {
	for wait := probeAfter; ctx.Err() == nil; wait = min(2*wait, probeMaxInterval) {
		node, others := w.c.nodeOf(at)
		if node == nil || len(others) == 0 {
			return
		}
		if w.isHung(ctx, node, others) {
			cancel(errNodeHung)
			return
		}
		_ = ctxtime.Sleep(ctx, wait)
	}
}

// isHung reports whether another node responds while node does not.
func (w *hangDetector) isHung(ctx context.Context, node *url.URL, others []*url.URL) bool {
	begin := time.Now()
	if !w.anyResponds(ctx, others) {
		return false
	}
	probeCtx, cancel := context.WithTimeout(ctx, probeGrace+2*time.Since(begin))
	defer cancel()
	return !w.responds(probeCtx, node) && ctx.Err() == nil
}

// anyResponds reports whether any of the nodes responds within probeTimeout.
func (w *hangDetector) anyResponds(ctx context.Context, nodes []*url.URL) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	results := make(chan bool, len(nodes))
	for _, u := range nodes {
		go func() { results <- w.responds(ctx, u) }()
	}
	for range nodes {
		if <-results {
			return true
		}
	}
	return false
}

// responds reports whether a node responds, with any status.
func (w *hangDetector) responds(ctx context.Context, base *url.URL) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath(healthPath).String(), http.NoBody)
	if err != nil {
		return false
	}
	resp, err := w.next.RoundTrip(req)
	if err != nil {
		return false
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProblemBytes)) // so that the connection is reused
	_ = resp.Body.Close()
	return true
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
