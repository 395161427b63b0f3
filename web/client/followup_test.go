package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/handlerwire"
	"workmanager/web/client"
)

const followUpJobID = "01900000-0000-7000-8000-000000000001"

// markRecorder accepts every job and file. It records F for each that is marked as a follow-up, and a dot for any other.
type markRecorder struct {
	mu    sync.Mutex
	marks string
}

func (m *markRecorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodHead {
		w.WriteHeader(http.StatusNotFound)
		return
	}

	body, _ := io.ReadAll(r.Body) // a missing line fails the test
	count := 1
	if r.URL.Path == "/v1/jobs/batch" {
		count = bytes.Count(body, []byte("\n"))
	}
	mark := "."
	if r.Header.Get(api.HeaderFollowUp) == "true" {
		mark = "F"
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.marks += strings.Repeat(mark, count)
	for i := range count {
		fmt.Fprintf(w, `{"line":%d,"id":%q,"Work ID":%[2]q,"state":"queued"}`+"\n", i+1, followUpJobID)
	}
}

// withoutProbes drops the probes that follow a slow request, so that they are not recorded and cause no resend.
func withoutProbes(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			panic(http.ErrAbortHandler)
		}
		h(w, r)
	}
}

// runInHandlerProcess runs each function as one attempt of a handler process.
func runInHandlerProcess(t *testing.T, attempts ...func(context.Context)) {
	fds := must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0))
	worker, process := os.NewFile(uintptr(fds[0]), "worker"), os.NewFile(uintptr(fds[1]), "process")
	defer worker.Close()
	defer process.Close()
	conn := must(net.FileConn(process)).(*net.UnixConn)

	handle := func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		attempts[job.Attempt-1](ctx)
		return nil, nil
	}
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		if err := client.ServeWorker(t.Context(), conn, map[string]client.Handler{"k": handle}, client.ServeOptions{Concurrency: 1}); err != nil {
			t.Error(err)
		}
	})

	in, out := handlerwire.NewReader(worker), handlerwire.NewWriter(worker)
	must(in.Next()) // the hello
	for i := range attempts {
		info := &handlerwire.JobInfo{ID: followUpJobID, Kind: "k", Attempt: i + 1}
		if err := out.Write(handlerwire.Frame{Type: handlerwire.Job, Seq: int64(i + 1), JobInfo: info}, nil); err != nil {
			t.Fatal(err)
		}
		must(in.Next())
	}
}

func TestFollowUps_areTheFirstTenJobsOfAnAttempt(t *testing.T) {
	t.Parallel()
	task := client.Task{Kind: "k", Key: "key"}
	steps := map[rune]func(context.Context, *client.Client) error{
		's': func(ctx context.Context, c *client.Client) error { return errorOf(c.Submit(ctx, task)) },
		'i': func(ctx context.Context, c *client.Client) error {
			return errorOf(c.Submit(ctx, client.Task{Kind: "k", Input: client.Bytes([]byte("input"))}))
		},
		'u': func(ctx context.Context, c *client.Client) error {
			return errorOf(c.Upload(ctx, client.Bytes([]byte("file"))))
		},
		'r': func(ctx context.Context, c *client.Client) error { return errorOf(c.RunSchedule(ctx, "", "nightly")) },
		'e': func(ctx context.Context, c *client.Client) error {
			_, _, err := c.Enqueue(ctx, client.Bytes([]byte("data")), 1, client.EnqueueOptions{})
			return err
		},
		'O': func(ctx context.Context, c *client.Client) error {
			return errorOf(c.SubmitOwnBatch(ctx, slices.Repeat([]client.Task{task}, 4), "", 0))
		},
		'B': func(ctx context.Context, c *client.Client) (err error) {
			for s, batchErr := range c.Batch(ctx, slices.Values(slices.Repeat([]client.Submission{{Task: &task}}, 4)), jobs.AckDefault) {
				err = errors.Join(err, batchErr, s.Err)
			}
			return err
		},
	}
	for _, tc := range []struct{ name, steps, want string }{
		{"single jobs", "siresiresis", "FFFFFFFFFF."},
		{"a batch is split", "BBBB", "FFFFFFFFFF......"},
		{"a batch of one request is not split", "OOO", "FFFFFFFF...."},
		{"a file does not count", "uBBsusu", "FFFFFFFFFFFF."},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var node markRecorder
			server := httptest.NewServer(withoutProbes(node.ServeHTTP))
			defer server.Close()
			busy := httptest.NewServer(withoutProbes(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
			defer busy.Close()
			c := &client.Client{URLs: []string{busy.URL, server.URL}} // the first request fails over
			defer c.Close()

			submit := func(ctx context.Context) {
				for _, step := range tc.steps {
					if err := steps[step](ctx, c); err != nil {
						t.Errorf("step %c: %v", step, err)
					}
				}
			}
			var ended context.Context
			runInHandlerProcess(t, submit, submit, func(ctx context.Context) { ended = context.WithoutCancel(ctx) })
			submit(ended)
			submit(t.Context())

			node.mu.Lock()
			defer node.mu.Unlock()
			if want := tc.want + tc.want + strings.Repeat(".", 2*len(tc.want)); node.marks != want {
				t.Errorf("two attempts, an ended one and a producer: got %s, want %s", node.marks, want)
			}
		})
	}
}

func errorOf[T any](_ T, err error) error { return err }
