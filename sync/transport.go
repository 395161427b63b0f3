package sync

import (
	"context"
	"net"
	"net/http"
	"time"

	"workmanager/sync/wire"
)

// transport sends HTTP requests to the peer.
type transport struct {
	client *http.Client
	isTLS  bool
	caller caller // this node
	peer   *peerView
}

func newTransport(cfg Config, me wire.Identity, peer *peerView) *transport {
	dial := &net.Dialer{Timeout: dialTimeout, KeepAlive: 5 * time.Second}
	client := &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: dial.DialContext, MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute, DisableCompression: true,
			DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return cfg.Dial(ctx, addr, peer.peerName())
			},
		},
	}
	from := caller{me.Node, me.Cluster, me.Store, me.Boot, [2]int{me.ProtoMin, me.ProtoMax}}
	return &transport{client: client, isTLS: cfg.Dial != nil, caller: from, peer: peer}
}
