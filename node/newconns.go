package node

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
)

// closeNewConnsAtShutdown makes s.Shutdown close the connections that have sent no request, such as the spare ones of
// a client's pool. Shutdown would wait for them, although it serves none of their requests.
func closeNewConnsAtShutdown(s *http.Server) {
	var conns sync.Map
	var isShuttingDown atomic.Bool

	s.ConnState = func(c net.Conn, state http.ConnState) {
		if state != http.StateNew {
			conns.Delete(c)
			return
		}
		conns.Store(c, nil)
		if isShuttingDown.Load() {
			_ = c.Close()
		}
	}

	s.RegisterOnShutdown(func() {
		isShuttingDown.Store(true)
		for c := range conns.Range {
			_ = c.(net.Conn).Close()
		}
	})
}
