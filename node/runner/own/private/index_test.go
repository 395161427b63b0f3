package private

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/index"
	"workmanager/node/service/browse"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

func TestIndex_cancelDoesNotStopAJobThatTheGuardRefuses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	x := &journalIndex{journals: index.NewJournals(dir), notice: func(text string) { t.Log(text) }}
	n := programjobstest.Open(t, t.TempDir(), store.Options{Journals: x.Journals(), Now: time.Now}, programjobs.Config{IsPrivate: true})
	t.Cleanup(func() { _ = n.Store.Close() })
	importer := x.Attach(n.Store, n.Tasks.Runs, new(browse.Browser), http.NotFoundHandler())

	run := begin(t, dir)
	run.claim("queued")
	run.claim("started")
	importer.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))

	queued, started := journal.JobID("queued"), journal.JobID("started")
	done, err := x.Cancel(t.Context(), []jobs.ID{queued, started}, false, func(j jobs.Job, _ jobs.Task) error {
		if j.ID == started {
			return errors.New("no longer queued")
		}
		return nil
	})
	jobstest.Check(t, err)
	done()

	if got, _ := journal.WatchControl(dir, testScope).Read(); !slices.Equal(got.CancelledJobs, []jobs.ID{queued}) {
		t.Errorf("the control file has %+v, want only the queued job", got)
	}
}
