package node

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// stallingOwner is an Owner that stalls once, at the first check for which isDue reports true.
// The store checks its owner before each transaction and each checkpoint.
type stallingOwner struct {
	isDue  atomic.Pointer[func() bool]
	resume chan struct{}
}

func (o *stallingOwner) Check() error {
	if isDue := o.isDue.Load(); isDue != nil && (*isDue)() {
		o.isDue.Store(nil)
		<-o.resume
	}
	return nil
}

func (*stallingOwner) Lock() error { return nil }

// Guarantee: hung-nodes.
func TestHealthz_failsAfterAnyStallOfTheWriter(t *testing.T) {
	enqueue := func(ctx context.Context, n *Node) error {
		_, err := n.store.JobTable.Enqueue(ctx, []jobs.Job{{ID: jobs.ID{1}, Iterations: 5}})
		return err
	}
	reclaim := func(ctx context.Context, n *Node) error { return n.store.Reclaim(ctx) }

	for _, tc := range []struct {
		name       string
		write      func(context.Context, *Node) error
		commits    int64 // that precede the stall
		storeBytes int64
	}{
		{name: "commit", write: enqueue},
		{name: "checkpoint", write: enqueue, commits: 1},
		{name: "truncation of the WAL", write: reclaim, storeBytes: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				owner := &stallingOwner{resume: make(chan struct{})}
				parts := Parts{Owner: owner, StoreDSN: "&_pragma=wal_autocheckpoint(1)"}
				n := openNode(t, parts, func(c *Config) { c.Limits.StoreBytes = tc.storeBytes })
				expect := func(when, path string, want int, text string) {
					w := httptest.NewRecorder()
					n.Handler().ServeHTTP(w, httptest.NewRequest("GET", "http://localhost"+path, nil))
					if w.Code != want || !strings.Contains(w.Body.String(), text) {
						t.Errorf("%s %s: %d %s, want %d and %q", path, when, w.Code, w.Body, want, text)
					}
				}

				stallAt := n.store.Commits().Count + tc.commits
				isDue := func() bool { return n.store.Commits().Count == stallAt }
				owner.isDue.Store(&isDue)
				done := make(chan error, 1)
				go func() { done <- tc.write(t.Context(), n) }()

				time.Sleep(time.Minute)
				expect("after 60 s", "/readyz", http.StatusServiceUnavailable, "its disk is stalled")
				expect("after 60 s", "/healthz", http.StatusOK, "")
				time.Sleep(time.Second)
				expect("after 61 s", "/healthz", http.StatusServiceUnavailable, "waiting for the disk for 1m1s")

				close(owner.resume)
				jobstest.Check(t, <-done)
				expect("afterwards", "/readyz", http.StatusOK, "")
				expect("afterwards", "/healthz", http.StatusOK, "")
			})
		})
	}
}
