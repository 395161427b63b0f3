package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

// failByArgument serves the kind k. A job fails with its argument, and completes if it has none.
func failByArgument(t *testing.T, c *client.Client) {
	options := client.ServeOptions{Log: slog.New(slog.DiscardHandler)}
	startServe(t, c, options, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		if len(job.Args) > 0 {
			return nil, errors.New(job.Args[0])
		}
		return nil, nil
	})
}

// runJobs runs n jobs of the kind k without retries, one after the other.
func runJobs(t *testing.T, c *client.Client, n int, label string, args ...string) {
	t.Helper()
	for range n {
		_, err := c.Job(t.Context(), submitToK(t, c, client.Task{Label: label, Args: args, Retries: -1}), time.Hour)
		jobstest.Check(t, err)
	}
}

func TestStatus_warnsOfAKindWhoseLastJobsHaveAllFailed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		want := func(when, want string) {
			t.Helper()
			time.Sleep(2 * time.Second) // a status is cached
			var texts []string
			for _, p := range jobstest.Must(c.Status(t.Context())).Problems {
				texts = append(texts, p.Text)
			}
			if got := strings.Join(texts, " "); got != want {
				t.Errorf("%s: got the problems %q, want %q", when, got, want)
			}
		}
		const warning = "The last 20 jobs of kind k have all failed"
		failByArgument(t, c)

		runJobs(t, c, 12, "ann", "no file ann.jpg")
		runJobs(t, c, jobs.FailingJobs-13, "bob", "timeout")
		want("after 19 failures", "")

		runJobs(t, c, 1, "bob", "timeout")
		want("after 20 failures", warning+`, most often with "no file ann.jpg".`)

		jobstest.Must(c.PurgeLabel(t.Context(), "ann"))
		want("after a purge", warning+`, most often with "timeout".`)
		if st := fmt.Sprintf("%+v", jobstest.Must(c.Status(t.Context()))); strings.Contains(st, "ann.jpg") {
			t.Errorf("the status has a purged error: %s", st)
		}

		jobstest.Must(c.PurgeLabel(t.Context(), "bob"))
		time.Sleep(jobs.FailingFor - time.Minute)
		want("after 14 minutes", warning+".")

		time.Sleep(time.Minute)
		want("after 15 minutes", "")

		runJobs(t, c, 1, "bob", "timeout")
		want("after one more failure", warning+`, most often with "timeout".`)

		runJobs(t, c, 1, "bob")
		runJobs(t, c, 1, "bob", "timeout")
		want("after a success", "")
	})
}
