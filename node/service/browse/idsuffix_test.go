package browse

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/rights"
	"workmanager/web/api"
)

func TestJobsWithIDSuffix_listsOnlyTheCallersJobsNewestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the search has a timeout
		f := newFixture(t)
		suffix := []byte{0xde, 0xad, 0, 0xef}
		idOf := func(first byte) jobs.ID { return jobs.ID(slices.Concat([]byte{first}, make([]byte, 11), suffix)) }
		submit := func(owner string, id jobs.ID) {
			f.now = f.now.Add(time.Second)
			jobstest.Must(f.tasks.Dispatcher.Submit(rights.WithOwner(t.Context(), owner), []jobs.TaskSpec{{ID: id, Owner: owner, Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault))
		}
		submit("alice", idOf(2))
		submit("alice", idOf(1))
		submit("bob", idOf(3))
		submit("alice", jobs.ID(slices.Concat(suffix, make([]byte, 12))))
		jobstest.Must(f.SetPause(t.Context(), jobs.Pause{ID: idOf(4)}, true)) // a row that is not a job

		for name, c := range map[string]struct {
			caller context.Context
			want   []jobs.ID
		}{
			"alice":    {f.alice, []jobs.ID{idOf(1), idOf(2)}},
			"bob":      {f.bob, []jobs.ID{idOf(3)}},
			"operator": {t.Context(), []jobs.ID{idOf(3), idOf(1), idOf(2)}},
		} {
			if newest := jobstest.Must(f.NewestJobWithIDSuffix(c.caller, suffix)); len(newest) != 1 || newest[0].ID != c.want[0] {
				t.Errorf("%s: the newest is %v, want %v", name, newest, c.want[0])
			}
			var got []jobs.ID
			for _, v := range jobstest.Must(f.JobsWithIDSuffix(c.caller, suffix)) {
				got = append(got, v.ID)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
		}
	})
}

func TestListJobs_idSuffixStandsAloneAndLeavesSearchUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the search has a timeout
		m := newFilterModel(t, nil)
		for first := range byte(2) {
			id := jobs.ID{first, 12: 0xab, 0xcd, 0xef, 1}
			jobstest.Must(m.tasks.Dispatcher.Submit(m.alice, []jobs.TaskSpec{{ID: id, Owner: "alice", Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault))
		}
		const refused = -1
		for query, want := range map[string]int{
			"id_suffix=abcdef01": 2, "id_suffix=ABCDEF01": 2, "id_suffix=abcdef02": 0, "q=abcdef01": 0,
			"id_suffix=abcdef01&first=true": 1, "id_suffix=abcdef02&first=true": 0, "id_suffix=abcdef01&first=x": refused, "first=true": refused,
			"id_suffix=": refused, "id_suffix=cdef01": refused, "id_suffix=abcdef0g": refused,
			"id_suffix=abcdef01&kind=other": refused, "id_suffix=abcdef01&after=x": refused,
		} {
			var list api.JobList
			got := refused
			if m.request(http.MethodGet, "/v1/jobs?"+query, nil, &list) == http.StatusOK {
				got = len(list.Jobs)
			}
			if got != want {
				t.Errorf("%s: got %d jobs, want %d", query, got, want)
			}
		}
	})
}
