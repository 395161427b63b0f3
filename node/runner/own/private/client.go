package private

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/client"
)

const (
	// While a request is pending, the node is probed every probeInterval and has probeTimeout to
	// respond. Connecting alone proves nothing, because the kernel accepts connections even for a stopped process.
	probeInterval = 400 * time.Millisecond
	probeTimeout  = time.Second
)

// Client returns a client for the private node: the user's own node, which runs inside whichever
// process needed it first (the hosting process) and listens on a Unix socket.
func (n *Node) Client() *client.Client {
	t := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := n.connect(ctx)
			if err != nil && ctx.Err() == nil {
				err = &client.Trouble{Err: err, Next: Hint}
			}
			return conn, err
		},
		MaxIdleConnsPerHost: 64, DisableCompression: true,
		ExpectContinueTimeout: time.Second, // lets a refusal arrive before the body is sent
	}
	return &client.Client{URLs: []string{"http://localhost"}, HTTP: &http.Client{Transport: countingTransport{t, n}}}
}

// countingTransport counts the requests that wait for a response, in Node.pending.
type countingTransport struct {
	*http.Transport
	node *Node
}

func (t countingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	t.node.pending.Add(1)
	defer t.node.pending.Add(-1)
	return t.Transport.RoundTrip(req)
}

// watchResponses prints a notice naming an unresponsive hosting process, until the Node is closed.
func (n *Node) watchResponses() {
	for ctxtime.Sleep(n.closing, probeInterval) == nil {
		n.mu.Lock()
		isClient := n.hostedNode == nil && !n.isSuspended
		n.mu.Unlock()
		if !isClient || n.pending.Load() == 0 {
			continue
		}
		began := time.Now()
		err := n.probe()
		n.mu.Lock()
		if err == nil {
			n.lastNotice = ""
		} else if errors.Is(err, os.ErrDeadlineExceeded) && time.Since(began) < 2*probeTimeout {
			// A probe that took much longer than its timeout would show that this process was stopped, not the node.
			n.notice("waiting for the private node, which does not respond: it runs in " + n.describeHost())
		}
		n.mu.Unlock()
	}
}

func (n *Node) probe() error {
	conn, err := net.Dial("unix", n.socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(n.closing, func() { _ = conn.Close() })()
	if err = conn.SetDeadline(time.Now().Add(probeTimeout)); err == nil {
		_, err = io.WriteString(conn, "GET /healthz HTTP/1.0\r\n\r\n")
	}
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err
}
