package client_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api/handlerwire"
	"workmanager/web/client"
)

// actOnName is a handler that does what the job's name says.
func actOnName(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
	switch job.Name {
	case "error":
		return nil, errors.New("broken")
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
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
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
