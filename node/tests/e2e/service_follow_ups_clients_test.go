//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

func TestClients_goAndJavaScriptHandlersSubmitAtTheLimit(t *testing.T) {
	t.Parallel()
	const (
		limit      = 16
		firstSteps = 2 // their successors fit in the margin together, so none waits
	)
	workers := map[string]func(*testing.T, *client.Client){
		"Go":         serveChains,
		"JavaScript": func(t *testing.T, queue *client.Client) { startChainScript(t, queue) },
		"JavaScript handler process": func(t *testing.T, queue *client.Client) {
			startChainScript(t, queue, harness.Binary, "worker", "--handlers", "-j", "1", "--")
		},
	}
	for name, start := range workers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			keys := filepath.Join(t.TempDir(), "keys")
			token := harness.InitKeys(t, keys).Tokens["client"]
			n := startClosed(t, keys, "a", "--max-client-jobs", fmt.Sprint(limit))
			queue := &client.Client{URLs: []string{"https://" + n.Addr}, Token: token, CAFile: filepath.Join(keys, "ca.crt"), Rounds: 1}
			t.Cleanup(func() { queue.Close() })

			var ids []jobs.ID
			for i := range limit {
				task := client.Task{Kind: "unserved", Retries: -1} // so a completed job has run once
				if i < firstSteps {
					task.Kind = "first"
				}
				job, err := queue.Submit(t.Context(), task)
				if err != nil {
					t.Fatal(err)
				}
				ids = append(ids, job.ID)
			}
			if _, err := queue.Submit(t.Context(), client.Task{Kind: "first"}); jobs.CodeOf(err) != jobs.CodeLimited {
				t.Fatalf("a producer at the limit: got %v, want %s", err, jobs.CodeLimited)
			}

			start(t, queue)
			for _, id := range ids[:firstSteps] {
				awaitChainStep(t, queue, id)

				var output strings.Builder
				if err := queue.Output(t.Context(), id, &output); err != nil {
					t.Fatal(err)
				}
				successor, err := jobs.ParseID(output.String())
				if err != nil {
					t.Fatal(err)
				}
				awaitChainStep(t, queue, successor)
			}
		})
	}
}

func awaitChainStep(t *testing.T, queue *client.Client, id jobs.ID) {
	t.Helper()
	job, err := queue.Job(t.Context(), id, jobs.MaxWait)
	if err != nil || job.Rank != jobs.Completed {
		t.Fatalf("job %s: got %v, %q and %v, want it completed", id, job.Rank, job.Err, err)
	}
}

func startChainScript(t *testing.T, queue *client.Client, prefix ...string) {
	script := newDriver(t, "chaining.mjs", harness.ReadText(t, jobstest.Path("web/clients/workmanager.mjs")))
	env := []string{"env", "WORKMANAGER_NODE=" + queue.URLs[0], "WORKMANAGER_TOKEN=" + queue.Token, "WORKMANAGER_CA=" + queue.CAFile}
	harness.Launch(t, "worker", slices.Concat(env, prefix, script.argv)...)
}

// serveChains is chaining.mjs in Go.
func serveChains(t *testing.T, queue *client.Client) {
	handle := func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		if job.Kind == "second" {
			return nil, nil
		}
		successor, err := queue.Submit(ctx, client.Task{Kind: "second"})
		return strings.NewReader(successor.ID.String()), err
	}

	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		handlers := map[string]client.Handler{"first": handle, "second": handle}
		if err := queue.ServeKinds(t.Context(), handlers, client.ServeOptions{Log: slog.New(slog.DiscardHandler)}); err != nil {
			t.Error(err)
		}
	})
}
