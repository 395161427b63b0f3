package optiontest

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	"workmanager/node/tests/nodetest"
	peersync "workmanager/sync"
	"workmanager/web/api"
	"workmanager/web/client"
)

// testNode is a real node without workers, in this process.
type testNode struct {
	*node.Node
	url string
}

// pair is two nodes. Requests go to the first.
type pair struct {
	here, peer testNode
	client     *client.Client
	schedules  int // how many were set
}

func startNode(t *testing.T, change func(*node.Config)) testNode {
	t.Helper()
	n := nodetest.Start(t, node.Parts{}, func(cfg *node.Config) { cfg.Listen = jobstest.ReserveAddr(t) }, change)
	return testNode{n.Node, "http://" + n.Addr()}
}

// startPair returns two nodes that are in sync, and have the file of the example of "files".
func startPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{}
	p.here = startNode(t, func(c *node.Config) { c.Name, c.Gossip = "a", jobstest.ReserveAddr(t) })
	p.peer = startNode(t, func(c *node.Config) {
		c.Name, c.Gossip, c.Join = "b", jobstest.ReserveAddr(t), []string{p.here.GossipAddr()}
	})
	jobstest.Eventually(t, "the nodes are in sync", func() bool { return p.here.isInSync() && p.peer.isInSync() })
	p.client = &client.Client{URLs: []string{p.here.url}}
	t.Cleanup(p.client.Close)
	_, err := p.client.Upload(t.Context(), client.Bytes([]byte("attached")))
	jobstest.Check(t, err)
	return p
}

func (n testNode) isInSync() bool {
	pair := hooks.InsideOf(n.Node).Pair
	return pair.Unsynced() == "" && pair.State() == peersync.StateCurrent
}

func (n testNode) store() *store.Store {
	return hooks.InsideOf(n.Node).Store
}

// response is what the tests need of a response with a JSON object, or of the line of a batch.
type response struct {
	status  int
	header  http.Header
	members members
	problem *api.Problem
}

func (n testNode) do(t *testing.T, method, path, mediaType string, body []byte) response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, n.url+path, bytes.NewReader(body))
	jobstest.Check(t, err)
	req.Header.Set("Content-Type", mediaType)
	resp, err := http.DefaultClient.Do(req)
	jobstest.Check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	jobstest.Check(t, err)
	r := response{status: resp.StatusCode, header: resp.Header}
	jobstest.Check(t, json.Unmarshal(text, &r.members))
	if r.status >= 300 {
		jobstest.Check(t, json.Unmarshal(text, &r.problem))
	} else if problem, isRefusedLine := r.members["error"].(members); isRefusedLine {
		jobstest.Check(t, json.Unmarshal(jsonOf(t, problem), &r.problem))
	}
	return r
}

func (n testNode) get(t *testing.T, path string) response {
	t.Helper()
	return n.do(t, http.MethodGet, path, "", nil)
}
