package web

import (
	"strings"

	"workmanager/web/api"
)

var headerTrue = []string{"true"}

// markIfStale sets api.HeaderStale if this node cannot store its peer's changes. It is called just before the header is
// written, since the node may become stale during a long poll.
//
// The status and the body do not change: an error would end a client that has only this address, and could wait for the
// repair. But a client's connection closes. Through a TCP balancer, only a new connection can reach the peer.
func (w *response) markIfStale() {
	if w.stale == nil || w.stale() == nil {
		return
	}

	w.Header()[api.HeaderStale] = headerTrue
	if !strings.HasPrefix(w.request.URL.Path, "/peer/") {
		w.Header().Set("Connection", "close")
	}
}
