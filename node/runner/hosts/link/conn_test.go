package link

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// bareConn returns a pipeConn without keepalives.
func bareConn(r io.Reader, w io.Writer) *pipeConn {
	c := &pipeConn{r: bufio.NewReader(r), w: w}
	c.ctx, c.close = context.WithCancelCause(context.Background())
	return c
}

func TestPipeConn_packetsEndWithNewlineAndKeepData(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	var wire, sent bytes.Buffer
	sender := bareConn(nil, &wire)
	for _, size := range []int{0, 1, 10, 0, 0, 4096, maxPacket, maxPacket + 1, 0} {
		b := make([]byte, size)
		source.Read(b)
		sent.Write(b)
		if n, err := sender.Write(b); n != size || err != nil || !bytes.HasSuffix(wire.Bytes(), []byte("\n")) {
			t.Fatalf("Write of %d bytes = %d, %v, or no newline", size, n, err)
		}
	}
	if got, err := io.ReadAll(bareConn(iotest.HalfReader(&wire), nil)); err != nil || !bytes.Equal(got, sent.Bytes()) {
		t.Errorf("read %d bytes that differ from the %d sent: %v", len(got), sent.Len(), err)
	}
}

func TestPipeConn_badInputClosesWithCause(t *testing.T) {
	for wire, want := range map[string]error{
		"":                                  errClosed,
		"\x00\x00":                          errClosed,
		"\x00\x00\x00\x05ab":                errClosed,
		"\x00\x00\x00\x01ab\n":              errBadFraming,
		"\x00\x00\x00\x00\nYou have mail\n": errBadFraming,
	} {
		c := bareConn(strings.NewReader(wire), nil)
		if io.Copy(io.Discard, c); context.Cause(c.ctx) != want {
			t.Errorf("%q: closed with %v, want %v", wire, context.Cause(c.ctx), want)
		}
	}
}

func TestPipeConn_onlyUnexpectedSilenceCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer w.Close()
		peer := newPipeConn(t.Context(), nil, w)
		peer.isTimeoutDisabled.Store(true) // it has no input
		c := newPipeConn(t.Context(), bufio.NewReader(r), io.Discard)
		go io.Copy(io.Discard, c)
		time.Sleep(time.Minute)
		if c.ctx.Err() != nil || peer.ctx.Err() != nil {
			t.Fatalf("an idle link closed: %v, %v", context.Cause(c.ctx), context.Cause(peer.ctx))
		}
		peer.Close()
		began := time.Now()
		<-c.ctx.Done()
		if d := time.Since(began); context.Cause(c.ctx) != errLinkTimeout || d < 5*time.Second || d > 10*time.Second {
			t.Errorf("closed after %v with %v", d, context.Cause(c.ctx))
		}
	})
}
