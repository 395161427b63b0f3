package server

import (
	"net/http"
	"strings"

	"workmanager/web/api"
)

var (
	headerTrue       = []string{"true"}
	headerCatchingUp = []string{"catching-up"}
)

// markIfStale sets api.HeaderStale if this node cannot store its peer's changes, or is catching up. It is called just before
// the header is written, since the node may become stale during a long poll.
//
// The status and the body do not change: an error would end a client that has only this address, and could wait for the
// repair. But if the node cannot store, a client's connection closes. Through a TCP balancer, only a new connection can reach the peer.
func (w *response) markIfStale() {
	switch s := w.server; {
	case s.stale != nil && s.stale() != nil:
		w.Header()[api.HeaderStale] = headerTrue
		if !strings.HasPrefix(w.request.URL.Path, "/peer/") {
			w.Header().Set("Connection", "close")
		}
	case w.status == http.StatusServiceUnavailable:
		// Clients fail over anyway. With any value of the header, the Go client would first repeat the request.
	case s.isCatchingUp != nil && s.isCatchingUp():
		w.Header()[api.HeaderStale] = headerCatchingUp
	}
}
