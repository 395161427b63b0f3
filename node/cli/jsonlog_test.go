package cli

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
)

// net/http writes to package log when a server sends bytes after its response.
func TestJSONLog_includesTheOutputOfLibraries(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // unread bytes would reset the connection
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\nextra") // the worker retries
	}))
	defer s.Close()
	cmd := exec.Command("workmanager", "worker", "--log-format", "json", "--cores", "1", "--cutoff-timeout", "1m", "--node", s.URL)
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	}()
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		var record struct{ Level, Msg string }
		if err := json.Unmarshal(lines.Bytes(), &record); err != nil {
			t.Fatalf("not JSON: %s", lines.Text())
		}
		if record.Level == "WARN" && strings.HasPrefix(record.Msg, "Unsolicited response") {
			return
		}
	}
	t.Error("the message of net/http is not in the log")
}
