package node

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"workmanager/web/server/auth"
)

// debugServer serves profiles of this process without authentication, and so listens on loopback
// only, separately from the API.
type debugServer struct {
	listener net.Listener
	server   *http.Server
}

// checkDebug rejects an address reachable from other machines.
func (c Config) checkDebug() error {
	if c.DebugListen == "" {
		return nil
	}
	if err := checkAddr("debug-listen", c.DebugListen, 0); err != nil {
		return err
	}
	host, _, _ := net.SplitHostPort(c.DebugListen) // checked above
	if ip := net.ParseIP(host); ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("--debug-listen must be a loopback address, such as 127.0.0.1:6060: %q given; for remote access use ssh -L", c.DebugListen)
	}
	return nil
}

// newDebug opens the listener; the result is nil without an address.
func newDebug(addr string) (*debugServer, error) {
	if addr == "" {
		return nil, nil
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s for profiles: %w", addr, err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return &debugServer{listener: l, server: &http.Server{Handler: loopbackHostOnly(mux), ReadHeaderTimeout: 10 * time.Second}}, nil
}

// loopbackHostOnly rejects requests for other host names, to prevent DNS rebinding.
func loopbackHostOnly(h http.Handler) http.Handler {
	loopback := auth.NewHosts(false)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !loopback.Allow(r.Host) {
			http.Error(w, "profiles are served on loopback only", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// run serves until close. d may be nil.
func (d *debugServer) run() error {
	if d == nil {
		return nil
	}
	if err := d.server.Serve(d.listener); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve profiles: %w", err)
	}
	return nil
}

func (d *debugServer) close() {
	if d != nil {
		_ = d.server.Close() // interrupts running profiles
	}
}
