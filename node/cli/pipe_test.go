package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// fill writes to a pipe until its buffer is full.
func fill(w *os.File) error {
	fd := int(w.Fd())
	if err := unix.SetNonblock(fd, true); err != nil {
		return err
	}
	for _, piece := range []int{4096, 1} {
		for {
			if _, err := unix.Write(fd, make([]byte, piece)); err != nil {
				break
			}
		}
	}
	return unix.SetNonblock(fd, false)
}

func TestLog_closedOrBlockedReaderDoesNotStopProcess(t *testing.T) {
	requests := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after reading the body
		select {
		case requests <- struct{}{}:
		case <-r.Context().Done():
		}
		_, _ = io.WriteString(w, `{"leases":[],"ttl":7}`)
	}))
	defer s.Close()
	for name, tc := range map[string]struct {
		args  []string
		works func(t *testing.T, stdout io.Reader)
	}{
		"node": {[]string{"node", "--listen", "127.0.0.1:0", "--gossip", "", "--data-dir", t.TempDir(), "--workers", "0", "-o", "json"}, func(t *testing.T, stdout io.Reader) {
			var at struct{ URL string }
			if err := json.NewDecoder(stdout).Decode(&at); err != nil {
				t.Fatal(err)
			}
			resp, err := http.Get(at.URL + "/healthz") // the port is open before the node prints it
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
		}},
		"worker": {[]string{"worker", "--name", "w", "--cores", "1", "--node", s.URL}, func(t *testing.T, stdout io.Reader) {
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				_, _ = io.Copy(io.Discard, stdout)
			}()
			for range 5 {
				select {
				case <-requests:
				case <-ended:
					t.Fatal("the worker exited")
				}
			}
		}},
	} {
		run := func(t *testing.T, hangs bool) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if !hangs {
				r.Close()
			} else if err := fill(w); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "workmanager", append(tc.args, "--log-level", "debug")...)
			cmd.Stderr = w
			stdout, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			w.Close()
			if err != nil {
				t.Fatal(err)
			}
			tc.works(t, stdout)
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Error(err)
			}
			_, _ = io.Copy(io.Discard, stdout)
			if err := cmd.Wait(); err != nil {
				t.Errorf("exited with %v", err)
			}
		}
		t.Run(name+"/closed", func(t *testing.T) { run(t, false) })
		t.Run(name+"/blocked", func(t *testing.T) { run(t, true) })
	}
}
