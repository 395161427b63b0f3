package jobs_test

import (
	"testing"
	"time"

	"workmanager/jobs"
)

// A row that 0.17.0 has purged is stored with its error.
func TestReceive_erasesTheErrorOfAPurgedRow(t *testing.T) {
	now := time.Unix(1e9, 0)
	failed, _ := jobs.Job{ID: jobs.ID{1}, Iterations: 1, Kind: "k"}.Born("a", now, nil).Fail("no file ann.jpg", now)
	erased, _ := failed.Purge(now)
	older := erased
	older.Err = failed.Err

	for name, local := range map[string]*jobs.Row{"absent": nil, "failed": {Job: failed}, "purged": {Job: erased}} {
		got := jobs.Receive(local, jobs.Row{Job: older}, time.Time{})
		if got.Row.Job.Err != "" || got.Echo {
			t.Errorf("%s here: got the error %q and Echo %v, want a row without it that goes back", name, got.Row.Job.Err, got.Echo)
		}
	}
	if got := jobs.Merge(older, erased); !got.Equal(erased) {
		t.Errorf("the merge at the node that stores the error: got %+v, want %+v", got, erased)
	}
	if got, isChanged := older.Purge(now); !isChanged || !got.Equal(erased) {
		t.Errorf("a second purge: got %+v, want %+v", got, erased)
	}
}
