package web

import (
	"net/http"
	"time"

	"workmanager/web/api"
)

var headerTrue = []string{"true"}

// markIfStale sets api.HeaderStale if this node cannot store its peer's changes. It is called just before the header is
// written, since the node may become stale during a long poll.
//
// The status and the body do not change: an error would end a client that has only this address, and could wait for the
// repair. But a response that did not serve the client closes the connection. Through a TCP balancer, only a new
// connection can reach the peer.
func (w *response) markIfStale(status int) {
	if w.stale == nil || w.stale() == nil {
		return
	}

	w.Header()[api.HeaderStale] = headerTrue
	if status >= http.StatusInternalServerError || w.hasPollExpired() {
		w.Header().Set("Connection", "close")
	}
}

// hasPollExpired reports whether the request is a long poll whose wait has passed, which means that it found nothing.
func (w *response) hasPollExpired() bool {
	p := params{r: w.request}
	wait := p.wait()
	return wait > 0 && time.Since(w.start) >= wait
}
