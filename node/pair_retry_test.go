package node

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// fail reports failures of a job until the job has failed permanently.
func (d *nodePair) fail(s *testNode, id jobs.ID) {
	d.t.Helper()
	d.until("the job failed", func() bool {
		for _, l := range d.lease(s, "w", 1) {
			d.report(s, "w", l, jobs.Report{Kind: jobs.ReportFailure, Err: "no"})
		}
		return d.onDisk(s, id, jobs.Failed)
	})
}

// Either node reopens a job of either home, and a waiting call returns the value.
//
// Guarantee: failing-jobs.
func TestRetry_worksAtEitherNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newNodePair(t, false, nil)
		for _, s := range []*testNode{d.a, d.b} {
			other := d.a
			if s == d.a {
				other = d.b
			}
			id := d.enqueue(s, 1, 2000, jobs.AckDefault)[0]
			d.fail(s, id)
			d.until("it has failed at both", func() bool { return d.onDisk(other, id, jobs.Failed) })
			out, res := d.call(other, http.MethodPost, "/v1/jobs/"+id.String()+"/retry", "", "")
			if res.StatusCode != http.StatusOK || out["state"] != "queued" || res.Header.Get("Workmanager-Durability") == "" {
				t.Fatalf("retry at %s of a job of %s: %d, %v", other.cfg.Name, s.cfg.Name, res.StatusCode, out)
			}
			got := make(chan jobs.View, 1)
			go func() {
				v, _ := other.queue.Job(t.Context(), id, jobs.MaxWait)
				got <- v
			}()
			d.complete(s, 1)
			select {
			case v := <-got:
				if v.Rank != jobs.Completed || v.Result != jobstest.Value(id, 2000) {
					t.Errorf("who waited was answered %v", v.Rank)
				}
			case <-time.After(jobs.MaxWait):
				t.Error("who waits is not answered")
			}
			if _, code := d.http(other, http.MethodPost, "/v1/jobs/"+jobstest.Fresh(d.t, 5, 0).ID.String()+"/retry", "", ""); code != http.StatusNotFound {
				t.Errorf("an unknown job: %d, want 404", code)
			}
		}
		id := d.enqueue(d.a, 1, 2000, jobs.AckDefault)[0]
		d.until("it is at the peer", func() bool { return d.onDisk(d.b, id, jobs.Open) })
		d.fail(d.a, id)
		d.until("it has failed at both", func() bool { return d.onDisk(d.b, id, jobs.Failed) })
		d.a.kill()
		if out, res := d.call(d.b, http.MethodPost, "/v1/jobs/"+id.String()+"/retry", "", ""); res.StatusCode != http.StatusOK || res.Header.Get("Workmanager-Durability") != "local" {
			t.Errorf("retry without the peer: %d, %v, %s; want 200, local", res.StatusCode, out, res.Header.Get("Workmanager-Durability"))
		}
		d.complete(d.b, 1)
		d.a.start()
		d.synced()
		d.until("its value is at the node that knew it as failed", func() bool { return d.onDisk(d.a, id, jobs.Completed) })
	})
}
