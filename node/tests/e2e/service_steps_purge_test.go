//go:build linux

package e2e

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Each parent runs one child, and then waits for an answer.
const (
	pythonParent = `import sys, workmanager
def parent(job):
    job.run("dig", "child", [b"x"])
    job.wait_for("approval", timeout="1d")
workmanager.Client(sys.argv[1]).work("py", parent)`

	javaScriptParent = `const { Client } = await import(process.argv[2]);
await new Client({ nodes: process.argv[1] }).work("js", async (job) => {
  await job.run("dig", "child", ["x"]);
  await job.waitFor("approval", { timeout: "1d" });
});`
)

func goParent(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
	if _, err := job.Run[client.Data](ctx, "dig", "child", []client.Data{client.Bytes([]byte("x"))}, client.ChildOptions{}); err != nil {
		return nil, err
	}
	return nil, job.Sleep(ctx, "approval", time.Hour)
}

func TestClients_nameAPurgedChildInItsParentsError(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3", "node")
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	clients := jobstest.Path("web/clients")
	harness.Launch(t, "python worker", "env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH="+clients, "python3", "-c", pythonParent, n.URL(""))
	harness.Launch(t, "javascript worker", "node", "--input-type=module", "-e", javaScriptParent, n.URL(""), filepath.Join(clients, "workmanager.mjs"))

	var worker sync.WaitGroup
	t.Cleanup(worker.Wait)
	worker.Go(func() {
		c := client.Client{URLs: []string{n.URL("")}}
		_ = c.Serve(t.Context(), "go", client.ServeOptions{}, goParent) // it ends with the test
	})

	for _, kind := range []string{"py", "js", "go"} {
		for _, wasRead := range []bool{false, true} {
			parent := n.SubmitWith(kind, "", "")
			lease, r := n.Take("child", "")
			child := r.Header.Get(api.HeaderJob)
			if wasRead {
				n.Must(http.StatusOK, "PUT", lease, strings.NewReader(strings.Repeat("too large for the parent's step ", 1000)))
				n.AwaitJob(parent, "waiting for its answer", func(j api.Job) bool { return j.WaitsFor != nil && len(j.WaitsFor.Answers) > 0 })
			}

			n.Must(http.StatusOK, "DELETE", "/v1/jobs/"+child+"?purge=true", nil)
			if wasRead {
				n.Must(http.StatusOK, "PUT", "/v1/jobs/"+parent+"/answer?name=approval", strings.NewReader("true"))
			}
			n.AwaitJob(parent, "failed", func(j api.Job) bool { return j.State == "failed" })
			got := n.Job(parent).Error
			if !strings.Contains(got, child) || !strings.Contains(got, "was purged") || strings.Contains(got, "hash job") {
				t.Errorf("%s, output read %v: the parent's error is %q", kind, wasRead, got)
			}
		}
	}
}
