package sync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Some state is never replicated: an upload not yet used by a job, the progress of a bulk action, a
// position in a list, a channel. A query reads or adds to such state at the peer on behalf of a client, so
// that the client can use either node. Queries change no row and are never forwarded.

// queryTimeout bounds the wait for the start of a response.
const queryTimeout = 3 * time.Second

// QueryHandler returns the response to a query. ctx names the client and the jobs visible to the client.
// A *jobs.Error is passed on to the client.
type QueryHandler = func(ctx context.Context, arg string) (io.ReadCloser, error)

// HandleQuery sets the handler of a topic, before the engine serves.
func (e *Engine) HandleQuery(topic string, h QueryHandler) {
	e.server.queries[topic] = h
}

type queryCall struct {
	caller
	Topic string `json:"topic"`
	Arg   string `json:"arg"`
	Owner string `json:"owner,omitempty"`
	View  string `json:"view,omitempty"`
}

// MaxBody leaves room for an argument of 1 MiB in which every byte is escaped.
func (queryCall) MaxBody() int64 { return 8 << 20 }

// Query calls the peer's handler of a topic for the client of ctx. The caller must close the response.
// The error is the handler's *jobs.Error, or has jobs.CodeNotFound if the node has no peer or the
// peer's release lacks the topic, or has jobs.CodeUnavailable.
func (cl *client) Query(ctx context.Context, topic, arg string) (io.ReadCloser, error) {
	return cl.query(ctx, topic, arg, func() bool { return false })
}

// QueryJSON is Query for a topic that JSONHandler serves. A string is sent as it is, and any other argument as JSON.
func QueryJSON[Out any](ctx context.Context, e *Engine, topic string, in any) (out Out, _ error) {
	arg, isText := in.(string)
	if !isText {
		text, err := json.Marshal(in)
		if err != nil {
			return out, err
		}
		arg = string(text)
	}

	body, err := e.Query(ctx, topic, arg)
	if err != nil {
		return out, err
	}
	defer body.Close() //nolint:errcheck // read-only

	reply, err := io.ReadAll(io.LimitReader(body, maxReply)) // to its end, so that the connection is reused
	if err != nil {
		return out, jobs.Errorf(jobs.CodeUnavailable, "cannot read the peer's response: %v", err).Retry(time.Second)
	}
	err = json.Unmarshal(reply, &out)
	return out, err
}

// JSONHandler returns a handler for the queries of QueryJSON.
func JSONHandler[In, Out any](serve func(context.Context, In) (Out, error)) QueryHandler {
	return func(ctx context.Context, arg string) (io.ReadCloser, error) {
		var in In
		if text, isText := any(&in).(*string); isText {
			*text = arg
		} else if err := json.Unmarshal([]byte(arg), &in); err != nil {
			return nil, jobs.Errorf(jobs.CodeMalformed, "invalid query %q: %v", jobs.Clip(arg), err)
		}

		out, err := serve(ctx, in)
		if err != nil {
			return nil, err
		}
		reply, err := json.Marshal(out)
		return io.NopCloser(bytes.NewReader(reply)), err
	}
}

// SlowQuery is Query without a timeout for as long as the peer is connected.
func (cl *client) SlowQuery(ctx context.Context, topic, arg string) (io.ReadCloser, error) {
	return cl.query(ctx, topic, arg, cl.peer.Connected)
}

func (cl *client) query(ctx context.Context, topic, arg string, shouldWait func() bool) (io.ReadCloser, error) {
	if !cl.pair.Paired() {
		return nil, jobs.Errorf(jobs.CodeNotFound, "this node has no peer")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	watchdog := time.AfterFunc(queryTimeout, func() {
		for shouldWait() {
			select {
			case <-time.After(queryTimeout):
			case <-ctx.Done():
				return
			}
		}
		cancel(errPeerTimeout)
	})
	body, err := cl.sendQuery(ctx, queryCall{cl.net.caller, topic, arg, rights.OwnerOf(ctx), rights.ViewOf(ctx)})
	watchdog.Stop()
	if err == nil {
		return timeoutBody{body, watchdog, cancel}, nil
	}
	cancel(nil)
	if _, ok := errors.AsType[*jobs.Error](err); !ok {
		cl.mon.log.Debug("query of the peer failed", "topic", topic, "err", err)
		err = jobs.Errorf(jobs.CodeUnavailable, "%s", cl.peer.Unasked()).Retry(time.Second)
	}
	return nil, err
}

func (cl *client) sendQuery(ctx context.Context, call queryCall) (io.ReadCloser, error) {
	addr := cl.peer.peerAddr()
	if addr == "" || !cl.peer.Connected() {
		return nil, ErrNoPeer
	}
	resp, err := cl.net.send(ctx, http.MethodPost, cl.net.url(addr, "/peer/query"), call)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close() //nolint:errcheck // read-only
	switch resp.StatusCode {
	case http.StatusNotFound:
		_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxReply)) // so that the connection is reused
		return nil, jobs.Errorf(jobs.CodeNotFound, "the peer runs an earlier release; upgrade it")
	case http.StatusUnprocessableEntity:
		refused := new(jobs.Error)
		if err := json.NewDecoder(io.LimitReader(resp.Body, maxReply)).Decode(refused); err != nil {
			return nil, err
		}
		return nil, refused
	}
	return nil, readRefusal(resp)
}

func (s *server) serveQuery(w http.ResponseWriter, r *http.Request) {
	in, ok := readCall[queryCall](s, w, r)
	if !ok {
		return
	}
	handler := s.queries[in.Topic]
	if handler == nil {
		http.NotFound(w, r)
		return
	}
	body, err := handler(rights.WithView(rights.WithOwner(r.Context(), in.Owner), in.View), in.Arg)
	if refused, ok := errors.AsType[*jobs.Error](err); ok {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnprocessableEntity)
		_ = json.NewEncoder(w).Encode(refused) // the peer may have disconnected
		return
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	defer body.Close() //nolint:errcheck // read-only
	w.Header().Set("Content-Type", mediaBlob)
	if _, err := io.Copy(deadlineWriter{w, http.NewResponseController(w)}, body); err != nil {
		panic(http.ErrAbortHandler) // a partial response must not look complete
	}
}
