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
)

// TestHangup: a closed terminal ends what runs there as Ctrl-C does.
func TestHangup(t *testing.T) {
	receiveHangup(t)
	for _, row := range []struct {
		name string
		argv []string
		on   bool // after SIGHUP
		code int
	}{
		{"worker", []string{"workmanager", "worker", "--name", "w1", "--cores", "1"}, false, exitDone},
		{"a follower", []string{"workmanager", "results", "--follow"}, false, exitInterrupted},
		{"as nohup does it", []string{"sh", "-c", `trap "" HUP; exec workmanager worker --name w2 --cores 1 "$@"`, "sh"}, true, exitDone},
	} {
		t.Run(row.name, func(t *testing.T) {
			asked := make(chan struct{}) // for a lease, or a long poll for results
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // only then it is seen that the client has gone
				switch {
				case r.URL.Path == "/worker/lease":
					select {
					case asked <- struct{}{}:
					case <-r.Context().Done():
					}
					_, _ = io.WriteString(w, `{"leases":[],"ttl":7}`)
				case r.URL.Query().Has("wait"):
					select {
					case asked <- struct{}{}:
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
			<-asked
			send(syscall.SIGHUP)
			if row.on {
				for range 5 { // calls, of which one may have been under way
					<-asked
				}
				send(syscall.SIGTERM)
			}
			_ = cmd.Wait() // the code tells
			if got := cmd.ProcessState.ExitCode(); got != row.code {
				t.Errorf("exit code %d, want %d", got, row.code)
			}
		})
	}
}

// receiveHangup lets the commands of a test receive SIGHUP though the test itself runs under
// nohup: they would inherit that it is ignored, but for a signal that somebody waits for.
func receiveHangup(t *testing.T) {
	t.Helper()
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(c) })
}

// TestHangup_of_a_node: one with keys reads them again, until its terminal is gone.
func TestHangup_of_a_node(t *testing.T) {
	receiveHangup(t)
	dir := t.TempDir()
	keys := filepath.Join(dir, "keys")
	if out, err := exec.CommandContext(t.Context(), "workmanager", "init", "--out", keys, "--node", "a=127.0.0.1").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	far, near, err := openTerminal()
	if err != nil {
		t.Skip(err)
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
	said := func(text string) bool {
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
	if !said("node runs") {
		t.Fatal("it does not run")
	}
	hup()
	if !said("reloaded") {
		t.Error("it does not read its keys again")
	}
	if err := far.Close(); err != nil {
		t.Error(err)
	}
	hup()
	_, _ = io.Copy(io.Discard, log) // to its end
	if err := cmd.Wait(); err != nil {
		t.Errorf("it ends with %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "data")); err != nil {
		t.Error(err)
	}
}
