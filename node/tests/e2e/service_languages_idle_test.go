//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// The server acts as a NAT that forgets the connections of a burst once they are idle.
func TestClients_closeIdleConnectionsAfterATimeout(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const idle = 4
	for _, d := range currentDrivers(t) {
		var forgotten sync.Map // by the client's address
		var served, lost atomic.Int64
		burstArrived := make(chan struct{})
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, ok := forgotten.LoadOrStore(r.RemoteAddr, true); ok {
				lost.Add(1)
				<-r.Context().Done()
				return
			}

			if served.Add(1) == idle {
				close(burstArrived)
			}
			select {
			case <-burstArrived:
				fmt.Fprint(w, `{"state": "queued"}`)
			case <-r.Context().Done():
			}
		}))
		t.Cleanup(server.Close)

		d.with("WORKMANAGER_NODE="+server.URL).run("burst", "1", strconv.Itoa(idle))
		if got := lost.Load(); got != 1 {
			t.Errorf("%v: got %d requests on forgotten connections, want 1", d.argv, got)
		}
	}
}
