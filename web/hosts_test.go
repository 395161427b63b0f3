package web_test

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web"
)

// TestHosts: the names that a web page from elsewhere can have are refused.
func TestHosts(t *testing.T) {
	t.Parallel()
	laptop := web.NewHosts(false, "127.0.0.1:5000", "queue.example.com", "*.Lab.example.com", "10.0.0.9", "")
	network := web.NewHosts(true, "build1.example.com:5000", "[fd00::7]")
	for _, row := range []struct {
		host            string
		laptop, network bool
	}{
		{"localhost", true, true}, {"localhost:5000", true, true}, {"LocalHost.:80", true, true}, {"wm.localhost:5000", true, true},
		{"127.0.0.1", true, true}, {"127.0.0.1:5000", true, true}, {"127.9.8.7:1", true, true}, {"[::1]", true, true}, {"[::1]:5000", true, true},
		{"[::ffff:127.0.0.1]:5000", true, true}, {"", true, true},

		{"evil.example", false, false}, {"evil.example:5000", false, false}, {"localhost.evil.example:5000", false, false},
		{"127.0.0.1.evil.example", false, false}, {"evil-localhost.com", false, false}, {"xn--lcalhost-6bg.com", false, false},
		{"localhost:5000.evil.example", false, false}, {"127.0.0.1:5000@evil.example", false, false}, {"1.evil.local.example", false, false},

		{"queue.example.com:443", true, false}, {"QUEUE.example.com.", true, false}, {"other.example.com", false, false},
		{"a.lab.example.com", true, false}, {"a.b.lab.example.com:1", true, false}, {"lab.example.com", false, false}, {"evillab.example.com", false, false},
		{"10.0.0.9:5000", true, true},

		// On a network people use the names that it has, and all addresses.
		{"192.168.1.7:8080", false, true}, {"0.0.0.0:5000", false, true}, {"[fe80::1]:5000", false, true}, {"[fd00::7]:5000", false, true},
		{"build1:5000", false, true}, {"queue", false, true}, {"my_host:5000", false, true}, {"laptop.local:5000", false, true},
		{"ip-10-0-0-5.eu-central-1.compute.internal:5000", false, true}, {"nas.home.arpa", false, true}, {"build1.example.com", false, true},
	} {
		if got := laptop.Allow(row.host); got != row.laptop {
			t.Errorf("Host %q on loopback: allowed %v, want %v", row.host, got, row.laptop)
		}
		if got := network.Allow(row.host); got != row.network {
			t.Errorf("Host %q on a network: allowed %v, want %v", row.host, got, row.network)
		}
	}
	for name, want := range map[string]bool{
		"queue": true, "queue.example.com": true, "*.example.com": true, "my_host": true, "10.0.0.9": true, "[fd00::7]": true, "fd00::7": true,
		"": false, "*": false, "*.": false, "http://queue": false, "queue:5000": false, "a b": false, ".example.com": false, "a*": false, "büro": false,
	} {
		if got := web.ValidHost(name); got != want {
			t.Errorf("ValidHost(%q) = %v, want %v", name, got, want)
		}
	}
}

// TestHosts_every_route: nothing of an open node is read or changed under another
// name, and the answer says what to do.
func TestHosts_every_route(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	h := web.New(web.Config{Limits: jobs.DefaultLimits(), Hosts: web.NewHosts(false), Log: slog.New(slog.NewTextHandler(&log, nil))})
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
		if method == "HEAD" { // which has no body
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
		t.Errorf("the log tells of it %d times, want once a minute: %s", n, &log)
	}
	// HTTP/1.0 has no Host; HTTP/1.1 may have an empty one.
	for _, head := range []string{"GET /healthz HTTP/1.0\r\n\r\n", "GET /healthz HTTP/1.1\r\nHost:\r\nConnection: close\r\n\r\n"} {
		got, err := io.ReadAll(raw(t, s, head))
		if err != nil || !strings.Contains(string(got), " 200 OK") {
			t.Errorf("%q: %v %q", head, err, got)
		}
	}
}
