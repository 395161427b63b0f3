package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
)

const (
	// idleInterval is the period without requests after which a dashboard releases the node.
	idleInterval = time.Second
	// connectTimeout bounds a browser's wait for a node that another host or process keeps locked.
	connectTimeout = 5 * time.Second
	headerTimeout  = 10 * time.Second
	// readAttempts is how often a GET is sent if the node closes the connection without a response.
	readAttempts = 3
)

// LoopbackAddress parses the address of a dashboard: PORT, or HOST:PORT on loopback.
func LoopbackAddress(text string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = "localhost", text
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, errors.New("give PORT or HOST:PORT, as in 8080 or 127.0.0.1:8080")
	}
	// The URL needs a literal address: for localhost, a browser may try ::1, where another user can listen.
	if strings.EqualFold(host, "localhost") {
		host = "127.0.0.1"
	}
	addr, err := netip.ParseAddr(host)
	if err != nil || !addr.IsLoopback() {
		local := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(cmp.Or(number, 8080)))
		return netip.AddrPort{}, fmt.Errorf("the dashboard has no TLS and serves only on loopback; use --listen %d, and on the browser's machine: %s", local.Port(), TunnelCommand(local))
	}
	return netip.AddrPortFrom(addr.Unmap(), uint16(number)), nil
}

// TunnelCommand returns the ssh command that makes the dashboard at addr reachable from another machine.
func TunnelCommand(addr netip.AddrPort) string {
	return fmt.Sprintf("ssh -N -L %d:%s %s", addr.Port(), addr, cmp.Or(ownRecord().host, "HOST"))
}

// Dashboard serves the private node's pages and API to the user's browser, after login (authGate). Each
// request is forwarded to whichever process hosts the node. A Dashboard uses the state directory only
// while a browser is connected, and then hosts the node if no other process does.
type Dashboard struct {
	node                         *Node
	transport                    http.RoundTripper
	idleInterval, connectTimeout time.Duration

	// busy is held for reading by each forwarded request, and for writing while the node is released.
	busy         sync.RWMutex
	requestEnded chan struct{} // capacity 1; signalled when a request ends
}

// NewDashboard returns a Dashboard for n, which nothing else in this process may use.
func NewDashboard(n *Node) *Dashboard {
	d := &Dashboard{node: n, idleInterval: idleInterval, connectTimeout: connectTimeout, requestEnded: make(chan struct{}, 1)}
	// Without keep-alives there are no spare connections, which would delay the exit of a hosting run.
	d.transport = countingTransport{&http.Transport{DialContext: d.dial, DisableKeepAlives: true, DisableCompression: true}, n}
	return d
}

// Serve serves on l until ctx is done. It calls onURL with a login URL that works only once, and calls it again with a
// new URL each time one is used.
func (d *Dashboard) Serve(ctx context.Context, l net.Listener, onURL func(url string)) error {
	errorLog := slog.NewLogLogger(d.node.cfg.Log.Handler(), slog.LevelDebug)
	proxy := &httputil.ReverseProxy{Transport: roundTripper(d.roundTrip), ErrorLog: errorLog, ErrorHandler: refuseUnavailable,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost"
			r.Out.Header.Del("Cookie")
		},
	}
	onToken := func(token string) { onURL(fmt.Sprintf("http://%s/?token=%s", l.Addr(), token)) }
	g := newAuthGate(d.trackRequests(proxy), onToken)
	onToken(g.token)

	server := &http.Server{Handler: g, ReadHeaderTimeout: headerTimeout, ErrorLog: errorLog}
	ctx, cancel := context.WithCancel(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	background.Go(func() {
		d.releaseWhenIdle(ctx)
		_ = server.Close() // event streams never end, so there is nothing to wait for
	})
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the dashboard: %w", err)
	}
	return nil
}

func (d *Dashboard) trackRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.busy.RLock()
		defer d.busy.RUnlock()
		defer func() {
			select {
			case d.requestEnded <- struct{}{}:
			default:
			}
		}()
		next.ServeHTTP(w, r)
	})
}

// releaseWhenIdle releases the node after each idleInterval without a request, until ctx is done. It keeps
// doing so while idle, because Resume or an abandoned dial can start the node without a request.
func (d *Dashboard) releaseWhenIdle(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.requestEnded:
		case <-time.After(d.idleInterval):
			if d.busy.TryLock() {
				d.node.release()
				d.busy.Unlock()
			}
		}
	}
}

func (d *Dashboard) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.connectTimeout)
	defer cancel()
	conn, err := d.node.connect(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		d.node.mu.Lock()
		defer d.node.mu.Unlock()
		err = errors.New(cmp.Or(d.node.lastNotice, "timed out connecting"))
	}
	if err != nil {
		return nil, connectError{err}
	}
	return conn, nil
}

// connectError is a failure to connect to the node, which roundTrip does not retry.
type connectError struct{ error }

// roundTrip repeats a GET that was lost while the node moved to another process, since a page cannot recover from a
// missing script.
func (d *Dashboard) roundTrip(r *http.Request) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		resp, err := d.transport.RoundTrip(r)
		if err == nil || attempt == readAttempts || r.Method != http.MethodGet || r.Context().Err() != nil || errors.As(err, new(connectError)) {
			return resp, err
		}
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func refuseUnavailable(w http.ResponseWriter, r *http.Request, err error) {
	w.Header().Set("Retry-After", "2")
	w.Header().Set("Refresh", "2") // reloads the error page
	refuse(w, r, http.StatusServiceUnavailable, jobs.CodeUnavailable, fmt.Sprintf("The private node is unavailable: %v.", err))
}
