//go:build linux

package harness

import (
	"bytes"
	"context"
	"crypto/sha512"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"workmanager/web/api"
)

// Chain is the reference: SHA-512 applied n times to data.
func Chain(data string, n uint64) string {
	v := sha512.Sum512([]byte(data))
	for ; n > 1; n-- {
		v = sha512.Sum512(v[:])
	}
	return hex.EncodeToString(v[:])
}

// Reply is an answer read to its end.
type Reply struct {
	Status int
	Header http.Header
	Body   []byte
}

func (r Reply) String() string { return fmt.Sprintf("%d %s", r.Status, Tail(string(r.Body), 600)) }

// Ask sends one request. headers are names and values in turn.
func (n *Node) Ask(method, path string, body io.Reader, headers ...string) (Reply, error) {
	return n.AskAt(n.URL(path), method, body, headers...)
}

// AskAt is Ask of a whole URL.
func (n *Node) AskAt(url, method string, body io.Reader, headers ...string) (Reply, error) {
	return n.Do(context.Background(), url, method, body, headers...)
}

// Do returns what came of a body that broke off, too.
func (n *Node) Do(ctx context.Context, url, method string, body io.Reader, headers ...string) (Reply, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return Reply{}, err
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	res, err := n.HTTP.Do(req)
	if err != nil {
		return Reply{}, err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return Reply{res.StatusCode, res.Header, b}, err
}

// Must sends one request whose answer must have the status.
func (n *Node) Must(status int, method, path string, body io.Reader, headers ...string) Reply {
	n.T.Helper()
	r, err := n.Ask(method, path, body, headers...)
	if err != nil {
		n.T.Fatalf("%s %s: %v", method, path, err)
	}
	if r.Status != status {
		n.T.Fatalf("%s %s: got %v, want %d", method, path, r, status)
	}
	return r
}

// Decode reads an answer's JSON into out.
func Decode(t testing.TB, r Reply, out any) {
	t.Helper()
	if err := json.Unmarshal(r.Body, out); err != nil {
		t.Fatalf("%v: %v", r, err)
	}
}

// Enqueue submits data by the old route and returns its Work ID.
func (n *Node) Enqueue(data string, iterations uint64, headers ...string) string {
	n.T.Helper()
	headers = append([]string{"Content-Type", "application/octet-stream"}, headers...)
	r := n.Must(http.StatusOK, "PUT", fmt.Sprintf("/enqueue?iterations=%d", iterations), strings.NewReader(data), headers...)
	var w api.WorkID
	Decode(n.T, r, &w)
	return w.ID
}

// Job returns a job as it stands.
func (n *Node) Job(id string) api.Job {
	n.T.Helper()
	var j api.Job
	Decode(n.T, n.Must(http.StatusOK, "GET", "/v1/jobs/"+id, nil), &j)
	return j
}

// Completed waits for a job's end and checks its value.
func (n *Node) Completed(id, want string) api.Job {
	n.T.Helper()
	var j api.Job
	Poll(n.T, 3*time.Minute, "job "+id+" ends", func() string {
		Decode(n.T, n.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"?wait=20s", nil), &j)
		if j.State == "queued" || j.State == "leased" {
			return fmt.Sprintf("%s, %d of %d done", j.State, j.Done, j.Iterations)
		}
		return ""
	})
	if j.State != "completed" || j.Value != want || j.Done != j.Iterations {
		n.T.Errorf("job %s: got %+v, want completed with %s", id, j, want)
	}
	return j
}

// Status returns the node's snapshot.
func (n *Node) Status() api.Status {
	n.T.Helper()
	var s api.Status
	Decode(n.T, n.Must(http.StatusOK, "GET", "/status", nil), &s)
	return s
}

// Idle waits until no job is open.
func (n *Node) Idle(d time.Duration) {
	n.T.Helper()
	PollEvery(n.T, 50*time.Millisecond, d, "all jobs end", func() string {
		if s := n.Status(); s.Queued+s.Leased > 0 {
			return fmt.Sprintf("%d queued, %d leased, %d completed", s.Queued, s.Leased, s.Completed)
		}
		return ""
	})
}

// Results follows the cursor from after to its present end.
func (n *Node) Results(after string) (list []api.Result, cursor string) {
	n.T.Helper()
	for {
		var page api.ResultList
		Decode(n.T, n.Must(http.StatusOK, "GET", "/v1/results?limit=1000&after="+url.QueryEscape(after), nil), &page)
		list, after = append(list, page.Results...), page.Cursor
		if !page.More {
			return list, after
		}
	}
}

// Problem checks that an error is what every error must be, and returns it.
func Problem(t testing.TB, r Reply) api.Problem {
	t.Helper()
	var p api.Problem
	if got := r.Header.Get("Content-Type"); got != api.MediaProblem {
		t.Errorf("error of type %q, want %q: %v", got, api.MediaProblem, r)
		return p
	}
	Decode(t, r, &p)
	if p.Status != r.Status || p.Title == "" || p.Detail == "" || p.Code == "" {
		t.Errorf("problem lacks something: %v", r)
	}
	for _, leak := range []string{"goroutine ", ".go:", "runtime.", "SQL", "panic"} {
		if bytes.Contains(r.Body, []byte(leak)) {
			t.Errorf("an error tells of our inside (%q): %v", leak, r)
		}
	}
	return p
}

// PutJSON stores a setting.
func (n *Node) PutJSON(path, body string) {
	n.T.Helper()
	n.Must(http.StatusOK, "PUT", path, strings.NewReader(body), "Content-Type", "application/json")
}

// Send is like Ask with a context, but a non-2xx response is an error. It also returns the
// received part of an interrupted body.
func (n *Node) Send(ctx context.Context, method, path, body string, headers ...string) (Reply, error) {
	r, err := n.Do(ctx, n.URL(path), method, strings.NewReader(body), headers...)
	if err == nil && r.Status/100 != 2 {
		err = errors.New(r.String())
	}
	return r, err
}

// Session is how a node stands with its peer, by its log.
func (n *Node) Session() string {
	log := n.Log.String()
	i := strings.LastIndex(log, "msg=session ")
	if i < 0 {
		return "down"
	}
	_, rest, _ := strings.Cut(log[i:], " is=")
	is, _, _ := strings.Cut(rest, " ")
	return is
}

// Page decodes the JSON at path into out.
func (n *Node) Page(path string, out any) error {
	r, err := n.Ask("GET", path, nil)
	if err == nil && r.Status != http.StatusOK {
		err = errors.New(r.String())
	}
	if err == nil {
		err = json.Unmarshal(r.Body, out)
	}
	return err
}

// Both waits until a job written at n is answered with both, and returns how
// long that took.
func (n *Node) Both(d time.Duration) time.Duration {
	n.T.Helper()
	begin := time.Now()
	Poll(n.T, d, n.Name+" answers both", func() string {
		r, err := n.Ask("PUT", "/enqueue?iterations=1", strings.NewReader(fmt.Sprint("probe ", time.Now().UnixNano())), "Content-Type", "application/octet-stream")
		if err != nil {
			return err.Error()
		}
		if got := r.Header.Get(api.HeaderDurability); r.Status != http.StatusOK || got != "both" {
			return fmt.Sprint(r, " ", got, " ", r.Header.Get(api.HeaderDurabilityReason))
		}
		return ""
	})
	return time.Since(begin)
}

// Local waits until a job written at n is answered with local for a reason, and
// returns it.
func (n *Node) Local(d time.Duration) (reason string) {
	n.T.Helper()
	Poll(n.T, d, n.Name+" answers local", func() string {
		r, err := n.Ask("PUT", "/enqueue?iterations=1", strings.NewReader(fmt.Sprint("probe ", time.Now().UnixNano())), "Content-Type", "application/octet-stream")
		if err != nil {
			return err.Error()
		}
		reason = r.Header.Get(api.HeaderDurabilityReason)
		if got := r.Header.Get(api.HeaderDurability); r.Status != http.StatusOK || got != "local" || reason == "" {
			return fmt.Sprint(r, " ", got, " ", reason)
		}
		return ""
	})
	return reason
}

// Progress waits until a job is at a worker of that name and further than done.
func (n *Node) Progress(d time.Duration, id, worker string, done uint64) (j api.Job) {
	n.T.Helper()
	Poll(n.T, d, fmt.Sprintf("job %s is at %s and beyond %d iterations", id, worker, done), func() string {
		if j = n.Job(id); j.State != "leased" || !strings.HasPrefix(j.Worker, worker+"/") || j.Done <= done {
			return fmt.Sprintf("%s at %q, %d done", j.State, j.Worker, j.Done)
		}
		return ""
	})
	return j
}

// Cancel withdraws a job.
func (n *Node) Cancel(id string) {
	n.T.Helper()
	n.Must(http.StatusOK, "DELETE", "/v1/jobs/"+id, nil)
}
