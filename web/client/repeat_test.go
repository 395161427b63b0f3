package client_test

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// refuser refuses every request, and counts those that are not probes.
type refuser struct {
	status   int
	mark     string        // a header that is set to "true"
	delay    time.Duration // before each response
	requests int
}

func (n *refuser) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	if r.URL.Path != "/healthz" {
		n.requests++
		time.Sleep(n.delay)
	}

	header := http.Header{"Content-Type": {api.MediaProblem}, "Retry-After": {"1"}, n.mark: {"true"}}
	if n.status == http.StatusInsufficientStorage && r.URL.Path == "/v1/jobs/batch" { // a full node refuses each line
		body := io.NopCloser(strings.NewReader(`{"line": 1, "error": {"status": 507, "code": "disk_full", "detail": "the reason"}}` + "\n"))
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {api.MediaNDJSON}}, Body: body, Close: true, Request: r}, nil
	}
	body := io.NopCloser(strings.NewReader(`{"code": "unavailable", "detail": "the reason"}`))
	return &http.Response{StatusCode: n.status, Header: header, Body: body, Request: r}, nil
}

func submitData(t *testing.T, c *client.Client, input client.Data) error {
	_, err := c.Submit(t.Context(), client.Task{Kind: "k", Input: input})
	return err
}

func batchOfSize(t *testing.T, c *client.Client, size int) (err error) {
	batch := []client.Submission{{Data: make([]byte, size), Iterations: 1}}
	for s, batchErr := range c.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		err = errors.Join(err, batchErr, s.Err)
	}
	return err
}

func TestRepeat_onlyWhatThePeerMayServe(t *testing.T) {
	senders := map[string]func(*testing.T, *client.Client) error{
		"read":   func(t *testing.T, c *client.Client) error { return calls(t, c)["wait"]() },
		"submit": func(t *testing.T, c *client.Client) error { return submitData(t, c, client.Bytes(nil)) },
		"batch":  func(t *testing.T, c *client.Client) error { return batchOfSize(t, c, 1) },
		"hash lease": func(t *testing.T, c *client.Client) error {
			_, err := c.Lease(t.Context(), jobs.Worker{Name: "w"}, jobs.Capacity{Jobs: 1, Wait: 5 * time.Second})
			return err
		},
	}
	one, two := []string{"proxy"}, []string{"a", "b"}
	for name, tc := range map[string]struct {
		node refuser
		urls []string
		want int
	}{
		"stale":            {refuser{status: 503, mark: api.HeaderStale}, one, 13},
		"full with a peer": {refuser{status: 507, mark: api.HeaderPeerInSync}, one, 13},
		"stopping":         {refuser{status: 503, mark: api.HeaderPeerInSync}, one, 13},
		"slow":             {refuser{status: 503, mark: api.HeaderStale, delay: 2 * time.Second}, one, 3},
		"busy":             {refuser{status: 503, mark: "Unknown"}, one, 1},
		"full and alone":   {refuser{status: 507, mark: "Unknown"}, one, 1},
		"stale and broken": {refuser{status: 500, mark: api.HeaderStale}, one, 1},
		"two addresses":    {refuser{status: 507, mark: api.HeaderPeerInSync}, two, 2},
	} {
		for sender, send := range senders {
			t.Run(name+"/"+sender, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					node, want := tc.node, tc.want
					if sender == "batch" && node.status == http.StatusInsufficientStorage {
						want = 1 // a refused line is not repeated
					}
					c := &client.Client{URLs: tc.urls, Rounds: 1, HTTP: &http.Client{Transport: &node}}
					start := time.Now()

					err := send(t, c)
					if err == nil || !strings.Contains(err.Error(), "the reason") || node.requests != want {
						t.Errorf("got %v after %d requests, want the refusal after %d", err, node.requests, want)
					}
					if slept := time.Since(start) - time.Duration(node.requests)*node.delay; slept != 0 {
						t.Errorf("the client slept for %v, want no sleep", slept)
					}
				})
			})
		}
	}
}

func TestRepeat_notOfALargeRequest(t *testing.T) {
	unknownSize := func() (io.ReadCloser, int64, error) { return io.NopCloser(strings.NewReader("x")), -1, nil }
	for name, send := range map[string]func(*client.Client) error{
		"1 MiB":        func(c *client.Client) error { return submitData(t, c, client.Bytes(make([]byte, 1<<20))) },
		"unknown size": func(c *client.Client) error { return submitData(t, c, unknownSize) },
		"batch":        func(c *client.Client) error { return batchOfSize(t, c, 1<<20) },
	} {
		node := &refuser{status: 503, mark: api.HeaderPeerInSync}
		c := &client.Client{URLs: []string{"proxy"}, Rounds: 1, HTTP: &http.Client{Transport: node}}
		if err := send(c); err == nil || node.requests != 1 {
			t.Errorf("%s: got %v after %d requests, want a refusal after 1", name, err, node.requests)
		}
	}
}

func TestRepeat_isFollowedByTheUsualRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &refuser{status: 503, mark: api.HeaderStale}
		c := &client.Client{URLs: []string{"proxy"}, Rounds: 3, HTTP: &http.Client{Transport: node}}
		start := time.Now()

		err := calls(t, c)["enqueue"]()
		if took := time.Since(start); err == nil || node.requests != 12+3 || took != 2*time.Second {
			t.Errorf("got %v after %d requests and %v, want a refusal after 15 and twice the Retry-After", err, node.requests, took)
		}
	})
}
