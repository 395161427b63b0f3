package cli

import (
	"bytes"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/term"
)

func TestConnectionErrors_nameCauseAndFix(t *testing.T) {
	jobstest.SkipIfRace(t)
	answer := func(status int, server, media, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Content-Type", media)
			if server != "" {
				w.Header().Set("Server", server)
			}
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		}
	}
	secure := httptest.NewTLSServer(answer(200, "", "application/json", "{}")) // its certificate is for 127.0.0.1
	plain := httptest.NewServer(answer(200, "", "application/json", "{}"))
	login := httptest.NewServer(answer(200, "", "text/html; charset=utf-8", "<html>"))
	nginx := httptest.NewServer(answer(413, "nginx/1.22.1", "text/html", "<html>"))
	basic := httptest.NewServer(answer(401, "nginx/1.22.1", "text/html", "<html>"))
	proxy := httptest.NewServer(answer(403, "squid", "text/html", "<html>"))
	lost := httptest.NewServer(answer(503, "squid", "text/html", "<html>")) // a proxy that cannot reach the node
	gossip := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	for _, s := range []*httptest.Server{secure, plain, login, nginx, basic, proxy, lost, gossip} {
		t.Cleanup(s.Close)
	}
	dir := t.TempDir()
	ca, data := filepath.Join(dir, "ca.crt"), filepath.Join(dir, "data")
	if err := errors.Join(os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600),
		os.WriteFile(data, []byte("x"), 0o600)); err != nil {
		t.Fatal(err)
	}
	_, port, _ := strings.Cut(strings.TrimPrefix(secure.URL, "https://"), ":")
	through := "http_proxy=" + strings.Replace(proxy.URL, "http://", "http://me:secret@", 1)
	for name, tc := range map[string]struct {
		args, env string
		code      int
		want      []string
	}{
		"no_authority":      {"status --node " + secure.URL, "", term.ExitUnreachable, []string{"no node reachable", "unknown authority", "hint: pass --ca with the ca.crt"}},
		"another_name":      {"status --ca " + ca + " --node https://localhost:" + port, "", term.ExitUnreachable, []string{"not localhost", "hint: use a host name from the node", "NAME=localhost"}},
		"TLS_to_plain":      {"status --node " + strings.Replace(plain.URL, "http", "https", 1), "", term.ExitUnreachable, []string{"the server does not use TLS", "hint: use http://"}},
		"a_page":            {"status --node " + login.URL, "", term.ExitUnreachable, []string{"answered with an HTML page instead of a workmanager node", "hint: check that the URL points to a node"}},
		"a_limit_between":   {"enqueue -n 5 --node " + nginx.URL + " " + data, "", term.ExitFailed, []string{"nginx/1.22.1 answered 413", "client_max_body_size"}},
		"a_login_between":   {"status --node " + basic.URL, "", term.ExitAuth, []string{"nginx/1.22.1 answered 401", "hint: check that server"}},
		"another_port":      {"status --node " + gossip.URL, "", term.ExitUnreachable, []string{"EOF", "hint: check that a node is running there and that this is its --listen port"}},
		"a_proxy_is_lost":   {"status --node " + strings.Replace(lost.URL, "127.0.0.1", "0.0.0.0", 1), "http_proxy=" + lost.URL, term.ExitUnreachable, []string{"the proxy " + lost.URL + " of http_proxy answered 503 Service Unavailable instead of the node", `export no_proxy="0.0.0.0"`}},
		"a_worker_ends":     {"worker --name w --cores 1 --log-format text --cutoff-timeout 1ms --node " + secure.URL, "", term.ExitUnreachable, []string{"giving up after 1ms: no node reachable: " + secure.URL, "unknown authority", "hint: pass --ca with the ca.crt"}},
		"a_proxy_refuses":   {"status --node http://queue.example:5000", through, term.ExitUnreachable, []string{"the proxy " + proxy.URL + " of http_proxy answered 403 Forbidden instead of the node", `export no_proxy="queue.example"`}},
		"a_proxy_for_HTTPS": {"status --node https://queue.example:5000", strings.Replace(through, "http_proxy", "HTTPS_PROXY", 1), term.ExitUnreachable, []string{"the proxy " + proxy.URL + " of HTTPS_PROXY: Forbidden", `export no_proxy="queue.example"`}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "workmanager", strings.Fields(tc.args)...)
			cmd.Env = append(os.Environ(), "http_proxy=", "HTTP_PROXY=", "https_proxy=", "HTTPS_PROXY=", "no_proxy=", "NO_PROXY=", tc.env)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			_ = cmd.Run() // the exit code is checked below
			if got := cmd.ProcessState.ExitCode(); got != tc.code {
				t.Errorf("exit code %d, want %d: %s", got, tc.code, &stderr)
			}
			for _, want := range tc.want {
				if !strings.Contains(stderr.String(), want) {
					t.Errorf("stderr lacks %q:\n%s", want, &stderr)
				}
			}
			if strings.Contains(stderr.String(), "secret") {
				t.Errorf("stderr contains the proxy password:\n%s", &stderr)
			}
		})
	}
}
