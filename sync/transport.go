package sync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"workmanager/sync/wire"
)

// transport sends HTTP requests to the peer.
type transport struct {
	client *http.Client
	isTLS  bool
	caller caller // this node
	peer   *peerView
	dial   func(ctx context.Context, addr, node string) (net.Conn, error)

	isFallbackFirst atomic.Bool // see switchAddr
}

func newTransport(cfg Config, me wire.Identity, peer *peerView) *transport {
	from := caller{me.Node, me.Cluster, me.Store, me.Boot, [2]int{me.ProtoMin, me.ProtoMax}}
	t := &transport{isTLS: cfg.Dial != nil, caller: from, peer: peer, dial: cfg.Dial}
	if !t.isTLS {
		dialer := &net.Dialer{Timeout: dialTimeout, KeepAlive: 5 * time.Second}
		t.dial = func(ctx context.Context, addr, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", addr)
		}
	}
	t.client = &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: t.dialPeer, DialTLSContext: t.dialPeer,
			MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute, DisableCompression: true,
		},
	}
	return t
}

// ErrNoPeer means that the peer cannot be reached now.
var ErrNoPeer = errors.New("the peer is unreachable")

var errNotFoundAtPeer = errors.New("not found at the peer")

// call sends JSON to the peer and decodes the response. The error wraps ErrNoPeer if the peer is
// unreachable. The call ends early when the peer's feed stops arriving, so that a peer that hangs does not delay the failover.
func (t *transport) call(ctx context.Context, timeout time.Duration, method, path string, in, out any) error {
	addr := t.peer.peerAddr()
	if addr == "" || !t.peer.isUp() {
		return ErrNoPeer
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(t.peer.callContext(), cancel)()
	resp, err := t.send(ctx, method, t.url(addr, path), in)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoPeer, err)
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errNotFoundAtPeer
	case resp.StatusCode != http.StatusOK:
		return readRefusal(resp)
	}
	reply, err := io.ReadAll(io.LimitReader(resp.Body, maxReply))
	if err == nil {
		err = json.Unmarshal(reply, out)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoPeer, err)
	}
	return nil
}

// send makes a request to the peer, with in as its JSON body unless in is nil.
func (t *transport) send(ctx context.Context, method, url string, in any) (*http.Response, error) {
	var body []byte
	if in != nil {
		body = wire.EncodeBody(in)
	}
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("call the peer: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	return t.client.Do(req)
}

// url returns the URL of a route of the peer.
func (t *transport) url(addr, path string) string {
	if t.isTLS {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// readRefusal reads why a request was rejected.
func readRefusal(resp *http.Response) error {
	r, err := wire.DecodeRefusal(resp.Body)
	if err != nil {
		return fmt.Errorf("the peer responded with %s", resp.Status)
	}
	return &wire.Refusal{Code: clipText(r.Code), Detail: clipText(r.Detail)}
}

// clipText bounds how much a peer can write into our log.
func clipText(s string) string { return s[:min(len(s), 300)] }
