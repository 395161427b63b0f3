package integration

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/client"
)

// newLoggedClient is like newNodeClient, and captures slog.Default. So the test does not run in parallel.
func newLoggedClient(t *testing.T) (*client.Client, *jobstest.Buffer) {
	log := new(jobstest.Buffer)
	previous := slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil)))
	t.Cleanup(func() { slog.SetDefault(previous) })
	url := "http://" + nodetest.Start(t, node.Parts{}).Addr()
	c := &client.Client{URLs: []string{url}}
	t.Cleanup(c.Close)
	return c, log
}

// workOnce completes the next job of the kind k, and returns it.
func workOnce(t *testing.T, c *client.Client) (leased client.Leased) {
	t.Helper()
	isLeased, err := c.Work(t.Context(), "k", client.WorkOptions{Wait: jobs.MaxWait}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		leased = job
		return nil, nil
	})
	if !isLeased || err != nil {
		t.Fatalf("Work = %t, %v", isLeased, err)
	}
	return leased
}

type traceKey struct{}

func TestHeaders_functionNeverCostsAJob(t *testing.T) {
	c, log := newLoggedClient(t)
	c.Headers = func(ctx context.Context) (map[string]string, error) {
		switch trace := ctx.Value(traceKey{}).(string); trace {
		case "error":
			return map[string]string{"trace": "secret"}, errors.New("no span")
		case "panic":
			panic("no span")
		case "none":
			return nil, nil
		default:
			return map[string]string{"trace": trace, "own": "overridden"}, nil
		}
	}
	own := map[string]string{"own": "ü"}
	fits := strings.Repeat("x", jobs.MaxHeadersBytes-len("trace"+"own"+"ü"))
	for name, submit := range submitters {
		for _, step := range []struct {
			trace    string
			isKept   bool
			warnings int
		}{
			{"a", true, 0}, {"none", false, 0}, {"error", false, 1}, {"panic", false, 0}, {fits, true, 0},
			{"panic", false, 1}, {fits + "x", false, 1}, {"secret\xff", false, 0}, {"b", true, 0},
		} {
			log.Reset()
			ctx := context.WithValue(t.Context(), traceKey{}, step.trace)
			if _, err := submit(ctx, c, client.Task{Kind: "k", Input: client.Bytes([]byte("in")), Headers: own}); err != nil {
				t.Fatalf("%s with %.10q: %v", name, step.trace, err)
			}
			want := map[string]string{"own": "ü"}
			if step.isKept {
				want["trace"] = step.trace
			}
			if got := workOnce(t, c).Headers; !maps.Equal(got, want) {
				t.Errorf("%s with %.10q: the handler got %.10q", name, step.trace, got)
			}
			if text := log.String(); strings.Count(text, "level=WARN") != step.warnings || strings.Contains(text, "secret") {
				t.Errorf("%s with %.10q logged %q, want %d warnings without a value", name, step.trace, text, step.warnings)
			}
		}
	}
}

func TestHeaders_reachTheHandlerOfServe(t *testing.T) {
	c := newNodeClient(t)
	want := map[string]string{"traceparent": "00-1-2-01", "a b": "c&d=\n"}
	submitToK(t, c, client.Task{Headers: want})
	leased := make(chan client.Leased, 1)
	startServe(t, c, client.ServeOptions{}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		leased <- job
		return nil, nil
	})
	if got := (<-leased).Headers; !maps.Equal(got, want) {
		t.Errorf("the handler got %q", got)
	}
}
