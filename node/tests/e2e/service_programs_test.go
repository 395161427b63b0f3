//go:build linux

package e2e

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// exampleWorkers returns the commands that run the workers in web/client/examples.
func exampleWorkers(t *testing.T) map[string][]string {
	t.Helper()
	harness.Need(t, false, "python3", "sh")
	script := jobstest.Path("web/client/examples/worker.py")
	program := filepath.Join(t.TempDir(), "worker")
	if out, err := exec.Command("go", "build", "-o", program, "workmanager/web/client/examples/worker").CombinedOutput(); err != nil {
		t.Fatalf("build the worker in Go: %v: %s", err, out)
	}
	return map[string][]string{"python": {"python3", script}, "go": {program}}
}

// Each of the two documented example workers uploads outputs, reports failures, renews the lease
// of a long job, and releases the lease when stopped.
func TestProgramJobs_exampleWorkers(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, worker := range exampleWorkers(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
			to, err := url.Parse(n.URL(""))
			if err != nil {
				t.Fatal(err)
			}
			var renewed atomic.Int64
			proxy := httputil.NewSingleHostReverseProxy(to)
			proxy.ErrorLog = log.New(io.Discard, "", 0) // a stopped worker drops its connection
			front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/renewals" || r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/v1/leases/") {
					renewed.Add(1)
				}
				proxy.ServeHTTP(w, r)
			}))
			t.Cleanup(front.Close) // after the workers have ended
			open := filepath.Join(t.TempDir(), "open")
			program := `read word; case $word in
				bad) echo "no such word" >&2; exit 3 ;;
				long) until [ -e ` + open + ` ]; do sleep 0.02; done ;;
			esac; echo $word | tr a-z A-Z`
			up := func() *harness.Process {
				return harness.Launch(t, name, append(append([]string{"env", "WORKMANAGER_NODE=" + front.URL}, worker...), "shout", "sh", "-c", program)...)
			}

			w := up()
			if r := n.Must(http.StatusOK, "PUT", "/v1/run/shout?wait=50s", strings.NewReader("hello\n")); string(r.Body) != "HELLO\n" {
				t.Errorf("the output is %q, want %q", r.Body, "HELLO\n")
			}
			r := n.Must(http.StatusUnprocessableEntity, "PUT", "/v1/run/shout?wait=50s&retries=0", strings.NewReader("bad\n"))
			if p := harness.Problem(t, r); p.Code != "failed" || !strings.Contains(p.Detail, "exit") || !strings.Contains(p.Detail, "3") {
				t.Errorf("a program that fails: got %v, want its exit code", r)
			}

			id := n.Submit("shout", "long\n")
			before := renewed.Load()
			harness.Poll(t, harness.UpTimeout, "the worker renews its lease", func() string {
				if renewed.Load() == before {
					return "it has not"
				}
				return ""
			})
			w.Signal(syscall.SIGINT)
			if code := w.Wait(harness.DownTimeout); code != 0 {
				t.Errorf("exit code %d after Ctrl-C, want 0", code)
			}
			if j := n.Job(id); j.State != "queued" || len(j.Tries) != 0 {
				t.Errorf("after Ctrl-C the job is %+v, want queued, and no try that counts", j)
			}

			if err := os.WriteFile(open, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			w = up()
			n.AwaitOutput(id, "LONG\n")
			w.Signal(syscall.SIGTERM) // while it waits for a job
			if code := w.Wait(harness.DownTimeout); code != 0 {
				t.Errorf("exit code %d after SIGTERM, want 0", code)
			}
			n.Stop()
		})
	}
}
