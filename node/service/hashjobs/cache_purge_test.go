package hashjobs

import (
	"crypto/sha512"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// cached reports whether the value of a job is in the cache.
func cached(q *Queue, id jobs.ID) bool {
	return q.cache.get(jobs.Job{V1: sha512.Sum512(id[:]), Iterations: 1000}) != nil
}

// TestPurge_beside_a_report: a job is purged after its value is committed and before the
// queue caches it.
func TestPurge_beside_a_report(t *testing.T) {
	q := smallQueue(t)
	take(t, q, 1) // fills the window for the first time
	ids := jobstest.Enqueue(t, q, 2, 0)
	w := jobs.Worker{Name: "w"}
	leases, _ := q.grant(w, jobs.Capacity{Jobs: 2, Iterations: 1 << 60})
	var batch []jobs.Report
	for _, l := range leases {
		batch = append(batch, jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue, Progress: jobs.Progress{Done: 1000, Value: jobs.Value{1}}})
	}
	r := q.applyReports(w, batch)
	effects, err := q.store.JobTable.Record(t.Context(), r.facts)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := q.Cancel(t.Context(), ids[:1], true, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	q.resolveReports(r, effects)
	if cached(q, ids[0]) || !cached(q, ids[1]) {
		t.Errorf("in the cache: the purged value %v, the other %v, want only the other", cached(q, ids[0]), cached(q, ids[1]))
	}
}

// TestPurge_while_the_cache_is_warmed: a result is purged after the read that warms the
// cache has begun, and before it reaches that result.
func TestPurge_while_the_cache_is_warmed(t *testing.T) {
	q := smallQueue(t)
	ids := jobstest.Enqueue(t, q, 40, 0)
	facts := make([]store.Fact, len(ids))
	for i, id := range ids {
		facts[i] = store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Complete(j.V1, at()) }}
	}
	if _, err := q.store.JobTable.Record(t.Context(), facts); err != nil {
		t.Fatal(err)
	}
	purged, kept := ids[len(ids)-1], len(ids)-1
	read := 0
	err := q.cache.preload(func(put func(jobs.Job)) error {
		// The purge runs on the reader's goroutine, so it has returned before the next row is read.
		return q.store.ResultQueue.Recent(t.Context(), 100, func(j jobs.Job) {
			if read++; read == 1 {
				if _, err := q.Cancel(t.Context(), []jobs.ID{purged}, true, jobs.AckDefault); err != nil {
					t.Error(err)
				}
			}
			put(j)
		})
	})
	if err != nil || read != len(ids) {
		t.Fatalf("read %d results (%v), want all %d, or the test proves nothing", read, err, len(ids))
	}
	if cached(q, purged) {
		t.Error("the purged value is in the cache")
	}
	if got := q.cache.len(); got != kept {
		t.Errorf("%d values are in the cache, want those of the %d jobs that were not purged", got, kept)
	}
}
