package client_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// nat dials a node that responds after 100 ms.
type nat struct {
	dials     atomic.Int64
	forgotten atomic.Int64 // connections up to this number lose their requests
	lost      atomic.Int64
}

func (n *nat) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	number := n.dials.Add(1)
	go func() {
		defer far.Close()
		for requests := bufio.NewReader(far); ; {
			if _, err := http.ReadRequest(requests); err != nil {
				return
			}
			if number <= n.forgotten.Load() {
				n.lost.Add(1)
				continue
			}
			time.Sleep(100 * time.Millisecond)
			_, _ = io.WriteString(far, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
		}
	}()
	return near, nil
}

func TestTimeout_closesTheOtherIdleConnections(t *testing.T) {
	const idle = 4
	for name, tc := range map[string]struct{ wait, headerTimeout time.Duration }{
		"request":   {0, 15 * time.Second},
		"long poll": {time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var n nat
				transport := &http.Transport{DialContext: n.dial, MaxIdleConnsPerHost: idle, ResponseHeaderTimeout: tc.headerTimeout}
				c := &client.Client{URLs: []string{"a"}, HTTP: &http.Client{Transport: transport}}
				defer c.Close()
				read := func() {
					if _, err := c.Results(t.Context(), jobs.ResultsQuery{Wait: tc.wait}); err != nil {
						t.Error(err)
					}
				}

				var reads sync.WaitGroup
				for range idle {
					reads.Go(read)
				}
				reads.Wait()
				n.forgotten.Store(idle)

				start := time.Now()
				read()
				if n.lost.Load() != 1 || n.dials.Load() != idle+1 {
					t.Errorf("got %d lost requests and %d connections in %v, want 1 and %d", n.lost.Load(), n.dials.Load(), time.Since(start), idle+1)
				}
			})
		})
	}
}
