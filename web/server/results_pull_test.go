package server_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"testing"

	"workmanager/jobs"
)

// Results count as delivered only if the whole response was written to a connected client.
func TestPull_interruptedResponseIsRedelivered(t *testing.T) {
	t.Parallel()
	const many = 90_000 // 17 MB, more than the socket buffers hold
	found := make([]jobs.Result, many)
	settled := make(chan bool, 1)
	called, answers := make(chan struct{}, 1), make(chan struct{}, 1)
	f := &fake{settled: func(written bool) { settled <- written }}
	f.consume = func(top int, _ string) ([]jobs.Result, error) {
		called <- struct{}{}
		<-answers
		return found[:top], nil
	}
	s := serve(t, f.server(t))
	for _, top := range []string{"5", "90000"} {
		answers <- struct{}{}
		if a := send(t, s, "POST", "/pullCompleted?consume=1&top="+top, nil); a.status != 200 || !bytes.HasSuffix([]byte(a.body), []byte("]")) {
			t.Errorf("consume %s: %d", top, a.status)
		}
		<-called
		if !<-settled {
			t.Errorf("a complete response with %s results counts as not written", top)
		}
	}

	// A client that reads only the start of the response.
	conn, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answers <- struct{}{}
	if _, err := io.WriteString(conn, "POST /pullCompleted?consume=1&top=90000 HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	<-called
	if <-settled {
		t.Error("an interrupted response counts as written")
	}

	// A client that disconnects before the response.
	ctx, cancel := context.WithCancel(t.Context())
	gone := make(chan struct{})
	f.gone = func(ctx context.Context) { <-ctx.Done(); close(gone) }
	go func() {
		<-called
		cancel()
		<-gone
		answers <- struct{}{}
	}()
	if _, err := trySend(ctx, s, "POST", "/pullCompleted?consume=1&top=5", nil); err == nil {
		t.Error("a cancelled request got a response")
	}
	if <-settled {
		t.Error("a response to a disconnected client counts as written")
	}
}
