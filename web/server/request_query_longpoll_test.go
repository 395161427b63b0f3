package server_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// proxyTimeout is the default read timeout of nginx and cloud load balancers.
const proxyTimeout = 60 * time.Second

func TestLongPolls_endBeforeProxyTimeout(t *testing.T) {
	t.Parallel()
	var waits []time.Duration
	f := &fake{
		job: func(_ context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
			waits = append(waits, wait)
			return jobs.View{Job: jobs.Job{ID: id, Iterations: 5, Home: "a", CreatedAt: time.UnixMicro(1)}, Done: 1}, nil
		},
		results: func(_ context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
			waits = append(waits, q.Wait)
			return jobs.Results{Cursor: "c"}, nil
		},
		lease: func(_ context.Context, _ jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error) {
			waits = append(waits, c.Wait)
			return nil, nil
		},
	}
	f.copied = f.job
	s := serve(t, validated(t, f.server(t)))
	const job = "/v1/jobs/0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	for _, path := range []string{job + "?wait=60s", job + "?wait=60", job + "?wait=1m", job + "?wait=24h", job + "?wait=1e300", job + "?wait=replicated", "/v1/results?wait=60s", "/v1/results?wait=3600"} {
		if a := send(t, s, "GET", path, nil); a.status != 200 {
			t.Errorf("GET %s: %d %s", path, a.status, a.body)
		}
	}
	body := `{"worker":{"name":"w","instance":"i","cores":1,"rate":1},"jobs":1,"iterations":1,"wait":60}`
	if a := send(t, s, "POST", "/worker/lease", strings.NewReader(body), "Content-Type: application/json"); a.status != 200 {
		t.Errorf("a lease that waits: %d %s", a.status, a.body)
	}
	if len(waits) != 9 {
		t.Errorf("%d waits", len(waits))
	}
	for i, got := range waits {
		if got <= 0 || got > proxyTimeout-10*time.Second {
			t.Errorf("call %d waits %v, a proxy's time-out is %v", i, got, proxyTimeout)
		}
	}
}
