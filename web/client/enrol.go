package client

import (
	"context"
	"encoding/json"
	"net/url"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	enrolPath         = "/worker/enrol"
	enrolInstancePath = "/worker/enrol/instance"
	// enrolTimeout bounds an enrolment at one node.
	enrolTimeout = 5 * time.Second
	// enrolRetry is the delay after a failed exchange while the old credential is still valid.
	enrolRetry = 5 * time.Second
	// maxRefusedBackoff bounds the backoff, which starts at a second, of a worker whose enrolment is rejected. The
	// worker backs off because each attempt adds a line to the audit log. maxInstanceBackoff, the bound for EC2
	// instances, is lower because an instance is rejected only until EC2 lists it.
	maxRefusedBackoff, maxInstanceBackoff = time.Minute, 10 * time.Second
	// credentialWait is how long a call waits for a new credential while the old
	// credential is still valid.
	credentialWait = 250 * time.Millisecond
)

// enrolment is a worker's credential, which is valid at both nodes.
type enrolment struct {
	mu         sync.Mutex // guards the rest
	credential string
	renewAt    time.Time // when to renew: half-way to its expiry
	expiresAt  time.Time
	running    *exchange // in progress, or nil

	refusal error         // error of the last exchange, if no valid credential is left
	backoff time.Duration // backoff to apply after the next rejection
}

// exchange is a request for a new credential, shared by all waiting calls.
type exchange struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the request ends
	err    error         // valid after done is closed
}

// usesEnrolment reports whether the client is a worker that authenticates by credentials.
func (c *Client) usesEnrolment() bool { return c.Worker != "" && (c.Token != "" || c.Instance != nil) }

// isEnrolPath reports whether a path is an enrolment route, which needs no credential.
func isEnrolPath(path string) bool { return path == enrolPath || path == enrolInstancePath }

// exposesSecret reports whether a request to node would send a token or a credential unencrypted over a network.
func (c *Client) exposesSecret(node *url.URL) bool {
	hasSecret := c.Token != "" || c.usesEnrolment()
	return hasSecret && node.Scheme == "http" && !isLoopback(node.Hostname())
}

// credential returns the token or credential for a call.
func (c *Client) credential(ctx context.Context, path string) (string, error) {
	if c.handlerNodes != nil {
		return c.handlerNodes.worker.credential(ctx, path)
	}
	if !c.usesEnrolment() || isEnrolPath(path) {
		return c.token(), nil
	}
	e := &c.enrolment
	e.mu.Lock()
	text, now := e.credential, time.Now()
	good := text != "" && now.Before(e.expiresAt)
	if good && now.Before(e.renewAt) {
		e.mu.Unlock()
		return text, nil
	}
	x := e.running
	if x == nil && e.refusal != nil && now.Before(e.renewAt) {
		if !c.refreshToken(c.token()) {
			defer e.mu.Unlock()
			return "", e.refusal
		}
		e.backoff = 0 // restart the backoff: the nodes may reject the new token briefly, until they load it
	}
	if x == nil {
		// The exchange is shared, so Close ends it and this call's context does not.
		all, end := context.WithCancel(context.WithoutCancel(ctx))
		x = &exchange{cancel: end, done: make(chan struct{})}
		e.running = x
		go c.runExchange(all, x)
	}
	e.mu.Unlock()

	var late <-chan time.Time // nil unless the old credential is still valid
	if good {
		t := time.NewTimer(credentialWait)
		defer t.Stop()
		late = t.C
	}
	select {
	case <-x.done:
	case <-late:
		return text, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case x.err == nil:
		return e.credential, nil
	case good: // renewal failed, perhaps as the nodes are busy or cannot reach EC2; use the old credential
		return text, nil
	}
	return "", x.err
}

// runExchange gets a new credential.
func (c *Client) runExchange(ctx context.Context, x *exchange) {
	defer x.cancel()
	token := c.token()
	got, err := c.Enrol(ctx)
	refused := jobs.CodeOf(err) == jobs.CodeAuth || jobs.CodeOf(err) == jobs.CodeForbidden
	renewed := refused && c.refreshToken(token)
	if renewed {
		got, err = c.Enrol(ctx)
	}

	e := &c.enrolment
	e.mu.Lock()
	defer e.mu.Unlock()
	if renewed {
		e.backoff = 0
	}
	now := time.Now()
	e.refusal = nil
	switch {
	case err == nil:
		ttl := time.Duration(got.TTLSeconds * float64(time.Second))
		e.credential, e.renewAt, e.expiresAt, e.backoff = got.Credential, now.Add(ttl/2), now.Add(ttl), 0
	case refused && (e.credential == "" || !now.Before(e.expiresAt)):
		most := maxRefusedBackoff
		if c.Instance != nil {
			most = maxInstanceBackoff
		}
		e.refusal, e.renewAt, e.backoff = err, now.Add(e.backoff), min(max(time.Second, 2*e.backoff), most)
	default:
		e.renewAt = now.Add(enrolRetry)
	}

	x.err, e.running = err, nil
	close(x.done)
}

// close cancels and waits for any exchange in progress.
func (e *enrolment) close() {
	e.mu.Lock()
	x := e.running
	e.mu.Unlock()
	if x != nil {
		x.cancel()
		<-x.done
	}
}

// dropCredential discards a rejected credential, so that the next call enrols again.
func (c *Client) dropCredential() {
	if c.handlerNodes != nil {
		c = c.handlerNodes.worker
	}
	c.enrolment.mu.Lock()
	defer c.enrolment.mu.Unlock()
	c.enrolment.credential = ""
}

// Enrol obtains a credential for Worker, authenticated by Token or Instance. Other
// methods enrol automatically.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) Enrol(ctx context.Context) (api.EnrolResponse, error) {
	path, req := enrolPath, any(api.EnrolRequest{Name: c.Worker})
	if c.Instance != nil {
		path, req = enrolInstancePath, *c.Instance
	}
	var got api.EnrolResponse
	body, err := json.Marshal(req)
	if err != nil {
		return got, err
	}
	_, err = c.postToAnyNode(ctx, path, body, "", enrolTimeout, func(text []byte) error { return json.Unmarshal(text, &got) })
	return got, err
}
