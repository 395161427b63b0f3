package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
	"workmanager/web/handlerwire"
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

func TestHandlerProcess_logsFailuresAndTimeoutsOnce(t *testing.T) {
	t.Parallel()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	worker, process := os.NewFile(uintptr(fds[0]), "worker"), os.NewFile(uintptr(fds[1]), "process")
	defer worker.Close()
	conn, err := net.FileConn(process)
	if err := errors.Join(err, process.Close()); err != nil {
		t.Fatal(err)
	}
	var log jobstest.Buffer
	handle := func(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
		if job.Headers["trace"] != "1" {
			t.Errorf("the handler got the headers %q", job.Headers)
		}
		return actOnName(ctx, input, job)
	}
	goUntilCleanup(t, func() {
		o := client.ServeOptions{Concurrency: 1, Log: slog.New(slog.NewTextHandler(&log, nil))}
		if err := client.ServeWorker(t.Context(), conn.(*net.UnixConn), map[string]client.Handler{"k": handle}, o); err != nil {
			t.Error(err)
		}
	})
	in, out := handlerwire.NewReader(worker), handlerwire.NewWriter(worker)
	if _, err := in.Next(); err != nil { // the hello
		t.Fatal(err)
	}
	for i, tc := range []struct {
		name, cancel string
		retriesLeft  int
		want         string
	}{
		{"succeed", "", 0, ""},
		{"snooze", "", 0, ""},
		{"error", "", 1, "WARN"},
		{"panic", "", 0, "ERROR"},
		{"permanent", "", 1, "ERROR"},
		{"hang", "the job was cancelled", 0, ""},
		{"hang", "timed out after 1 s", 1, "WARN"},
		{"hang", "timed out after 1 s", 0, "ERROR"},
	} {
		log.Reset()
		seq := int64(i + 1)
		const id = "01900000-0000-7000-8000-000000000001"
		info := &handlerwire.JobInfo{ID: id, Kind: "k", Name: tc.name, Attempt: 1, RetriesLeft: &tc.retriesLeft, Headers: map[string]string{"trace": "1"}}
		err := out.Write(handlerwire.Frame{Type: handlerwire.Job, Seq: seq, JobInfo: info}, nil)
		if tc.cancel != "" {
			err = errors.Join(err, out.Write(handlerwire.Frame{Type: handlerwire.Cancel, Seq: seq, Reason: tc.cancel}, nil))
		}
		_, readErr := in.Next()
		_, bodyErr := io.Copy(io.Discard, in)
		parsed, parseErr := jobs.ParseID(id)
		if err := errors.Join(err, readErr, bodyErr, parseErr); err != nil {
			t.Fatal(err)
		}
		if got := levelsOf(&log, parsed); got != tc.want {
			t.Errorf("%+v: logged %q", tc, got)
		}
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
