package client_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/service/keys/keystest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// The proxy forwards a request only when its body has ended, and the caller waits for each outcome.
func TestBatch_worksThroughBufferingProxy(t *testing.T) {
	t.Parallel()
	node := &batchNode{accepted: map[string]int{}, cutAfter: func(int) int { return 0 }}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			r.Body = io.NopCloser(bytes.NewReader(body))
			node.ServeHTTP(w, r)
		}
	}))
	defer proxy.Close()
	c := &client.Client{URLs: []string{proxy.URL}, Rounds: 1}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const count = 2
	answered := make(chan struct{}, count)
	batch := func(yield func(client.Submission) bool) {
		for s := range submissions(count) {
			yield(s)
			select {
			case <-answered:
			case <-ctx.Done():
			}
		}
	}
	got := int64(0)
	for s, err := range c.Batch(ctx, batch, jobs.AckDefault) {
		got++
		if err != nil || s.Line != got || s.Existed {
			t.Fatalf("outcome %d: %+v, %v", got, s, err)
		}
		answered <- struct{}{}
	}
	if got != count {
		t.Errorf("%d outcomes, want %d", got, count)
	}
}

// The client trusts only the proxy's certificate, and learns the address of a node with another.
func TestFindPeer_unverifiedPeerDoesNotEndRetries(t *testing.T) {
	t.Parallel()
	for name, isUpAtLookup := range map[string]bool{"up": true, "down": false} {
		t.Run(name, func(t *testing.T) {
			var isUp atomic.Bool
			isUp.Store(isUpAtLookup)
			cert := keystest.Issue(t, nil, keystest.Node("b"), nil)
			peer := httptest.NewUnstartedServer(http.NotFoundHandler())
			peer.Config.ErrorLog = log.New(io.Discard, "", 0)
			peer.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
				if !isUp.Load() {
					return nil, io.EOF
				}
				return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert.Raw}, PrivateKey: cert.Key}}}, nil
			}}
			peer.StartTLS()
			defer peer.Close()
			var calls atomic.Int64
			proxy := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/programs" && calls.Add(1) <= 2 {
					w.WriteHeader(http.StatusBadGateway)
					return
				}
				var s api.Status
				s.Peer.API = peer.Listener.Addr().String()
				_ = json.NewEncoder(w).Encode(s) // the client notices
			}))
			defer proxy.Close()
			c := &client.Client{URLs: []string{proxy.URL}, HTTP: proxy.Client(), Rounds: 3, WaitMin: time.Millisecond, WaitMax: time.Millisecond}
			defer c.FindPeer(t.Context())()
			isUp.Store(true)
			if _, err := c.Programs(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}
