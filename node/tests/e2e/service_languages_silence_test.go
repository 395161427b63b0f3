//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// The job's timeout passes before the driver's lease of 9 s expires, but no worker reports it.
//
// Guarantee: lost-workers.
func TestClients_silentWorkerLosesItsLease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	// Each fault starts a worker, and silences it once it has leased the job.
	faults := map[string]func(d driver, n *harness.Node, id string){
		"killed in the job": func(d driver, n *harness.Node, id string) {
			worker := d.with("WORKMANAGER_NODE="+n.URL("")).start("work", "x", "0")
			worker.AwaitText("started " + id)
			worker.Signal(syscall.SIGKILL)
		},
		"frozen before the job": freezeAtLease,
	}
	for extension, interpreter := range interpreters {
		for name, fault := range faults {
			t.Run(interpreter+" "+name, func(t *testing.T) {
				t.Parallel()
				n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
				d := newDriver(t, "driver"+extension, harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension)))
				direct := d.with("WORKMANAGER_NODE=" + n.URL(""))
				finish := filepath.Join(t.TempDir(), "finish")
				id := direct.submit("", fmt.Sprintf(`{"args": ["await", %q], "timeout": 8, "retries": 0}`, finish))
				fault(d, n, id)

				harness.WriteText(t, finish, "")
				second := direct.start("work", "x", "0")
				n.AwaitJob(id, "over", func(j api.Job) bool { return j.FinishedAt != nil })
				if j := n.Job(id); j.State != "completed" {
					t.Fatalf("the job is %s with the error %q, want completed", j.State, j.Error)
				}
				second.AwaitText("started " + id)
			})
		}
	}
}

// freezeAtLease starts a worker, and stops it just before it receives its first lease.
func freezeAtLease(d driver, n *harness.Node, id string) {
	target, err := url.Parse(n.URL(""))
	if err != nil {
		d.t.Fatal(err)
	}
	frozen := make(chan struct{})
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ModifyResponse = func(r *http.Response) error {
		if strings.HasPrefix(r.Request.URL.Path, "/v1/work/") {
			select {
			case <-frozen:
			case <-d.t.Context().Done():
			}
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	d.t.Cleanup(server.Close)
	worker := d.with("WORKMANAGER_NODE="+server.URL).start("work", "x", "0")
	n.AwaitJob(id, "leased", func(j api.Job) bool { return j.State == "leased" })
	worker.Signal(syscall.SIGSTOP)
	close(frozen)
}
