//go:build linux

package e2e

import (
	"path/filepath"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/client"
)

// A handler process uses none of these options, so release 0.14.0 ran its jobs with any values.
func TestHandlers_runWithInvalidDurations(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3", "node")

	clients := harness.RepoPath("web/clients")
	programs := map[string][]string{
		"python": {"python3", "-Bc", `import workmanager
workmanager.Client(retry_for="").work("python", lambda job: None, shutdown_timeout="", lease="")`},
		"javascript": {"node", "--input-type=module", "-e", `const { Client } = await import(process.argv[1]);
await new Client({ retryFor: NaN }).work("javascript", () => {}, { shutdownTimeout: NaN, lease: NaN });`,
			filepath.Join(clients, "workmanager.mjs")},
	}

	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	queue := &client.Client{URLs: []string{n.URL("")}}
	t.Cleanup(func() { queue.Close() })

	for kind, program := range programs {
		job, err := queue.Submit(t.Context(), client.Task{Kind: kind})
		if err != nil {
			t.Fatal(err)
		}

		worker := []string{"env", "WORKMANAGER_NODE=" + n.URL(""), "PYTHONPATH=" + clients, harness.Binary, "worker", "--handlers", "-j", "1", "--"}
		harness.Launch(t, kind, append(worker, program...)...)

		job, err = queue.Job(t.Context(), job.ID, jobs.MaxWait)
		if err != nil || job.Rank != jobs.Completed {
			t.Errorf("%s: got %v and %v, want a completed job", kind, job.Rank, err)
		}
	}
}
