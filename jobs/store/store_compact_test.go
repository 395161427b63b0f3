package store_test

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	diskspace "workmanager/jobs/lib/disk"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

// ballastSQL fills 4 MB. With the free space of smallDisk, that is enough to release, but too little to compact.
const ballastSQL = "CREATE TABLE ballast AS SELECT zeroblob(4000000)"

func smallDisk() store.Options {
	return store.Options{
		DSN:      "&_pragma=synchronous(OFF)",
		StatDisk: func(string) (diskspace.Space, error) { return diskspace.Space{Free: 8 << 20, Total: 32 << 20}, nil },
	}
}

func dropBallast(t *testing.T, dir string) {
	t.Helper()
	execSQL(t, dir, "DROP TABLE ballast; PRAGMA wal_checkpoint(TRUNCATE)")
}

func checkReclaimsAll(t *testing.T, s *store.Store) {
	t.Helper()
	var left int64
	isReclaimed := func() bool {
		if err := s.JobTable.Reclaim(t.Context()); err != nil {
			t.Error(err)
		}
		left = s.JobTable.Usage().Reusable
		return left < 512<<10 || t.Failed()
	}
	if !jobstest.Poll(2*time.Minute, isReclaimed) { // a call has a time limit
		t.Errorf("the file keeps %d bytes of free pages", left)
	}
}

// oldDatabase returns a data directory whose file has no auto_vacuum, as in 0.9.0.
func oldDatabase(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	execSQL(t, dir, "PRAGMA journal_mode = WAL")
	mustClose(t, mustOpen(t, dir, store.Options{Node: "a"}))
	return dir
}

func TestReclaim_releasesFreePages(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for name, prepare := range map[string]func(*testing.T) string{
		"new": func(t *testing.T) string {
			dir := t.TempDir()
			mustClose(t, mustOpen(t, dir, store.Options{Node: "a"})) // storetest.Open would copy a template
			return dir
		},
		"restored": func(t *testing.T) string {
			file, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
			if _, err := backup.Create(t.Context(), oldDatabase(t), file, time.Now()); err != nil {
				t.Fatal(err)
			}
			if _, err := backup.Restore(t.Context(), file, dir); err != nil {
				t.Fatal(err)
			}
			return dir
		},
		"compacted": func(t *testing.T) string {
			dir := oldDatabase(t)
			execSQL(t, dir, ballastSQL+" FROM (VALUES (1), (2), (3))")
			dropBallast(t, dir)
			opt := smallDisk()
			opt.Node = "a"
			s := mustOpen(t, dir, opt)
			checkReclaimsAll(t, s)
			mustClose(t, s)
			return dir
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := prepare(t)
			s := storetest.Open(t, dir, smallDisk())
			execSQL(t, dir, ballastSQL)
			mustEnqueue(t, s, storetest.HashJobs(t, 500, 9))
			dropBallast(t, dir)
			checkReclaimsAll(t, s)
			if n := len(storetest.AllJobs(t, s)); n != 500 {
				t.Errorf("%d jobs are left, want 500", n)
			}
		})
	}
}

func TestReclaim_pausesWhileAReaderHoldsTheWAL(t *testing.T) {
	jobstest.SkipIfRace(t)
	dir := t.TempDir()
	s := storetest.Open(t, dir, smallDisk())
	execSQL(t, dir, ballastSQL+"; CREATE TABLE kept AS SELECT * FROM ballast")
	dropBallast(t, dir)
	reader, err := peek(t, dir).Query("SELECT k FROM meta")
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if !reader.Next() {
		t.Fatal(reader.Err())
	}
	if err := s.JobTable.Reclaim(t.Context()); err != nil {
		t.Fatal(err)
	}
	wal, err := os.Stat(filepath.Join(dir, "workmanager.db-wal"))
	if err != nil {
		t.Fatal(err)
	}
	if wal.Size() > 3<<20 {
		t.Errorf("the WAL grew to %d bytes, want about a quarter of the free space", wal.Size())
	}
	mustClose(t, reader)
	checkReclaimsAll(t, s)
}

func TestReclaim_concurrentPurgeLeavesNoBytes(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	dir := t.TempDir()
	s := storetest.Open(t, dir, smallDisk())
	execSQL(t, dir, ballastSQL)
	ids, had := churn(t, s, 1500)
	dropBallast(t, dir)
	gone := secrets{}
	var facts []store.Fact
	for i := 0; i < len(ids); i += 2 {
		facts = append(facts, store.Fact{ID: ids[i], Apply: storetest.Purge})
		for _, v := range had[ids[i]] {
			gone.add(v)
		}
	}
	var release sync.WaitGroup
	release.Go(func() { checkReclaimsAll(t, s) })
	mustRecord(t, s, facts)
	release.Wait()
	if found := gone.find(t, dir); len(found) > 0 {
		t.Errorf("%d of %d purged values are still in the files", len(found), len(gone))
	}
}
