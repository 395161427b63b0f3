package pairtest

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestPrograms_forwardedListWaitsWhileThePeerIsConnected(t *testing.T) {
	wantStatus := func(p *virtualPair, want int, afterWaiting func()) {
		p.y.blockRequests("/peer/query")
		status := make(chan int, 1)
		go func() {
			w := httptest.NewRecorder()
			p.x.Handler().ServeHTTP(w, httptest.NewRequestWithContext(p.ctx, http.MethodGet, "http://127.0.0.1/v1/jobs?sort=cpu&after=."+p.y.String(), nil))
			status <- w.Code
		}()
		p.sleep(10 * time.Second)
		p.require(len(status) == 0, "the list did not wait")
		afterWaiting()
		p.await("the response", func() bool { return len(status) > 0 })
		got := <-status
		p.require(got == want, "status %d, want %d", got, want)
	}
	runScenarios(t, []scenario{{name: "a slow peer, then a silent one", run: func(p *virtualPair) {
		wantStatus(p, http.StatusOK, p.y.unblock)
		wantStatus(p, http.StatusServiceUnavailable, func() { p.y.blockResponses(peerRoute) })
		p.y.unblock()
	}}})
}
