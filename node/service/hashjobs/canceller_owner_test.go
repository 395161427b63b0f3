package hashjobs

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// A client cannot cancel, erase, retry or detect the job of another client.
func TestUpdate_hidesJobsOfOtherClients(t *testing.T) {
	r := newQueueWithJob(t)
	r.fail()
	before, other := r.job(), rights.WithView(t.Context(), "other")
	for name, change := range map[string]func() ([]jobs.Outcome, error){
		"cancel": func() ([]jobs.Outcome, error) { return r.Cancel(other, []jobs.ID{r.id}, false, jobs.AckDefault) },
		"purge":  func() ([]jobs.Outcome, error) { return r.Cancel(other, []jobs.ID{r.id}, true, jobs.AckDefault) },
		"retry":  func() ([]jobs.Outcome, error) { return r.Retry(other, []jobs.ID{r.id}, jobs.AckDefault) },
	} {
		out, err := change()
		if err != nil || jobs.CodeOf(out[0].Err) != jobs.CodeNotFound || out[0].Job.ID == r.id {
			t.Errorf("%s: %+v, %v, want %s", name, out, err, jobs.CodeNotFound)
		}
		if j := r.job(); j.Rank != before.Rank || j.Purged || j.Retries != before.Retries {
			t.Fatalf("%s has changed the job to %+v", name, j)
		}
	}
}
