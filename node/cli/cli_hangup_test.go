//go:build linux

package cli

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/node/cli/internal/term"
)

func TestHangup_stopsCommandUnlessIgnored(t *testing.T) {
	receiveHangup(t)
	for _, row := range []struct {
		name     string
		argv     []string
		survives bool // keeps running after SIGHUP
		code     int
	}{
		{"worker", []string{"workmanager", "worker", "--name", "w1", "--cores", "1"}, false, term.ExitDone},
		{"results", []string{"workmanager", "results", "--follow"}, false, term.ExitInterrupted},
		{"nohup", []string{"sh", "-c", `trap "" HUP; exec workmanager worker --name w2 --cores 1 "$@"`, "sh"}, true, term.ExitDone},
	} {
		t.Run(row.name, func(t *testing.T) {
			requests := make(chan struct{}) // receives for each lease request or long poll
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after reading the body
				switch {
				case r.URL.Path == "/worker/lease":
					select {
					case requests <- struct{}{}:
					case <-r.Context().Done():
					}
					_, _ = io.WriteString(w, `{"leases":[],"ttl":7}`)
				case r.URL.Query().Has("wait"):
					select {
					case requests <- struct{}{}:
						<-r.Context().Done()
					case <-r.Context().Done():
					}
				default:
					_, _ = io.WriteString(w, `{"results":[],"cursor":"c","more":false}`)
				}
			}))
			defer s.Close()
			cmd := exec.CommandContext(t.Context(), row.argv[0], append(row.argv[1:], "--node", s.URL)...)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			send := func(sig syscall.Signal) {
				if err := cmd.Process.Signal(sig); err != nil {
					t.Error(err)
				}
			}
			<-requests
			send(syscall.SIGHUP)
			if row.survives {
				for range 5 { // more than could have been in flight
					<-requests
				}
				send(syscall.SIGTERM)
			}
			_ = cmd.Wait() // the exit code is checked below
			if got := cmd.ProcessState.ExitCode(); got != row.code {
				t.Errorf("exit code %d, want %d", got, row.code)
			}
		})
	}
}

// receiveHangup lets child processes receive SIGHUP even if the test runs under nohup. Children
// inherit an ignored signal, but not a handled one.
func receiveHangup(t *testing.T) {
	t.Helper()
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(c) })
}

func TestHangup_nodeReloadsKeysUntilTerminalCloses(t *testing.T) {
	receiveHangup(t)
	dir := t.TempDir()
	keys := filepath.Join(dir, "keys")
	if out, err := exec.CommandContext(t.Context(), "workmanager", "init", "--out", keys, "--node", "a=127.0.0.1").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	far, near, err := openTerminal()
	if err != nil {
		t.Skip("unsupported:", err)
	}
	defer far.Close()
	cmd := exec.CommandContext(t.Context(), "workmanager", "node", "--keys", filepath.Join(keys, "a"), "--listen", "127.0.0.1:0", "--gossip", "", "--data-dir", filepath.Join(dir, "data"), "--workers", "0", "--log-format", "text")
	cmd.Stdin = near
	log, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	near.Close()
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(log)
	awaitLog := func(text string) bool {
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return true
			}
		}
		return false
	}
	hup := func() {
		if err := cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Error(err)
		}
	}
	if !awaitLog("node runs") {
		t.Fatal("the node did not start")
	}
	hup()
	if !awaitLog("reloaded") {
		t.Error("the node did not reload its keys")
	}
	if err := far.Close(); err != nil {
		t.Error(err)
	}
	hup()
	_, _ = io.Copy(io.Discard, log)
	if err := cmd.Wait(); err != nil {
		t.Errorf("the node exited with %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "data")); err != nil {
		t.Error(err)
	}
}
