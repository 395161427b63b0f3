package server

import (
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/upload"
)

// Listener wraps l to count and bound connections. With secure, connections use TLS, and are closed
// without a response when rejected.
func (s *Server) Listener(l net.Listener, secure bool) net.Listener {
	if secure {
		return s.gate.Listener(l, func(net.Conn, error) {})
	}
	return s.gate.Listener(l, writeRefusal)
}

// writeRefusal writes a 503 response to a rejected connection. It does not block, because the response fits
// into the buffer of the socket.
func writeRefusal(nc net.Conn, reason error) {
	p, _ := problemOf(reason)
	p.Status, p.Title = http.StatusServiceUnavailable, statuses[jobs.CodeBusy].title
	b, err := encode(p)
	if err != nil {
		return
	}
	_ = nc.SetWriteDeadline(time.Now().Add(upload.DrainTimeout)) // on failure, the connection is closed at once anyway
	_, _ = fmt.Fprintf(nc, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: %s\r\nContent-Length: %s\r\nRetry-After: 1\r\nConnection: close\r\n\r\n%s",
		api.MediaProblem, strconv.Itoa(len(b)), b)
}
