package programjobs_test

import (
	"database/sql"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestRound_failedGrantReleasesItsClaim(t *testing.T) {
	f := start(t)
	f.submit(1, "", "k")
	db, err := sql.Open("sqlite", filepath.Join(f.dir, "workmanager.db"))
	jobstest.Check(t, err)
	defer db.Close()
	_, err = db.ExecContext(t.Context(), "CREATE TRIGGER refuse BEFORE UPDATE ON tasks BEGIN SELECT raise(ABORT, 'refused'); END")
	jobstest.Check(t, err)
	_, err = f.Lease(t.Context(), jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Hour})
	f.want("the commit failed", err != nil, true)

	_, err = db.ExecContext(t.Context(), "DROP TRIGGER refuse")
	jobstest.Check(t, err)
	f.want("the next request gets the job", f.ask("w", time.Hour) != nil, true)
}
