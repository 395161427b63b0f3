package integration

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// workerLoops has the two ways to run a handler for the kind k until ctx is done. Their errors are
// ignored, because the tests check what becomes of the job.
var workerLoops = map[string]func(ctx context.Context, c *client.Client, lease time.Duration, h client.Handler){
	"Serve": func(ctx context.Context, c *client.Client, lease time.Duration, h client.Handler) {
		_ = c.Serve(ctx, "k", client.ServeOptions{Worker: "first", Lease: lease, Concurrency: 2}, h)
	},
	"Work": func(ctx context.Context, c *client.Client, lease time.Duration, h client.Handler) {
		for ctx.Err() == nil {
			_, _ = c.Work(ctx, "k", client.WorkOptions{Worker: "first", Lease: lease, Wait: time.Minute}, h)
		}
	},
}

func succeed(context.Context, io.Reader, client.Leased) (io.Reader, error) { return nil, nil }

func hasTimedOut(v jobs.View) bool { return v.Rank == jobs.Failed && v.Err == "timed out after 1s" }

// goUntilCleanup calls f in a goroutine, and waits for it after the test's context has ended.
func goUntilCleanup(t *testing.T, f func()) {
	var running sync.WaitGroup
	running.Go(f)
	t.Cleanup(running.Wait)
}

// freezingTransport holds back the response to a request for jobs, as if the worker were frozen.
type freezingTransport struct {
	next   http.RoundTripper
	freeze func()
	thawed <-chan struct{}
}

func (f freezingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := f.next.RoundTrip(r)
	if strings.HasPrefix(r.URL.Path, "/v1/work/") {
		f.freeze()
		<-f.thawed
	}
	return resp, err
}

// Guarantee: lost-workers.
func TestTimeout_silentWorkerLosesItsLease(t *testing.T) {
	t.Parallel()
	for name, loop := range workerLoops {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, c *client.Client) {
				frozen, freeze := context.WithCancel(t.Context())
				defer freeze()
				silent := &client.Client{URLs: c.URLs, HTTP: &http.Client{Transport: freezingTransport{c.HTTP.Transport, freeze, t.Context().Done()}}}
				id := submitToK(t, c, client.Task{Retries: -1, Needs: client.Needs{Timeout: time.Second}})
				goUntilCleanup(t, func() { loop(t.Context(), silent, 2*time.Second, succeed) })
				<-frozen.Done()
				startServe(t, c, client.ServeOptions{Worker: "second"}, succeed)
				awaitView(t, c, id, isCompleted)
			})
		})
	}
}

func TestTimeout_workerFailsAHandlerThatDoesNotReturn(t *testing.T) {
	t.Parallel()
	for name, loop := range workerLoops {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, c *client.Client) {
				id := submitToK(t, c, client.Task{Retries: -1, Needs: client.Needs{Timeout: time.Second}})
				contextEnded := make(chan struct{})
				goUntilCleanup(t, func() {
					loop(t.Context(), c, time.Hour, func(ctx context.Context, _ io.Reader, _ client.Leased) (io.Reader, error) {
						<-ctx.Done()
						close(contextEnded) // panics if the job runs twice
						<-t.Context().Done()
						return strings.NewReader("late"), nil
					})
				})
				awaitView(t, c, id, hasTimedOut)
				select {
				case <-contextEnded:
				case <-time.After(20 * time.Second):
					t.Error("the handler's context has not ended")
				}
			})
		})
	}
}

func TestServe_stuckHandlerFreesItsSlotWhenItReturns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		unstuck, unstick := context.WithCancel(t.Context())
		defer unstick()
		// One slot stays occupied without being stuck, so that Serve does not give up.
		startServe(t, c, client.ServeOptions{Concurrency: 2}, func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
			switch job.Name {
			case "long":
				<-ctx.Done()
			case "stuck":
				<-unstuck.Done()
			}
			return nil, nil
		})
		submitToK(t, c, client.Task{Name: "long"})
		stuck := submitToK(t, c, client.Task{Name: "stuck", Retries: -1, Needs: client.Needs{Timeout: time.Second}})
		awaitView(t, c, stuck, hasTimedOut)
		next := submitToK(t, c, client.Task{})
		if v, err := c.Job(t.Context(), next, 200*time.Millisecond); err != nil || v.State() != jobs.StateQueued {
			t.Errorf("while no slot is free the next job is %s, %v; want queued", v.State(), err)
		}
		unstick()
		awaitView(t, c, next, isCompleted)
		awaitView(t, c, stuck, hasTimedOut)
	})
}

// stallingTransport never answers a request for a job's input.
type stallingTransport struct{ next http.RoundTripper }

func (s stallingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/input") {
		<-r.Context().Done()
	}
	return s.next.RoundTrip(r)
}

func TestServe_stalledDownloadTimesOut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		id := submitToK(t, c, client.Task{Input: client.Bytes(make([]byte, 2<<20)), Retries: -1, Needs: client.Needs{Timeout: time.Second}})
		stalled := &client.Client{URLs: c.URLs, HTTP: &http.Client{Transport: stallingTransport{c.HTTP.Transport}}}
		startServe(t, stalled, client.ServeOptions{}, succeed)
		awaitView(t, c, id, hasTimedOut)
	})
}

func TestTake_leavesTheTimeoutToTheNode(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		id := submitToK(t, c, client.Task{Retries: -1, Needs: client.Needs{Timeout: time.Second}})
		taken, err := c.Take(t.Context(), "k", client.WorkOptions{Wait: time.Minute})
		if taken == nil {
			t.Fatalf("Take = nil, %v", err)
		}
		defer taken.Close()
		awaitView(t, c, id, hasTimedOut)
	})
}
