package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// send makes a plain request with a JSON body, and returns the status and the body of the response.
func send(t *testing.T, c *client.Client, method, path, body string) (int, string) {
	t.Helper()
	req := jobstest.Must(http.NewRequestWithContext(t.Context(), method, c.URLs[0]+path, strings.NewReader(body)))
	req.Header.Set("Content-Type", "application/json")
	if strings.Contains(path, "batch") {
		req.Header.Set("Content-Type", api.MediaNDJSON)
	}
	resp := jobstest.Must(c.HTTP.Do(req))
	defer resp.Body.Close()
	return resp.StatusCode, strings.TrimSpace(string(jobstest.Must(io.ReadAll(resp.Body))))
}

// nextOptions completes the next job of a kind, and returns its retries and timeout.
func nextOptions(t *testing.T, c *client.Client, kind string) string {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	defer stop()
	var got client.Leased
	jobstest.Check(t, c.Serve(ctx, kind, client.ServeOptions{ShutdownTimeout: time.Minute}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		got = job
		stop()
		return nil, nil
	}))
	return fmt.Sprint(jobstest.Must(c.Job(t.Context(), got.ID, 0)).Task.Retries, " ", got.Needs.Timeout)
}

func TestDefaults_applyToTheOptionsThatARequestOmits(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		jobstest.Must(c.SetLimit(t.Context(), "k", api.KindLimit{DefaultRetries: new(7), DefaultTimeout: 30}))

		for _, options := range []struct{ query, members, want string }{
			{"", "", "7 30s"},
			{"", `,"retries":null,"timeout":null`, "7 30s"},
			{"&retries=0", `,"retries":0`, "0 30s"},
			{"&timeout=0", `,"timeout":0`, "7 0s"},
			{"&retries=2&timeout=5", `,"retries":2,"timeout":5`, "2 5s"},
		} {
			job := `{"kind":"k","data":"eA=="` + options.members + "}"
			for _, r := range []struct{ method, path, body string }{
				{"POST", "/v1/kinds/k/jobs?name=n" + options.query, "{}"},
				{"PUT", "/enqueue?kind=k" + options.query, `{"data":"eA=="}`},
				{"POST", "/v1/jobs?name=n" + options.query, `{"kind":"k"}`},
				{"POST", "/v1/jobs", job},
				{"POST", "/v1/jobs/raw", `{"kind":"k"` + options.members + "}\nx"},
				{"POST", "/v1/jobs/batch", job},
				{"POST", "/v1/jobs/batch?jobs=true", job},
				{"PUT", "/v1/schedules/s", `{"cron":"* * * * *",` + job[1:]},
			} {
				status, body := send(t, c, r.method, r.path, r.body)
				if status >= 300 || strings.Contains(body, `"retries":2`) && options.want[0] != '2' {
					t.Fatalf("%v: got %d %s", r, status, body)
				}
				if got := nextOptions(t, c, "k"); got != options.want {
					t.Errorf("%v: got the retries and timeout %s, want %s", r, got, options.want)
				}
			}
			jobstest.Check(t, c.RemoveSchedule(t.Context(), "", "s"))
		}
	})
}

func TestDefaults_ofTheGoClientsJobs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		jobstest.Must(c.SetLimit(ctx, "k", api.KindLimit{DefaultRetries: new(7), DefaultTimeout: 30}))
		jobstest.Must(c.SetLimit(ctx, "k@2", api.KindLimit{DefaultRetries: new(0)}))
		for _, tc := range []struct {
			task client.Task
			want string
		}{
			{client.Task{Kind: "k"}, "7 30s"},
			{client.Task{Kind: "k", Retries: -1, Needs: client.Needs{Timeout: -1}}, "0 0s"},
			{client.Task{Kind: "k@2"}, "0 30s"},
			{client.Task{Kind: "other"}, "2 0s"},
		} {
			jobstest.Must(c.Submit(ctx, tc.task))
			if got := nextOptions(t, c, tc.task.Kind); got != tc.want {
				t.Errorf("%+v: got the retries and timeout %s, want %s", tc.task, got, tc.want)
			}
		}

		first := submitToK(t, c, client.Task{Key: "once"})
		jobstest.Must(c.SetLimit(ctx, "k", api.KindLimit{DefaultRetries: new(9), DefaultTimeout: 60}))
		again := submitToK(t, c, client.Task{Key: "once"})
		if got := nextOptions(t, c, "k"); again != first || got != "7 1m0s" {
			t.Errorf("a repeated key: got job %s with %s, want %s with its first retries", again, got, first)
		}
	})
}

func TestDefaults_maxBackoffBoundsTheDelay(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		jobstest.Must(c.SetLimit(t.Context(), "k", api.KindLimit{DefaultRetries: new(5), DefaultMaxBackoff: "2s"}))
		failByArgument(t, c)

		v := jobstest.Must(c.Job(t.Context(), submitToK(t, c, client.Task{Args: []string{"down"}}), 15*time.Second))
		if v.Rank != jobs.Failed || v.Attempts != 6 {
			t.Errorf("after 15 s: got a %s job with %d attempts, want a failure after 6", v.State(), v.Attempts)
		}
	})
}

func TestDefaults_outlastAnOutageOfAMinute(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx, outageEnds := t.Context(), time.Now().Add(time.Minute)
		options := client.ServeOptions{Log: slog.New(slog.DiscardHandler)}
		startServe(t, c, options, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
			if time.Now().Before(outageEnds) {
				return nil, errors.New("the service is down")
			}
			return nil, nil
		})

		before := submitToK(t, c, client.Task{})
		jobstest.Must(c.SetSchedule(ctx, "", "s", api.ScheduleSpec{Cron: "@yearly", Kind: "k"}))
		jobstest.Must(c.SetLimit(ctx, "k", api.KindLimit{DefaultRetries: new(10)}))
		scheduled := jobstest.Must(c.RunSchedule(ctx, "", "s")).ID

		for id, want := range map[jobs.ID]jobs.Rank{before: jobs.Failed, scheduled: jobs.Completed, submitToK(t, c, client.Task{}): jobs.Completed} {
			if v := jobstest.Must(c.Job(ctx, id, time.Hour)); v.Rank != want {
				t.Errorf("a job with %d retries is %s, want %s", v.Task.Retries, v.State(), want)
			}
		}
	})
}

func TestDefaults_stayUntilTheyAreRemoved(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		const defaults = `"default_retries":0,"default_max_backoff":"10m","default_timeout":90}`
		for _, step := range []struct{ method, body, want string }{
			{"PUT", `{"concurrency":4,"default_retries":0,"default_max_backoff":600,"default_timeout":"90s"}`, `{"concurrency":4,` + defaults},
			{"PUT", `{"fair":true}`, `{"fair":true,` + defaults},
			{"DELETE", "", `{"concurrency":0,` + defaults},
			{"PUT", `{"default_retries":101}`, "default_retries: 101 is not from 0 to 100"},
			{"PUT", `{"default_max_backoff":0}`, "default_max_backoff: "},
			{"PUT", `{"default_timeout":"31d"}`, "default_timeout: "},
			{"PUT", `{"default_retry":1}`, "no such field"},
			{"GET", "", `{"concurrency":0,` + defaults},
			{"PUT", `{"default_retries":null,"default_timeout":null}`, `{"concurrency":0,"default_max_backoff":"10m"}`},
			{"PUT", `{"default_max_backoff":null}`, `{}`},
		} {
			if _, got := send(t, c, step.method, "/v1/kinds/k/limit", step.body); !strings.Contains(got, step.want) {
				t.Errorf("%s %s: got %s, want %s", step.method, step.body, got, step.want)
			}
		}
	})
}
