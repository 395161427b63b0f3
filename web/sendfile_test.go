package web

import (
	"context"
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"workmanager/jobs"
)

// hangingUp is a client that closes its connection when it has so many bytes.
type hangingUp struct {
	*httptest.ResponseRecorder
	after int
	close func()
}

func (h hangingUp) Write(b []byte) (int, error) {
	defer h.Flush()
	return h.ResponseRecorder.Write(b)
}

func (h hangingUp) Flush() {
	if h.Body.Len() >= h.after {
		h.close()
	}
}

// TestSendFile: a worker that hangs up as soon as it has its input, as curl does, keeps its job.
func TestSendFile(t *testing.T) {
	for _, c := range [][2]int{{0, 0}, {1, 1}, {100_000, 100_000}, {100_000, 10}} {
		size, after := c[0], c[1]
		var f jobs.File
		f.Size, f.Body = int64(size), struct {
			io.ReadSeeker
			io.Closer
		}{ReadSeeker: strings.NewReader(strings.Repeat("x", size))}
		ctx, cancel := context.WithCancel(t.Context())
		got := sendFile(hangingUp{httptest.NewRecorder(), after, cancel}, httptest.NewRequestWithContext(ctx, "POST", "/", nil), &f)
		if want := after == size; got != want {
			t.Errorf("the client left after %d of %d bytes: delivered = %v, want %v", after, size, got, want)
		}
	}
}
