package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
	"workmanager/web/client"
)

// reportRefuser is a transport that refuses the first reports of a worker.
type reportRefuser struct {
	status  int
	code    jobs.Code
	reports atomic.Int64
}

func (f *reportRefuser) RoundTrip(r *http.Request) (*http.Response, error) {
	isReport := r.URL.Path == "/v1/leases" || strings.HasPrefix(r.URL.Path, "/v1/leases/") && (r.Method == http.MethodPut || r.Method == http.MethodDelete)
	if !isReport || f.reports.Add(1) > 2 {
		return http.DefaultTransport.RoundTrip(r)
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", api.MediaProblem)
	w.WriteHeader(f.status)
	fmt.Fprintf(w, `{"code": %q}`, f.code)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func TestServe_resendsRefusedReports(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for code, status := range map[jobs.Code]int{jobs.CodeDiskFull: 507, jobs.CodeBusy: 503, jobs.CodeLimited: 429} {
		for outcome, want := range map[string]jobs.Rank{"small": jobs.Completed, "large": jobs.Completed, "failure": jobs.Failed} {
			t.Run(fmt.Sprint(code, " ", outcome), func(t *testing.T) {
				c := newNodeClient(t)
				worker := &client.Client{URLs: c.URLs, Rounds: 1, HTTP: &http.Client{Transport: &reportRefuser{status: status, code: code}}}
				id := submitToK(t, c, client.Task{})
				startServe(t, worker, client.ServeOptions{}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
					if job.Attempt > 1 {
						t.Errorf("attempt %d", job.Attempt)
					}
					switch outcome {
					case "failure":
						return nil, client.Final(errors.New("bad input"))
					case "large":
						return strings.NewReader(strings.Repeat("x", 100_000)), nil
					}
					return nil, nil
				})
				awaitView(t, c, id, func(v jobs.View) bool { return v.Rank == want })
			})
		}
	}
}

func TestClient_dropsIdleConnectionsToAFullNode(t *testing.T) {
	t.Parallel()
	const pooled = 4
	for status, media := range map[int]string{507: api.MediaProblem, 200: api.MediaNDJSON} {
		var requests, conns atomic.Int64
		var arrived, calls sync.WaitGroup
		arrived.Add(pooled)
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) <= pooled {
				arrived.Done()
				arrived.Wait()
			} else {
				w.Header().Set("Connection", "close")
				w.Header().Set("Content-Type", media)
				w.WriteHeader(status)
			}
			fmt.Fprint(w, `{"node":"a"}`)
		}))
		server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				conns.Add(1)
			}
		}
		server.Start()
		t.Cleanup(server.Close)
		c := &client.Client{URLs: []string{server.URL}, Rounds: 1}
		call := func() { _, _ = c.Status(t.Context()) }
		for range pooled {
			calls.Go(call)
		}
		calls.Wait()
		call()
		call()
		if n := conns.Load(); n <= pooled {
			t.Errorf("after a %d, the next request used one of the %d old connections", status, n)
		}
	}
}
