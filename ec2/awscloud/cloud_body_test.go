package awscloud

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
)

// shortBody fails reads after Close, like a request body of the SDK.
type shortBody struct {
	io.Reader
	closed bool
}

func (b *shortBody) Close() error { b.closed = true; return nil }

func (b *shortBody) Read(p []byte) (int, error) {
	if b.closed {
		return 0, io.ErrClosedPipe
	}
	return b.Reader.Read(p)
}

// closingClient closes the request body before reading it, as can happen with the SDK.
type closingClient struct{ got string }

func (e *closingClient) Do(r *http.Request) (*http.Response, error) {
	_ = r.Body.Close()
	b, err := io.ReadAll(r.Body)
	e.got = string(b)
	if err == nil && r.ContentLength != int64(len(b)) {
		err = io.ErrUnexpectedEOF
	}
	return nil, err
}

func TestBufferedBody_survivesEarlyClose(t *testing.T) {
	text := strings.Repeat("Action=DescribeInstances&", 1000)
	body := &shortBody{Reader: bytes.NewReader([]byte(text))}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1/", body)
	if err != nil {
		t.Fatal(err)
	}
	var sent closingClient
	if _, err := (bufferedBody{&sent}).Do(r); err != nil || sent.got != text || !body.closed {
		t.Errorf("a body that is closed early: %d of %d bytes, %v", len(sent.got), len(text), err)
	}
}
