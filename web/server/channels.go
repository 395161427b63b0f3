package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/jobs/rights"
	"workmanager/web/server/admission"
	"workmanager/web/server/channel"
)

const (
	maxPublishBody  = 1 << 20
	maxAddressBytes = 255

	// channelPageBytes bounds the messages of a response, unless the first alone is larger.
	channelPageBytes = 256 << 10
	// freePageBytes bounds the messages of a response that reserves no memory.
	freePageBytes = admission.FreeBytes / 2

	// channelTopic is the peer query that publishes messages. The argument is a forwardedMessages in JSON.
	channelTopic = "channel"
	// maxForwards bounds the concurrent queries of channelTopic, and so their connections and memory.
	maxForwards = 8
	// forwardTimeout is how long a publisher waits for the peer.
	forwardTimeout = 500 * time.Millisecond
)

// channelServer serves the channels of the Celery transport. A channel belongs to the caller's owner, even
// if clients share their jobs. Its requests have their own long polls and memory, and so take none from jobs.
type channelServer struct {
	gate      *admission.Gate
	transport *transport
	store     *channel.Store
	pair      Pair          // may be nil
	forwards  chan struct{} // a semaphore of maxForwards
}

func newChannelServer(g *admission.Gate, t *transport, pair Pair) *channelServer {
	store := channel.New(channel.Config{Now: time.Now, Limits: channel.DefaultLimits()})
	return &channelServer{gate: g, transport: t, store: store, pair: pair, forwards: make(chan struct{}, maxForwards)}
}

// withChannelPools wraps h so that it reserves memory in the pools for channels.
func (s *channelServer) withChannelPools(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		s.transport.allowanceOf(w, r).UseChannelPools()
		return h(w, r)
	}
}

// channelNamePattern matches the name of a channel, and the ID of a message.
var channelNamePattern = lazyregexp.New(`^[A-Za-z0-9._-]{1,64}$`)

func checkChannelName(in, field, name string) error {
	if channelNamePattern.MatchString(name) {
		return nil
	}
	return jobs.Invalid(in, field, "value_error.str", "%q is not 1 to 64 letters, digits, dots, underscores or hyphens", jobs.Clip(name))
}

func checkAddress(in, field, address string) error {
	if address != "" && len(address) <= maxAddressBytes {
		return nil
	}
	return jobs.Invalid(in, field, "value_error.length", "an address has %d bytes, 1 to %d are allowed", len(address), maxAddressBytes)
}

// publishRequest is the body of POST /v1/channels/{name}.
type publishRequest struct {
	Messages []channelMessage `json:"messages" validate:"max=1000,min=1"`
}

type channelMessage struct {
	ID   string   `json:"id"`
	Data string   `json:"data"`
	At   int64    `json:"at,omitempty"`
	To   []string `json:"to,omitempty" validate:"max=1000"`
}

// check returns the first error, because a list of all could be far larger than the request.
func (req *publishRequest) check() error {
	if err := validateStruct("body", req); err != nil {
		return err
	}

	for i := range req.Messages {
		m := &req.Messages[i]
		if err := validateStruct("body", m); err != nil {
			return err
		}
		if err := checkChannelName("body", "id", m.ID); err != nil {
			return err
		}
		for _, address := range m.To {
			if err := checkAddress("body", "to", address); err != nil {
				return err
			}
		}
	}

	return nil
}

// forwardedMessages is the argument of channelTopic. Every message has its time.
type forwardedMessages struct {
	Name     string           `json:"name"`
	Messages []channelMessage `json:"messages"`
}

// publish serves POST /v1/channels/{name}.
func (s *channelServer) publish(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	if err := checkChannelName("path", "name", name); err != nil {
		return err
	}

	var req publishRequest
	if err := s.transport.decode(w, r, maxPublishBody, &req); err != nil {
		return err
	}
	if err := req.check(); err != nil {
		return err
	}
	if err := s.gate.Recheck(r); err != nil {
		return err
	}

	now := time.Now().UnixMicro()
	for i := range req.Messages {
		if req.Messages[i].At == 0 {
			req.Messages[i].At = now
		}
	}

	if err := s.storeMessages(r.Context(), name, req.Messages); err != nil {
		return err
	}
	s.forward(r.Context(), forwardedMessages{name, req.Messages})
	return s.transport.reply(w, r, struct{}{})
}

// storeMessages publishes messages at this node. It stores them as readers get them, so that a message is
// encoded only once and the size of a page is known in advance.
func (s *channelServer) storeMessages(ctx context.Context, name string, messages []channelMessage) error {
	stored := make([]channel.Message, len(messages))
	for i, m := range messages {
		text, err := encode(channelMessage{ID: m.ID, Data: m.Data})
		if err != nil {
			return err
		}
		stored[i] = channel.Message{Payload: strings.TrimSuffix(string(text), "\n"), At: m.At, To: m.To}
	}
	s.store.Publish(channel.Key{Owner: rights.OwnerOf(ctx), Name: name}, stored)
	return nil
}

// forward publishes messages at the peer, even if the publisher has disconnected. A peer that is down or slow
// misses them.
func (s *channelServer) forward(ctx context.Context, messages forwardedMessages) {
	if s.pair == nil || !s.pair.Paired() {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), forwardTimeout)
	defer cancel()
	select {
	case s.forwards <- struct{}{}:
		defer func() { <-s.forwards }()
	case <-ctx.Done():
		return
	}

	arg, err := encode(messages)
	if err != nil {
		return
	}
	if body, err := s.pair.Query(ctx, channelTopic, string(arg)); err == nil {
		_ = body.Close() // the response is empty
	}
}

// serveForwarded serves channelTopic.
func (s *channelServer) serveForwarded(ctx context.Context, arg string) (io.ReadCloser, error) {
	var in forwardedMessages
	if err := json.Unmarshal([]byte(arg), &in); err != nil {
		return nil, jobs.Errorf(jobs.CodeMalformed, "forwarded messages: %v", err)
	}
	return http.NoBody, s.storeMessages(ctx, in.Name, in.Messages)
}

// channelRequest is a request for a page of a channel.
type channelRequest struct {
	name    string
	after   *channel.Cursor // nil for a new reader
	address string
	wait    time.Duration
}

func (q *channelRequest) read(p *params) error {
	q.name = p.r.PathValue("name")
	p.problems.add(checkChannelName("path", "name", q.name))
	if text, ok := p.get("after"); ok {
		cursor, err := channel.ParseCursor(text)
		if err != nil {
			p.problems.add(jobs.Invalid("query", "after", "value_error.cursor", "%q is not a cursor of a channel", jobs.Clip(text)))
		}
		q.after = &cursor
	}
	if address, ok := p.get("as"); ok {
		q.address = address
		p.problems.add(checkAddress("query", "as", address))
	}
	q.wait = p.wait()
	return nil
}

// channelReply is the response of GET /v1/channels/{name}.
type channelReply struct {
	channel.Page
}

func (r *channelReply) appendJSON(b []byte) []byte {
	b = fmt.Appendf(b, `{"now":%d,"cursor":"%s","messages":[`, time.Now().UnixMicro(), r.Cursor)
	const end = "]}\n"
	size := len(end)
	for _, payload := range r.Payloads {
		size += len(payload) + len(",")
	}
	b = append(make([]byte, 0, len(b)+size), b...)
	for i, payload := range r.Payloads {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, payload...)
	}
	r.Payloads = nil // a slow reader must hold only the response, which is in the memory budget
	return append(b, end...)
}

// read serves GET /v1/channels/{name}.
func (s *channelServer) read(ctx context.Context, req channelRequest) (channelReply, error) {
	key := channel.Key{Owner: rights.OwnerOf(ctx), Name: req.name}
	if req.after == nil {
		return channelReply{channel.Page{Cursor: s.store.Start(key)}}, nil
	}

	q := channel.Query{Key: key, After: *req.after, Address: req.address}
	page := s.store.Read(q, freePageBytes)
	isEmpty := len(page.Payloads) == 0 && page.NextSize == 0

	if isEmpty && req.wait > 0 && !s.gate.Stopping() {
		q.After = page.Cursor
		var err error
		page, err = admission.LongPollIn(ctx, s.gate, admission.PlaceChannel, func(ctx context.Context) (channel.Page, error) {
			ctx, cancel := context.WithTimeout(ctx, req.wait)
			defer cancel()
			s.store.Wait(ctx, q)
			return s.store.Read(q, freePageBytes), nil
		})
		if err != nil {
			return channelReply{}, err
		}
	}

	if page.NextSize == 0 {
		return channelReply{page}, nil
	}

	// A full page is read only once its memory is reserved, because it keeps evicted messages alive.
	size := max(page.NextSize, channelPageBytes)
	if err := reserve(ctx, size, 2); err != nil { // the payloads, and their copy in the response
		return channelReply{}, err
	}
	return channelReply{s.store.Read(q, size)}, nil
}
