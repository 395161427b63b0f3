package server_test

import (
	"bufio"
	"context"
	"crypto/sha512"
	"io"
	"net/http"
	"os"
	"testing"

	"workmanager/jobs"
)

// valueOf is the value of one iteration.
func valueOf(data string) string { return jobs.Value(sha512.Sum512([]byte(data))).String() }

func readFile(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func newRequest(ctx context.Context, t testing.TB, method, url string, body io.Reader) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func readResponse(t testing.TB, conn io.Reader) *http.Response {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}
