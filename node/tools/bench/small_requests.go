package bench

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"workmanager/web/api"
)

// This file holds the requests of SmallParts.

const (
	smallKind      = "small"
	smallInputSize = 200
	smallWorkers   = 50 // jobs in progress at once: concurrent workers, or leases per batch
)

// appendJob appends a line with a new job. No two inputs are equal, so a node must store each.
func (s *smallBench) appendJob(lines []byte) []byte {
	serial := s.serial.Add(1)
	input := fmt.Appendf(make([]byte, 0, 256), `{"n":"%012d","pad":"`, serial)
	for len(input) < smallInputSize {
		input = strconv.AppendUint(input, rand.Uint64(), 36)
	}
	input = append(input[:smallInputSize-2], `"}`...)
	lines = append(lines, `{"kind":"`+smallKind+`","data":"`...)
	lines = base64.StdEncoding.AppendEncode(lines, input)
	if s.numGroups > 0 {
		lines = fmt.Appendf(lines, `","group":"acct-%d`, serial%int64(s.numGroups))
	}
	return append(lines, "\"}\n"...)
}

func (s *smallBench) submitOne(ctx context.Context) error {
	_, err := s.request(ctx, http.MethodPost, s.url+"/v1/jobs", "application/json", string(s.appendJob(nil)))
	return err
}

func (s *smallBench) submitMany(ctx context.Context, n int) error {
	lines := make([]byte, 0, 2*smallInputSize*n)
	for range n {
		lines = s.appendJob(lines)
	}
	return s.postLines(ctx, "/v1/jobs/batch", lines, "queued")
}

// postLines posts a batch, and checks that each of its jobs is then in the given state.
func (s *smallBench) postLines(ctx context.Context, path string, lines []byte, state string) error {
	reply, err := s.request(ctx, http.MethodPost, s.url+path, api.MediaNDJSON, string(lines))
	if err != nil {
		return err
	}
	got, want := bytes.Count(reply, []byte(`"state":"`+state+`"`)), bytes.Count(lines, []byte("\n"))
	if got != want {
		return fmt.Errorf("POST %s: %d of %d jobs are %s: %.300s", path, got, want, state, reply)
	}
	return nil
}

// workOne waits for a job, calls handle, and completes the job.
func (s *smallBench) workOne(ctx context.Context, handle func()) error {
	header, input, err := s.send(ctx, http.MethodPost, s.url+"/v1/work/"+smallKind+"?wait=50s", "", "")
	if err != nil || len(input) == 0 {
		return err
	}
	handle()
	_, err = s.request(ctx, http.MethodPut, s.url+"/v1/leases/"+header.Get("Workmanager-Lease"), "", "")
	return err
}

// workMany leases a batch of jobs, and completes them in one request.
func (s *smallBench) workMany(ctx context.Context) error {
	reply, err := s.request(ctx, http.MethodPost, fmt.Sprintf("%s/v1/work/%s?wait=50s&jobs=%d", s.url, smallKind, smallWorkers), "", "")
	if err != nil || len(reply) == 0 {
		return err
	}
	var batch api.LeaseBatch
	if err := json.Unmarshal(reply, &batch); err != nil {
		return fmt.Errorf("read a batch of leases: %w", err)
	}
	var lines []byte
	for _, job := range batch.Jobs {
		lines = fmt.Appendf(lines, `{"lease":%q,"output":""}`+"\n", job.Lease)
	}
	return s.postLines(ctx, "/v1/leases", lines, "completed")
}

// ackCounter is a transport that counts acknowledged submits and completions.
type ackCounter struct {
	next *http.Transport
	all  atomic.Int64
	both atomic.Int64 // those that are durable on both nodes
}

func (c *ackCounter) reset() {
	c.all.Store(0)
	c.both.Store(0)
}

func (c *ackCounter) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := c.next.RoundTrip(req)
	if err != nil || res.StatusCode/100 != 2 {
		return res, err
	}
	switch route := req.Method + " " + req.URL.Path; {
	case route == "POST /v1/jobs", strings.HasPrefix(route, "PUT /v1/leases/"):
		c.count(res.Header.Get("Workmanager-Durability") == "both")
	case route == "POST /v1/jobs/batch":
		err = c.countLines(res, `"state":"queued"`)
	case route == "POST /v1/leases":
		err = c.countLines(res, `"state":"completed"`)
	}
	if err != nil {
		return nil, err
	}
	return res, nil
}

// countLines counts the lines of a response that contain marker. The body remains readable.
func (c *ackCounter) countLines(res *http.Response, marker string) error {
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	res.Body = io.NopCloser(bytes.NewReader(body))
	for line := range strings.Lines(string(body)) {
		if strings.Contains(line, marker) {
			c.count(strings.Contains(line, `"durability":"both"`))
		}
	}
	return err
}

func (c *ackCounter) count(isOnBoth bool) {
	if isOnBoth {
		c.both.Add(1)
	}
	c.all.Add(1)
}
