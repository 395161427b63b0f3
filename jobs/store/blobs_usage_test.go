package store

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestCountUsage_changesDuringTheCountAreCountedOnce(t *testing.T) {
	s := keptInputStore{newQuotaStore(t)}
	input := s.upload("in")
	defer input.Release()
	orders := make([]jobs.TaskSpec, 2*blobPage+10)
	for i := range orders {
		orders[i] = s.order("ann", "mail", "")
		orders[i].Input = input
	}
	_, err := s.TaskTable.Submit(t.Context(), orders)
	jobstest.Check(t, err)
	s.reopen()
	s.wantUsage(2 * blobPage)

	s.submit("new")
	s.wantUsage(2*blobPage + len("new"))
	want := 2*len(orders) + len("new")
	for _, i := range []int{0, blobPage - 1, blobPage, len(orders) - 1} {
		s.complete(orders[i].ID, "output")
		want += len("output") - len("in")
	}
	jobstest.Check(t, s.w.refs.countPage(t.Context()))
	s.complete(orders[blobPage+1].ID, "output")
	s.expire() // the five completed jobs, of which one is uncounted
	want -= 4*len("output") + len("in")
	s.complete(orders[2*blobPage].ID, "longer output")
	want += len("longer output") - len("in")
	jobstest.Check(t, s.Blobs.countUsage(t.Context()))
	s.wantUsage(want)
}
