package integration

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

func TestKindRun_decodesTheOutput(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		const echo client.Kind[string, string] = "k"
		startServe(t, c, client.ServeOptions{}, client.JSONHandler(func(_ context.Context, text string, _ client.Leased) (any, error) {
			if text == "" {
				return nil, nil // an empty output
			}
			return text, nil
		}))

		setName := func(task *client.Task) { task.Name = "a" }
		outlastOnePoll := func(task *client.Task) { task.Delay = 2 * jobs.MaxWait }
		for _, want := range []string{"", "ü", strings.Repeat("x", 2<<20)} {
			got, job, err := echo.Run(t.Context(), c, want, setName, outlastOnePoll)
			if err != nil || got != want {
				t.Fatalf("got %.10q, %v, want %.10q", got, err, want)
			}
			if !isCompleted(job) || job.Task.Name != "a" {
				t.Errorf("got a %s job named %q, want a completed one named a", job.State(), job.Task.Name)
			}
		}
	})
}

func TestKindRun_errorComesWithTheJob(t *testing.T) {
	isFailure := func(err error) bool { return jobs.CodeOf(err) == jobs.CodeFailed }
	isTimeout := func(err error) bool { return errors.Is(err, context.DeadlineExceeded) }
	isTypeError := func(err error) bool { return errors.As(err, new(*json.UnmarshalTypeError)) }

	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		const numbers client.Kind[any, []int] = "k"
		options := client.ServeOptions{Log: slog.New(slog.DiscardHandler)}
		startServe(t, c, options, func(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
			switch job.Name {
			case "mistyped":
				return strings.NewReader(`[1, "two"]`), nil
			case "cancelled":
				_, err := c.Cancel(ctx, job.ID, false, jobs.AckDefault)
				return nil, err
			case "slow":
				return nil, client.Snooze(time.Hour)
			}
			return actOnName(ctx, input, job)
		})

		for _, tc := range []struct {
			name    string
			isError func(error) bool
			rank    jobs.Rank
		}{
			{"permanent", isFailure, jobs.Failed},
			{"cancelled", isFailure, jobs.Cancelled},
			{"mistyped", isTypeError, jobs.Completed},
			{"slow", isTimeout, jobs.Open},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			got, job, err := numbers.Run(ctx, c, nil, func(task *client.Task) { task.Name = tc.name })
			cancel()
			if got != nil || !tc.isError(err) {
				t.Errorf("%s: got %v, %v, want no result and the matching error", tc.name, got, err)
			}

			stored, err := c.Job(t.Context(), job.ID, 0)
			if err != nil || job.Rank != tc.rank || stored.Rank != tc.rank {
				t.Errorf("%s: got rank %v, stored as %v, %v, want %v", tc.name, job.Rank, stored.Rank, err, tc.rank)
			}
		}
	})
}
