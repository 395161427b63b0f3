package pairtest

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
)

// slowOwner is an Owner whose next check, and so the writer's next batch, takes the stored time.Duration.
type slowOwner struct{ atomic.Int64 }

func (o *slowOwner) Check() error {
	time.Sleep(time.Duration(o.Swap(0)))
	return nil
}

func (*slowOwner) Lock() error { return nil }

// moveDatabase renames the database in dir, and returns the function that renames it back.
func moveDatabase(dir string) (moveBack func() error, err error) {
	path := filepath.Join(dir, "workmanager.db")
	return func() error { return os.Rename(path+".away", path) }, os.Rename(path, path+".away")
}

// Guarantee: hung-nodes.
func TestUnwritableNode_failsReadinessAndClosesConnections(t *testing.T) {
	jobstest.SkipIfRace(t)
	writes := []struct{ method, target, body string }{
		{"PUT", "/enqueue?iterations=5", "data"},
		{"PUT", "/enqueue?kind=k", "input"},
		{"POST", "/v1/jobs/batch", `{"kind":"k"}` + "\n"},
		{"POST", "/v1/jobs/batch?jobs=true", `{"kind":"k"}` + "\n"},
		{"POST", "/v1/leases", `{"lease":"x","output":"aGk="}` + "\n"},
		{"POST", "/pullCompleted?top=1&consume=true", ""},
	}
	for cause, begin := range map[string]func(*testing.T, *testNode, *slowOwner) (end func() error){
		"has not finished a commit": func(t *testing.T, n *testNode, owner *slowOwner) func() error {
			owner.Store(int64(time.Minute))
			done := make(chan error, 1)
			go func() {
				_, err := n.store.JobTable.Enqueue(t.Context(), []jobs.Job{{ID: jobs.ID{1}, Iterations: 5}})
				done <- err
			}()
			return func() error { return <-done }
		},
		"was deleted, moved or replaced": func(t *testing.T, n *testNode, _ *slowOwner) func() error {
			moveBack, err := moveDatabase(n.cfg.DataDir)
			if err != nil {
				t.Fatal(err)
			}
			return func() error {
				defer time.Sleep(time.Second)
				return moveBack()
			}
		},
	} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var owner slowOwner
				n := openNode(t, node.Parts{Owner: &owner, StoreDSN: unsyncedDSN})
				call := func(method, target, body string) *httptest.ResponseRecorder {
					w := httptest.NewRecorder()
					n.Handler().ServeHTTP(w, httptest.NewRequest(method, "http://localhost"+target, strings.NewReader(body)))
					return w
				}
				end := begin(t, n, &owner)
				time.Sleep(8 * time.Second)
				if w := call("GET", "/readyz", ""); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), cause) {
					t.Fatalf("/readyz: %d %s, want 503; ending the fault: %v", w.Code, w.Body, end())
				}
				for _, c := range writes {
					w := call(c.method, c.target, c.body)
					isRefused := w.Code == http.StatusServiceUnavailable && strings.Contains(w.Body.String(), cause)
					if !isRefused || w.Header().Get("Connection") != "close" {
						t.Errorf("%s %s: %d %v %s, want a 503 that closes the connection", c.method, c.target, w.Code, w.Header(), w.Body)
					}
				}
				if w := call("GET", "/healthz", ""); w.Code != http.StatusOK {
					t.Errorf("/healthz: %d %s", w.Code, w.Body)
				}
				if st, err := n.status.Status(t.Context()); err != nil || st.Writable || !strings.Contains(st.WriteProblem, cause) {
					t.Errorf("Status() has the write problem %q, %v", st.WriteProblem, err)
				}

				if err := end(); err != nil {
					t.Fatal(err)
				}
				if w := call("GET", "/readyz", ""); w.Code != http.StatusOK {
					t.Errorf("/readyz afterwards: %d %s", w.Code, w.Body)
				}
				if w := call("PUT", "/enqueue?kind=k", "input"); w.Code >= 300 {
					t.Errorf("a submit afterwards: %d %s", w.Code, w.Body)
				}
			})
		})
	}
}

// Guarantee: lost-disks.
func TestPrograms_peerOfAMovedDatabaseAnswersLocal(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		p.x.blockRequests(feedRoute)
		p.x.blockResponses(feedRoute)
		unread := p.x.submitNew()
		moveBack, err := moveDatabase(p.x.cfg.DataDir)
		p.must(err)
		p.sleep(time.Second)
		p.x.unblock()
		p.await("y has read the feed and the blobs of x", func() bool { return p.y.hasJob(unread.id) })

		p.require(!p.y.submitNew().isOnBoth, "y answered both")
		err = p.x.submit(p.newJob())
		p.wantCode(err, jobs.CodeUnavailable)
		p.sleep(10 * time.Second)
		p.require(!p.y.submitNew().isOnBoth, "y answered both later")
		resp, body := p.y.request("GET", "/readyz", "")
		p.require(resp.StatusCode == http.StatusOK, "/readyz at y: %s", body)
		resp, body = p.x.request("GET", jobPath(unread.id), "")
		p.require(resp.StatusCode == http.StatusOK, "a read at x: %s", body)

		p.must(moveBack())
		p.settle()
		p.require(p.y.submitNew().isOnBoth, "y answered local after the database had returned")
	})
	if err != nil {
		t.Error(err)
	}
}
