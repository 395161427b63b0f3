package server_test

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/server"
	"workmanager/web/server/auth"
)

// With a foreign Host header, every route of a node without keys fails with a hint.
func TestForeignHost_isRejectedOnEveryRoute(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	var log bytes.Buffer
	h := server.NewWithStubs(server.Config{Limits: jobs.DefaultLimits(), Hosts: auth.NewHosts(false), Log: slog.New(slog.NewTextHandler(&log, nil))})
	s := serve(t, validated(t, h))
	ask := func(method, path, host string) answer {
		r, err := http.NewRequest(method, s.URL+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host
		resp, err := s.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return answer{resp.StatusCode, resp.Header, string(body)}
	}
	for _, pattern := range h.Patterns() {
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			method, path = "POST", pattern
		}
		path = strings.NewReplacer("{$}", "", "{id}", "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801", "{name}", "app.js", "{arch}", "amd64").Replace(path)
		a := ask(method, path, "evil.example:5000")
		if method == "HEAD" { // the response has no body
			if a.status != 421 {
				t.Errorf("%s: %d, want 421", pattern, a.status)
			}
			continue
		}
		a.refused(t, 421, jobs.CodeMisdirected, `"evil.example:5000"`, "--allow-host evil.example")
	}
	if a := ask("GET", "/healthz", "localhost:1"); a.status != 200 {
		t.Errorf("as localhost: %d %s", a.status, a.body)
	}
	if n := strings.Count(log.String(), "--allow-host"); n != 1 {
		t.Errorf("%d warnings logged, want one per minute: %s", n, &log)
	}
	// HTTP/1.0 has no Host; HTTP/1.1 may have an empty one.
	for _, head := range []string{"GET /healthz HTTP/1.0\r\n\r\n", "GET /healthz HTTP/1.1\r\nHost:\r\nConnection: close\r\n\r\n"} {
		got, err := io.ReadAll(raw(t, s, head))
		if err != nil || !strings.Contains(string(got), " 200 OK") {
			t.Errorf("%q: %v %q", head, err, got)
		}
	}
}
