package server

import (
	"context"
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"workmanager/jobs"
)

// disconnectingWriter simulates a client that disconnects after a given number of bytes.
type disconnectingWriter struct {
	*httptest.ResponseRecorder
	after int
	close func()
}

func (h disconnectingWriter) Write(b []byte) (int, error) {
	defer h.Flush()
	return h.ResponseRecorder.Write(b)
}

func (h disconnectingWriter) Flush() {
	if h.Body.Len() >= h.after {
		h.close()
	}
}

// A worker that disconnects right after receiving its input, as curl does, keeps its lease.
func TestSendFile_reportsCompleteDelivery(t *testing.T) {
	for _, c := range [][2]int{{0, 0}, {1, 1}, {100_000, 100_000}, {100_000, 10}} {
		size, after := c[0], c[1]
		var f jobs.File
		f.Size, f.Body = int64(size), struct {
			io.ReadSeeker
			io.Closer
		}{ReadSeeker: strings.NewReader(strings.Repeat("x", size))}
		ctx, cancel := context.WithCancel(t.Context())
		got := sendFile(disconnectingWriter{httptest.NewRecorder(), after, cancel}, httptest.NewRequestWithContext(ctx, "POST", "/", nil), &f)
		if want := after == size; got != want {
			t.Errorf("the client left after %d of %d bytes: delivered = %v, want %v", after, size, got, want)
		}
	}
}
