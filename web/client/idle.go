package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync/atomic"
)

// idleCloser is a transport that closes the client's idle connections when a reused one times out. A NAT that has silently
// forgotten one has probably forgotten the others, and each would cost another timeout. net/http cannot close
// those to only one address.
type idleCloser struct {
	c    *Client
	next http.RoundTripper
}

func (c *Client) withIdleCloser(h *http.Client) *http.Client {
	clone := *h
	if clone.Transport == nil {
		clone.Transport = http.DefaultTransport
	}
	clone.Transport = &idleCloser{c: c, next: clone.Transport}
	return &clone
}

func (t *idleCloser) RoundTrip(req *http.Request) (*http.Response, error) {
	var isReused atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { isReused.Store(info.Reused) }}
	ctx := httptrace.WithClientTrace(req.Context(), trace)

	resp, err := t.next.RoundTrip(req.WithContext(ctx))
	if err != nil && isReused.Load() && hasTimedOut(ctx, err) {
		t.c.closeIdleConnections()
	}
	return resp, err
}

// CloseIdleConnections is called by http.Client.
func (t *idleCloser) CloseIdleConnections() {
	(&http.Client{Transport: t.next}).CloseIdleConnections()
}

// hasTimedOut reports whether a request, which has failed with err, got no response in time.
func hasTimedOut(ctx context.Context, err error) bool {
	cause := context.Cause(ctx)
	return os.IsTimeout(cmp.Or(ctx.Err(), err)) || errors.Is(cause, errPollTimeout) || errors.Is(cause, errNodeHung)
}

// closeIdleConnections closes the idle connections of both pools. directHTTP shares the pool of longPollHTTP.
func (c *Client) closeIdleConnections() {
	c.shortHTTP.CloseIdleConnections()
	c.longPollHTTP.CloseIdleConnections()
}
