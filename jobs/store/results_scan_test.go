package store_test

import (
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestResults_pagesAcrossWindowsHaveEachResultOnce(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 6200, 1)
	want := map[string][]jobs.ID{}
	for i := range batch {
		if (i+2)%2048 < 3 { // around the end of each window
			batch[i].Owner = "ann"
			want["ann"] = append(want["ann"], batch[i].ID)
		}
		want[""] = append(want[""], batch[i].ID)
	}
	mustEnqueue(t, s, batch)

	for owner, limits := range map[string][]int{"": {2047, 2048, 10_000}, "ann": {1, 2, 3, 100}} {
		for _, limit := range limits {
			var got []jobs.ID
			for page := (jobs.Results{More: true}); page.More; {
				page = jobstest.Must(s.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Owner: owner, After: page.Cursor, Limit: limit}))
				for _, r := range page.Results {
					got = append(got, r.ID)
				}
			}
			if !slices.Equal(got, want[owner]) {
				t.Errorf("owner %q, pages of %d: got %d results, want %d in order", owner, limit, len(got), len(want[owner]))
			}
		}
	}
}
