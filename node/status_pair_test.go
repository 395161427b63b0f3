package node

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

func TestStatus_renewalsAreNotUnreplicatedJobs(t *testing.T) {
	d := newNodePair(t, false, nil)
	ctx, a := t.Context(), d.a
	var batch []jobs.Order
	for i := range byte(10) {
		batch = append(batch, jobs.Order{ID: jobs.ID{i + 1}, Action: jobs.Action{Kind: "k"}})
	}
	jobstest.Must(a.tasks.Dispatcher.Submit(ctx, batch, jobs.AckDefault))
	l := jobstest.Must(a.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Minute, Wait: 10 * time.Second}))
	d.until("the peer has all rows", func() bool { return a.pair.Peer().UnderReplicated == 0 })
	d.b.kill()
	d.until("the peer is down", func() bool { return !a.pair.Connected() })
	for i := 0; i < 100 && a.pair.Peer().UnderReplicated < 5; i++ {
		jobstest.Must(a.tasks.Dispatcher.Renew(ctx, l.Ticket, time.Duration(i+2)*time.Minute, 0))
	}
	changes := a.pair.Peer().UnderReplicated
	if got := jobstest.Must(a.status.Status(ctx)).Peer.UnderReplicated; got != 0 || changes < 5 {
		t.Errorf("%d unreplicated jobs after %d renewals, want 0", got, changes)
	}
	jobstest.Must(a.tasks.Dispatcher.Submit(ctx, []jobs.Order{{ID: jobs.ID{99}, Action: jobs.Action{Kind: "new"}}}, jobs.AckDefault))
	jobstest.Must(a.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: "new", Worker: "w", TTL: time.Minute, Wait: 10 * time.Second}))
	if got := jobstest.Must(a.status.Status(ctx)).Peer.UnderReplicated; got != 1 {
		t.Errorf("%d unreplicated jobs after one was submitted and leased, want 1", got)
	}
}

func TestStatus_bothNodesCountProgressAndWorkersOnce(t *testing.T) {
	d := newNodePair(t, false, nil)
	w := jobstest.Far("1")
	d.enqueue(d.a, 1, 1000, jobs.AckBoth)
	l, ok := jobstest.LeaseTo(t, d.a.queue, w)
	if !ok {
		t.Fatal("no lease")
	}
	d.until("each node has the other's load", func() bool {
		jobstest.Says(t, d.a.queue, w, l, jobs.ReportProgress, 400, jobs.Value{4})
		jobstest.LeaseTo(t, d.b.queue, w)
		return d.b.pair.Peer().Load.LongestLeft == 600 && d.a.pair.Peer().Load.Workers > 0
	})
	for _, n := range []*testNode{d.a, d.b} {
		d.until("600 iterations are left, and the worker counts once", func() bool {
			st := jobstest.Must(n.status.Status(t.Context()))
			return st.RemainingIterations == 600 && st.Workers == max(w.Cores, 1) && st.Peer.Workers == st.Workers
		})
	}
}

func TestStatus_showsTheStateThroughAFailureAndARestart(t *testing.T) {
	d := newNodePair(t, false, nil)
	a := d.a
	awaitState := func(want string) {
		t.Helper()
		d.until("a is "+want, func() bool { return jobstest.Must(a.status.Status(t.Context())).State == want })
	}
	awaitState(api.NodeCurrent)
	d.b.kill()
	awaitState(api.NodeAlone)

	// A node that has been created but does not run has read nothing, and stays behind.
	a.stop()
	n := jobstest.Must(New(a.cfg, Parts{Log: slog.New(slog.DiscardHandler)}))
	t.Cleanup(func() { _ = n.Run(t.Context()) }) // the context is done, so Run only shuts down
	if st := jobstest.Must(n.status.Status(t.Context())); st.State != api.NodeBehind || st.Peer.Stale == "" {
		t.Errorf("after a start the state is %q with the reason %q, want behind", st.State, st.Peer.Stale)
	}
	for path, want := range map[string]int{"/readyz": http.StatusOK, "/readyz?sync=true": http.StatusServiceUnavailable} {
		w := httptest.NewRecorder()
		n.api.ServeHTTP(w, httptest.NewRequest("GET", "http://127.0.0.1"+path, nil))
		if w.Code != want {
			t.Errorf("GET %s: %d %s, want %d", path, w.Code, w.Body, want)
		}
	}
}
