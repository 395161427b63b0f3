package store_test

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

func TestFailureStreaks_outlastARestart(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, store.Options{Node: "a"})
	var failed []jobs.ID
	for i := range byte(jobs.FailingJobs + 5) {
		id := jobs.ID{1, i}
		jobstest.Must(s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{{ID: id, Action: jobs.Action{Kind: "k"}}}))
		mustRecord(t, s, []store.Fact{{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) }}})
		failed = append(failed, id)
	}
	mustClose(t, s)

	s = mustOpen(t, dir, store.Options{Node: "a"})
	defer mustClose(t, s)
	if got, want := s.TaskTable.FailureStreaks()["k"], failed[5:]; !slices.Equal(got.Jobs, want) || !got.IsFailing(time.Now()) {
		t.Errorf("got the streak %v, want a recent one of %v", got, want)
	}
}
