package integration

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
	"workmanager/web/client"
)

// interceptor is a proxy that forwards a request unless the function reports that it has responded.
type interceptor func(http.ResponseWriter, *http.Request) bool

func (f interceptor) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if !f(w, r) {
		return http.DefaultTransport.RoundTrip(r)
	}
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func behindProxy(c *client.Client, f interceptor) *client.Client {
	return &client.Client{URLs: c.URLs, Rounds: 1, HTTP: &http.Client{Transport: f}}
}

func TestServe_outlastsForeignResponses(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, page := range map[string]struct {
		status      int
		media, body string
	}{
		"not found": {404, "text/html", "<html>"},
		"forbidden": {403, api.MediaProblem, `{"title":"blocked"}`},
		"page":      {200, "text/html", "<html>"},
		"JSON":      {200, "application/json", "{}"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newNodeClient(t)
			var seen sync.Map
			worker := behindProxy(c, func(w http.ResponseWriter, r *http.Request) bool {
				route := [2]any{r.Method, strings.Count(r.URL.Path, "/")}
				if _, isRepeated := seen.LoadOrStore(route, true); isRepeated {
					return false
				}
				w.Header().Set("Content-Type", page.media)
				w.WriteHeader(page.status)
				_, _ = io.WriteString(w, page.body)
				return true
			})
			const size = 2 * api.MaxInlineBytes
			var calls atomic.Int64
			startServe(t, worker, client.ServeOptions{Lease: time.Hour}, func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
				calls.Add(1)
				return input, nil
			})
			awaitView(t, c, submitToK(t, c, client.Task{}), isCompleted)
			large := submitToK(t, c, client.Task{Input: client.Bytes(make([]byte, size))})
			awaitView(t, c, large, func(v jobs.View) bool { return v.Task.Output.Size == size })
			if calls.Load() != 2 {
				t.Errorf("%d calls for 2 jobs", calls.Load())
			}
		})
	}
}

func TestReports_fitTheProxysBodyLimit(t *testing.T) {
	const limit = 10_000
	c := newNodeClient(t)
	worker := behindProxy(c, func(w http.ResponseWriter, r *http.Request) bool {
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		return r.ContentLength > limit
	})
	var reports []client.OwnReport
	for _, size := range []int{4000, limit, 4000, 4000, 4000} {
		_, lease, err := c.SubmitOwn(t.Context(), client.Task{Kind: "own"}, "w", time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		reports = append(reports, client.OwnReport{Lease: lease, Output: make([]byte, size)})
	}
	errs, err := worker.ReportOwn(t.Context(), reports)
	if errors.Join(err, errs[0], errors.Join(errs[2:]...)) != nil || jobs.CodeOf(errs[1]) != jobs.CodeTooLarge {
		t.Errorf("ReportOwn = %v, %v; want only the second report refused", errs, err)
	}

	_, lease, err := worker.SubmitOwn(t.Context(), client.Task{Kind: "own"}, "w", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if err := lease.Fail(t.Context(), &joberr.Failed{Reason: "exit 1", Stderr: make([]byte, 2*limit)}); err != nil {
		t.Errorf("Fail with a program's large stderr = %v", err)
	}

	startServe(t, worker, client.ServeOptions{}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		if job.Name == "stderr" {
			return nil, client.Permanent(&client.Failed{Reason: "verbose", Stderr: make([]byte, 2*limit)})
		}
		return bytes.NewReader(make([]byte, 2*limit)), nil
	})
	for name, want := range map[string]string{"stderr": "verbose", "output": "proxy's body limit"} {
		awaitView(t, c, submitToK(t, c, client.Task{Name: name}), func(v jobs.View) bool {
			return v.Rank == jobs.Failed && v.Task.Attempt == 1 && strings.Contains(v.Err, want)
		})
	}
}

func TestServeKinds_ordersJobsOrFallsBack(t *testing.T) {
	for node, want := range map[string]string{"current": "cababa", "earlier": "abcaba"} {
		t.Run(node, func(t *testing.T) {
			c := newNodeClient(t)
			worker := behindProxy(c, func(w http.ResponseWriter, r *http.Request) bool {
				r.URL.RawQuery = "jobs=1" // jobs that are leased ahead start in any order
				if node == "earlier" {
					r.URL.Path = strings.ReplaceAll(r.URL.Path, ",", "!")
				}
				return false
			})
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			defer stop()
			var got string
			handlers := map[string]client.Handler{}
			for _, task := range []client.Task{{Kind: "a"}, {Kind: "a"}, {Kind: "a"}, {Kind: "b"}, {Kind: "b"}, {Kind: "c", Priority: 1}} {
				if _, err := c.Submit(ctx, task); err != nil {
					t.Fatal(err)
				}
				handlers[task.Kind] = func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
					got += task.Kind
					if len(got) == len(want) {
						stop()
					}
					return nil, nil
				}
			}
			if err := worker.ServeKinds(ctx, handlers, client.ServeOptions{}); err != nil || got != want {
				t.Errorf("ran %s, want %s (%v)", got, want, err)
			}
		})
	}
}
