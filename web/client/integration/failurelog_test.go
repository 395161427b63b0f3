package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

// actOnName is a handler that does what the job's name says.
func actOnName(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
	switch job.Name {
	case "error":
		return nil, errors.New("broken")
	case "retry":
		return nil, client.RetryAfter(errors.New("busy"), -time.Second)
	case "permanent":
		return nil, client.Permanent(errors.New("bad address"))
	case "panic":
		panic("oops")
	case "hang":
		<-ctx.Done()
		return nil, ctx.Err()
	case "snooze":
		if job.Attempt == 1 {
			return nil, client.Snooze(-time.Second)
		}
	}
	return nil, nil
}

// levelsOf returns the levels of the records about a job.
func levelsOf(log *jobstest.Buffer, id jobs.ID) string {
	var levels []string
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "job="+id.String()) {
			levels = append(levels, strings.TrimPrefix(strings.Fields(line)[1], "level="))
		}
	}
	return strings.Join(levels, " ")
}

func TestServe_logsEachFailedAttemptOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		var log jobstest.Buffer
		startServe(t, c, client.ServeOptions{Concurrency: 4, Log: slog.New(slog.NewTextHandler(&log, nil))}, actOnName)
		for _, tc := range []struct {
			task client.Task
			want string
		}{
			{client.Task{Name: "succeed", Delay: -time.Hour}, ""},
			{client.Task{Name: "snooze", Retries: -1}, ""},
			{client.Task{Name: "error", Retries: -1}, "ERROR"},
			{client.Task{Name: "retry", Retries: 1}, "WARN ERROR"},
			{client.Task{Name: "permanent", Retries: 5}, "ERROR"},
			{client.Task{Name: "panic", Retries: -1}, "ERROR"},
			{client.Task{Name: "hang", Retries: -1, Needs: client.Needs{Timeout: time.Second}}, "ERROR"},
		} {
			id := submitToK(t, c, tc.task)
			awaitView(t, c, id, func(v jobs.View) bool { return v.Ended() })
			if got := levelsOf(&log, id); got != tc.want {
				t.Errorf("%s: logged %q, want %q", tc.task.Name, got, tc.want)
			}
		}
		if text := log.String(); strings.Count(text, " stack=") != 1 || !strings.Contains(text, "actOnName") {
			t.Errorf("the log lacks the stack of the one panic:\n%s", text)
		}
	})
}

func TestWork_logsAFailureUnderTheDefaultName(t *testing.T) {
	c, log := newLoggedClient(t)
	id := submitToK(t, c, client.Task{Name: "permanent"})
	if _, err := c.Work(t.Context(), "k", client.WorkOptions{}, actOnName); err != nil {
		t.Fatal(err)
	}
	if got := levelsOf(log, id); got != "ERROR" {
		t.Errorf("logged %q, want one error", got)
	}
	v, err := c.Job(t.Context(), id, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := v.Task.Tries[0].Worker; !strings.HasSuffix(got, fmt.Sprint("-", os.Getpid())) {
		t.Errorf("the worker is %q, want HOST-PID", got)
	}
}

func TestServe_workersShareOneWarningPerChangeOfAnOutage(t *testing.T) {
	c := newNodeClient(t)
	const workers = 5
	var isDown atomic.Bool
	var polls atomic.Int64
	isDown.Store(true)
	var log jobstest.Buffer
	for range workers {
		proxied := behindProxy(c, func(w http.ResponseWriter, r *http.Request) bool {
			if !isDown.Load() {
				return false
			}
			if strings.HasPrefix(r.URL.Path, "/v1/work") {
				polls.Add(1)
			}
			w.WriteHeader(http.StatusBadGateway)
			return true
		})
		startServe(t, proxied, client.ServeOptions{Log: slog.New(slog.NewTextHandler(&log, nil))}, succeed)
	}
	awaitView(t, c, submitToK(t, c, client.Task{}), func(jobs.View) bool { return polls.Load() > 2*workers })
	isDown.Store(false)
	awaitView(t, c, submitToK(t, c, client.Task{}), func(v jobs.View) bool {
		return isCompleted(v) && strings.Contains(log.String(), "reachable again")
	})
	if text := log.String(); strings.Count(text, "\n") != 2 || !strings.Contains(text, "no node is reachable") {
		t.Errorf("the log is\n%swant the start and the end of the outage", text)
	}
}
