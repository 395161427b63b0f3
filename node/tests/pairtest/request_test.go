package pairtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"workmanager/jobs/jobstest"
)

// request sends a request to n, and returns the response and its body. A body in braces is JSON.
func (n *virtualNode) request(method, target, body string) (*http.Response, []byte) {
	n.client.HTTP.CloseIdleConnections() // the node may have restarted
	resp, text, err := n.roundTrip(n.newRequest(method, target, body))
	n.p.must(err)
	return resp, text
}

// requestJSON is request for a response with a JSON object, whose numbers it returns as json.Number.
func (n *virtualNode) requestJSON(method, target, body string) (object map[string]any, _ *http.Response) {
	resp, text := n.request(method, target, body)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	n.p.require(decoder.Decode(&object) == nil, "%s %s at %s: %s: %q is no JSON", method, target, n, resp.Status, text)
	return object, resp
}

// enqueueWithKey submits a hash job with an Idempotency-Key. The ID is "" after a refusal. Any goroutine may call it.
func (n *virtualNode) enqueueWithKey(key string, iterations int, data string) (id string, _ *http.Response) {
	req := n.newRequest("PUT", fmt.Sprint("/enqueue?iterations=", iterations), data)
	req.Header.Set("Idempotency-Key", key)
	resp, text, err := n.roundTrip(req)
	if err != nil {
		n.p.t.Error(err)
		return "", &http.Response{}
	}

	var job struct {
		ID string `json:"Work ID"`
	}
	if err := json.Unmarshal(text, &job); err != nil {
		n.p.t.Errorf("%s at %s: %q is no JSON", resp.Status, n, text)
	}
	return job.ID, resp
}

func (n *virtualNode) newRequest(method, target, body string) *http.Request {
	req := jobstest.Must(http.NewRequestWithContext(n.p.ctx, method, n.client.URLs[0]+target, strings.NewReader(body)))
	isLines := target == "/v1/jobs/batch" || target == "/v1/leases"
	if strings.HasPrefix(body, "{") && strings.HasSuffix(body, "}") && !isLines {
		req.Header.Set("Content-Type", "application/json")
	}
	return req
}

func (n *virtualNode) roundTrip(req *http.Request) (*http.Response, []byte, error) {
	resp, err := n.client.HTTP.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return resp, text, err
}
