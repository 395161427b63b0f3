package hashjobs

import (
	"bytes"
	"context"
	"database/sql"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// TestRetention_erases_what_a_purge_left: another process locks the database while a
// purge erases, until the purge gives up. The next check of the retention erases the
// data, with nothing to expire and without another purge.
func TestRetention_erases_what_a_purge_left(t *testing.T) {
	tier.Long(t)
	t.Parallel() // it waits 5 s, SQLite's busy_timeout
	dir := t.TempDir()
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "workmanager.db")+"?_pragma=wal_autocheckpoint(0)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() }) // the store closes the file
	db.SetMaxOpenConns(1)                // one transaction over several calls
	hold := func(query string) {
		if _, err := db.ExecContext(t.Context(), query); err != nil {
			t.Errorf("%s: %v", query, err)
		}
	}
	q := openQueue(t, dir, func(o *store.Options, cfg *Config) {
		own := o.OnCommit
		o.OnCommit = func(changed []jobs.Changed) {
			own(changed)
			if changed[0].Job.Purged {
				hold("BEGIN IMMEDIATE")
			}
		}
		cfg.Retention = time.Second // looks four times a second
		cfg.Now = func() time.Time { return time.Unix(0, 0) }
	})
	ids := jobstest.Enqueue(t, q, 3, 0)
	j, _, err := q.store.JobTable.Job(t.Context(), ids[1])
	if err != nil {
		t.Fatal(err)
	}
	if _, err := q.Cancel(t.Context(), ids[1:2], true, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	hold("ROLLBACK")
	if !onDisk(t, dir, j.V1) {
		t.Error("the purged bytes are gone before the retention looks: the test proves nothing")
	}

	ctx, stop := context.WithCancel(t.Context())
	retained := make(chan error, 1)
	go func() { retained <- q.Retain(ctx) }()
	defer func() {
		stop()
		if err := <-retained; err != nil {
			t.Error(err)
		}
	}()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(40 * time.Second); onDisk(t, dir, j.V1); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatal("the purged bytes are still in the files")
		}
	}
	if _, found, err := q.store.JobTable.Job(t.Context(), ids[1]); err != nil || !found {
		t.Errorf("Job() = %v, %v: retention dropped the job, which is another way to lose its bytes", found, err)
	}
}

// onDisk reports whether a file in dir contains a value. A store may have the files open:
// its locks survive closing another descriptor.
func onDisk(t *testing.T, dir string, v jobs.Value) bool {
	t.Helper()
	found := false
	err := filepath.WalkDir(dir, func(path string, f fs.DirEntry, err error) error {
		if err != nil || f.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, v[:32]) // half of it would already be too much
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
