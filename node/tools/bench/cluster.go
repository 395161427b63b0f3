package bench

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

// This file starts the nodes and workers of a benchmark part, and sends them requests.

// credentials authenticate a client to the nodes of one benchmark.
type credentials struct {
	token  string
	tls    *tls.Config
	client *http.Client
}

// createKeys creates the keys of the nodes a and b, and sets the credentials.
func (b *programBench) createKeys(ctx context.Context) error {
	if _, err := measure(b.command(ctx, "", b.Binary, "init", "--out", "keys", "--node", "a=127.0.0.1", "--node", "b=127.0.0.1")); err != nil {
		return err
	}
	settings, err := os.ReadFile(filepath.Join(b.Dir, "keys", "client.env"))
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(filepath.Join(b.Dir, "keys", "ca.crt"))
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(string(settings), "WORKMANAGER_TOKEN=")
	b.token, _, _ = strings.Cut(rest, "\n")
	b.env = append(b.env, "WORKMANAGER_CA=keys/ca.crt", "WORKMANAGER_TOKEN="+b.token)
	b.tls = &tls.Config{RootCAs: x509.NewCertPool(), CurvePreferences: []tls.CurveID{tls.X25519}} // the cheapest handshake
	b.tls.RootCAs.AppendCertsFromPEM(ca)
	b.client = &http.Client{Transport: &http.Transport{TLSClientConfig: b.tls, MaxIdleConnsPerHost: 16}}
	return nil
}

// startNode starts the node a or b on the data directory dir. The limits per caller are lifted,
// since all slots share one address and one token.
func (b *programBench) startNode(ctx context.Context, name, dir string, args ...string) (n *child, gossipAddr string, err error) {
	if b.client == nil {
		if err := b.createKeys(ctx); err != nil {
			return nil, "", err
		}
	}
	args = append([]string{"--keys", "keys/" + name, "--data-dir", dir,
		"--rate", "0", "--max-connections", "0", "--max-waiters", "1000000", "--max-input-bytes", "4GiB"}, args...)
	return b.launchNode(ctx, "https", args...)
}

// launchNode starts a node without hash workers on free ports.
func (b *programBench) launchNode(ctx context.Context, scheme string, args ...string) (n *child, gossipAddr string, err error) {
	args = append([]string{"node", "--workers", "0"}, args...)
	for range 3 { // another process may take a free port first
		if gossipAddr, err = freeAddr(); err != nil {
			break
		}
		if n, err = startServer(b.command(ctx, "", b.Binary, append(args, "--gossip", gossipAddr)...), b.client, scheme); err == nil {
			b.watch(n)
			break
		}
	}
	return n, gossipAddr, err
}

// waitInSync waits until each node replicates from its peer.
func (b *programBench) waitInSync(ctx context.Context, nodes []*child) error {
	return waitUntil(ctx, "nodes were in sync", len(nodes), func() (inSync int64) {
		for _, node := range nodes {
			if b.status(ctx, node).Peer.Session == "sync" {
				inSync++
			}
		}
		return inSync
	})
}

// status returns the status of a node, or the zero value if the request fails.
func (b *programBench) status(ctx context.Context, node *child) (status api.Status) {
	if reply, err := b.request(ctx, http.MethodGet, node.url+"/v1/status", "", ""); err == nil {
		_ = json.Unmarshal(reply, &status)
	}
	return status
}

// watch makes the benchmark wait for a process, and fail if the process fails.
func (b *programBench) watch(c *child) {
	b.running.Go(func() {
		if err := c.wait(); err != nil {
			b.fail(err)
		}
	})
}

// runOnWorker runs a command on a new worker. The run connects to runURL and the worker to workerURL,
// which must lead to the same node.
func (b *programBench) runOnWorker(ctx context.Context, runURL, workerURL, cores, stdin string, args ...string) (run, worker usage, err error) {
	w, err := start(b.command(ctx, "", b.Binary, "worker", "--programs", "--cores", cores, "--node", workerURL))
	if err != nil {
		return run, worker, err
	}
	b.watch(w)
	run, err = measure(b.command(ctx, stdin, b.Binary, append([]string{"run", "--node", runURL, "--elsewhere"}, args...)...))
	if err == nil {
		err = w.stop()
		worker = w.usage
	}
	return run, worker, err
}

// request returns the body of a successful response.
func (b *programBench) request(ctx context.Context, method, url, contentType, body string) ([]byte, error) {
	_, reply, err := b.send(ctx, method, url, contentType, body)
	return reply, err
}

// send returns the header and body of a successful response.
func (b *programBench) send(ctx context.Context, method, url, contentType, body string) (http.Header, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	if b.token != "" {
		req.Header.Set("Authorization", "Bearer "+b.token)
	}
	req.Header.Set("Content-Type", contentType)
	res, err := b.client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	reply, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, url, res.Status, reply)
	}
	return res.Header, reply, err
}

// submitBatch submits n program jobs with different arguments.
func (b *programBench) submitBatch(ctx context.Context, node *child, n int) error {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, `{"kind":"simulated","run":"bench","data":"","args":["%d","%d"]}`+"\n", node.cmd.Process.Pid, i)
	}
	reply, err := b.request(ctx, http.MethodPost, node.url+"/v1/jobs/batch", "application/x-ndjson", lines.String())
	if got := bytes.Count(reply, []byte(`"id"`)); err == nil && got != n {
		err = fmt.Errorf("the node accepted %d of %d jobs: %.300s", got, n, reply)
	}
	return err
}

// relay forwards connections to a node, and counts the bytes of both directions.
func (b *programBench) relay(ctx context.Context, node *child, count *byteCounter) (url string, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	b.running.Go(func() {
		for {
			clientConn, err := l.Accept()
			if err != nil {
				return
			}
			nodeConn, err := net.Dial("tcp", strings.TrimPrefix(node.url, "https://"))
			if err != nil {
				_ = clientConn.Close() // the worker retries
				continue
			}
			// The end of either direction closes both.
			b.running.Go(func() {
				defer nodeConn.Close()
				_, _ = io.Copy(nodeConn, io.TeeReader(clientConn, count))
			})
			b.running.Go(func() {
				defer clientConn.Close()
				_, _ = io.Copy(clientConn, io.TeeReader(nodeConn, count))
			})
		}
	})
	return "https://" + l.Addr().String(), nil
}

// byteCounter counts the bytes written to it.
type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

// waitUntil polls progress until the result reaches want. It fails after a minute without progress.
func waitUntil(ctx context.Context, what string, want int, progress func() int64) error {
	for last, at := int64(0), time.Now(); ; {
		switch now := progress(); {
		case now >= int64(want):
			return nil
		case now > last:
			last, at = now, time.Now()
		case time.Since(at) > time.Minute:
			return fmt.Errorf("no progress for a minute after %d of %d %s", now, want, what)
		}
		if err := ctxtime.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}
