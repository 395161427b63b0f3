package pairtest

import (
	"net/http"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// failChain reports failures of a job until the job has failed permanently.
func (n *virtualNode) failChain(id jobs.ID) {
	n.p.await("the job failed", func() bool {
		for _, l := range n.mustLeaseChains("w", 1) {
			n.reportChain("w", l, jobs.Report{Kind: jobs.ReportFailure, Err: "no"})
		}
		return n.hasRow(id, jobs.Failed)
	})
}

// Either node reopens a job of either home, and a waiting call returns the value.
//
// Guarantee: failing-jobs.
func TestRetry_worksAtEitherNode(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		for _, s := range p.nodes() {
			other := s.peer
			id := s.enqueueChains(1, 2000, jobs.AckDefault)[0]
			s.failChain(id)
			p.await("it has failed at both", func() bool { return other.hasRow(id, jobs.Failed) })
			out, res := other.requestJSON(http.MethodPost, "/v1/jobs/"+id.String()+"/retry", "")
			if res.StatusCode != http.StatusOK || out["state"] != "queued" || res.Header.Get("Workmanager-Durability") == "" {
				t.Fatalf("retry at %s of a job of %s: %d, %v", other.cfg.Name, s.cfg.Name, res.StatusCode, out)
			}
			got := make(chan jobs.View, 1)
			go func() {
				v, _ := other.queue.Job(t.Context(), id, jobs.MaxWait)
				got <- v
			}()
			s.completeChains(1)
			select {
			case v := <-got:
				if v.Rank != jobs.Completed || v.Result != jobstest.Value(id, 2000) {
					t.Errorf("who waited was answered %v", v.Rank)
				}
			case <-time.After(jobs.MaxWait):
				t.Error("who waits is not answered")
			}
			if _, res := other.requestJSON(http.MethodPost, "/v1/jobs/"+jobstest.Fresh(t, 5, 0).ID.String()+"/retry", ""); res.StatusCode != http.StatusNotFound {
				t.Errorf("an unknown job: %d, want 404", res.StatusCode)
			}
		}
		id := a.enqueueChains(1, 2000, jobs.AckDefault)[0]
		p.await("it is at the peer", func() bool { return b.hasRow(id, jobs.Open) })
		a.failChain(id)
		p.await("it has failed at both", func() bool { return b.hasRow(id, jobs.Failed) })
		a.crash()
		if out, res := b.requestJSON(http.MethodPost, "/v1/jobs/"+id.String()+"/retry", ""); res.StatusCode != http.StatusOK || res.Header.Get("Workmanager-Durability") != "local" {
			t.Errorf("retry without the peer: %d, %v, %s; want 200, local", res.StatusCode, out, res.Header.Get("Workmanager-Durability"))
		}
		b.completeChains(1)
		a.start()
		p.awaitSync()
		p.await("its value is at the node that knew it as failed", func() bool { return a.hasRow(id, jobs.Completed) })
	})
}
