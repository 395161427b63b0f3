package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

const (
	handlersPath = "/worker/handlers"
	// pollTimeout bounds a poll of one node.
	pollTimeout = 3 * time.Second
	// A node that refuses polls is polled again after a pause that doubles within these bounds.
	minPollBackoff, maxPollBackoff = time.Second, 5 * time.Minute
)

// HandlerNodes are the nodes from which a worker of the fleet gets handler programs and their jobs. These are all nodes
// except those that refuse the worker's polls. HandlerNodes is safe for concurrent use.
type HandlerNodes struct {
	worker *Client // the enrolled worker's client, which uses all nodes
	client *Client // see HandlerNodes.Client

	mu       sync.Mutex // guards the rest
	refusals map[string]pollRefusal
	removed  map[string]bool // by the ID of a version
}

// pollRefusal records when a node last refused a poll, and how long after that the node may be polled again.
type pollRefusal struct {
	at      time.Time
	backoff time.Duration
}

// HandlerNodes returns the HandlerNodes of the enrolled worker that uses c.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) HandlerNodes() *HandlerNodes {
	c.init()
	h := &HandlerNodes{worker: c, refusals: map[string]pollRefusal{}, removed: map[string]bool{}}
	h.client = &Client{CAFile: c.CAFile, handlerNodes: h, configErr: c.configErr, shortHTTP: c.shortHTTP, longPollHTTP: c.longPollHTTP, directHTTP: c.directHTTP}
	h.client.once.Do(func() {}) // skip init, because the new client shares the connections of c
	return h
}

// Client returns a client for program jobs that has the worker's credential, and uses only these nodes.
func (h *HandlerNodes) Client() *Client { return h.client }

// URLs returns the sorted URLs of the nodes.
func (h *HandlerNodes) URLs() (urls []string) {
	for _, base := range h.bases() {
		urls = append(urls, strings.TrimSuffix(base.String(), "/"))
	}
	slices.Sort(urls)
	return urls
}

// bases returns the nodes that have not refused or, if there are none, all nodes.
func (h *HandlerNodes) bases() []*url.URL {
	all, _ := h.worker.nodes()
	h.mu.Lock()
	defer h.mu.Unlock()
	willing := slices.DeleteFunc(slices.Clone(all), func(u *url.URL) bool { return h.refusals[u.String()].backoff > 0 })
	if len(willing) == 0 {
		return all
	}
	return willing
}

// ErrNoHandlers means that every node refuses to give handler programs to a worker.
var ErrNoHandlers = errors.New("the nodes have no handler programs for this worker")

// Poll sends a report to each node, and returns the programs from all nodes that respond. With a pair, each program is
// therefore usually listed twice. Poll fails if no node responds. It omits a removed version, which a node that lags
// may still assign.
func (h *HandlerNodes) Poll(ctx context.Context, report api.HandlerReport) ([]api.HandlerProgram, error) {
	if err := h.worker.configErr; err != nil {
		return nil, err
	}

	var programs []api.HandlerProgram
	var polled []*url.URL
	var failure error
	hasResponse := false
	for range 2 { // a second pass polls the peer, if the first response revealed it
		bases, _ := h.worker.nodes()
		bases = slices.DeleteFunc(bases, func(u *url.URL) bool {
			return slices.ContainsFunc(polled, func(p *url.URL) bool { return *p == *u })
		})

		orders, errs := make([]api.HandlerOrders, len(bases)), make([]error, len(bases))
		var polling sync.WaitGroup
		for i, base := range bases {
			polling.Go(func() { orders[i], errs[i] = h.pollNode(ctx, base, report) })
		}
		polling.Wait()

		for i, err := range errs {
			if err == nil {
				hasResponse = true
				programs = append(programs, orders[i].Programs...)
				h.worker.addDiscoveredNodes(orders[i].Nodes)
			} else if err != ErrNoHandlers {
				failure = err
			}
		}
		polled = bases
	}

	if !hasResponse {
		return nil, cmp.Or(failure, ErrNoHandlers)
	}
	return slices.DeleteFunc(programs, func(p api.HandlerProgram) bool { return h.IsRemoved(p.ID) }), nil
}

// IsRemoved reports whether a response to Poll has named the version with this ID as removed.
func (h *HandlerNodes) IsRemoved(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.removed[id]
}

func (h *HandlerNodes) pollNode(ctx context.Context, base *url.URL, report api.HandlerReport) (orders api.HandlerOrders, err error) {
	h.mu.Lock()
	last := h.refusals[base.String()]
	h.mu.Unlock()
	if time.Since(last.at) < last.backoff {
		return orders, ErrNoHandlers
	}

	if _, err := h.worker.credential(ctx, handlersPath); err != nil { // a failure to enrol does not count against this node
		return orders, err
	}

	orders, err = h.sendReport(ctx, base, report)

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range orders.Removed {
		h.removed[id] = true
	}
	if err == nil {
		delete(h.refusals, base.String())
	} else if code := workloop.NodeCode(err); code == jobs.CodeNoRoute || code == jobs.CodeMethod || code == jobs.CodeForbidden {
		h.refusals[base.String()] = pollRefusal{time.Now(), min(max(2*last.backoff, minPollBackoff), maxPollBackoff)}
		return orders, ErrNoHandlers
	}
	return orders, err
}

func (h *HandlerNodes) sendReport(ctx context.Context, base *url.URL, report api.HandlerReport) (orders api.HandlerOrders, err error) {
	body, err := json.Marshal(report)
	if err != nil {
		return orders, err
	}
	err = h.worker.post(ctx, base, handlersPath, body, pollTimeout, func(text []byte) error { return json.Unmarshal(text, &orders) })
	return orders, err
}

// ReadFile writes a file of the version NAME@VERSION of a handler program to w.
func (h *HandlerNodes) ReadFile(ctx context.Context, kind string, f TaskFile, w io.Writer) error {
	path := handlersPath + "/" + escapeKind(kind) + "/files/" + f.Sum.String()
	err := h.client.download(ctx, path, fmt.Sprintf("file %s of %s", f.Path, kind), f.Sum, w)
	if err != nil {
		h.client.rotateNode() // try the other node next: the program may not have been replicated to this one
	}
	return err
}
