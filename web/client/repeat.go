package client

import (
	"net/http"
	"net/url"
	"time"

	"workmanager/web/api"
)

// A client's only address may be a proxy for both nodes. If one node refuses a request that its peer may serve, the client
// repeats the request at once. The Python and JavaScript clients have the same bounds.
const (
	// maxRepeats bounds the repeats of one call. If a proxy chooses at random, one call in 8,192 misses the peer.
	maxRepeats = 12
	// repeatWindow is how long after its start a call may repeat, so that slow refusals do not add up.
	repeatWindow = 5 * time.Second
)

// repeatBudget counts the immediate repeats of one call.
type repeatBudget struct {
	start time.Time
	used  int
}

// takeRepeat reports whether to repeat a request at once at node, which has responded with resp, and counts the repeat.
// size is the length of the request's body, or -1 if unknown.
func (c *Client) takeRepeat(budget *repeatBudget, node *url.URL, size int64, resp *http.Response) bool {
	isSmall := size >= 0 && size < largeBodyBytes
	if !isSmall || !mayPeerServe(resp) || !c.isOnlyAddress(node) {
		return false
	}
	if budget.used == maxRepeats || time.Since(budget.start) > repeatWindow {
		return false
	}

	budget.used++
	if resp.Close { // through a TCP balancer, the idle connections may all reach the same node
		c.closeIdleConnections()
	}
	return true
}

// mayPeerServe reports whether resp is a refusal that does not hold for the node's peer.
func mayPeerServe(resp *http.Response) bool {
	isPeerInSync := resp.Header.Get(api.HeaderPeerInSync) != ""
	switch resp.StatusCode {
	case http.StatusServiceUnavailable:
		return isPeerInSync || isStale(resp)
	case http.StatusInsufficientStorage:
		return isPeerInSync
	}
	return false
}

// isOnlyAddress reports whether node is the only address that the client was given. Discovered nodes do not count,
// because those behind a proxy may be unreachable.
func (c *Client) isOnlyAddress(node *url.URL) bool {
	return len(c.baseURLs) == 1 && *node == *c.baseURLs[0]
}
