package store_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// A large store is served while it is checked after an unclean stop. Damage stops the store, and
// the next start rejects it. An intact store closes normally.
//
// Guarantee: damaged-databases.
func TestRun_checksLargeFileWhileServing(t *testing.T) {
	t.Parallel()
	live, killed := t.TempDir(), t.TempDir()
	s := storetest.Open(t, live, store.Options{})
	churn(t, s, 300)
	if err := s.JobTable.Tidy(t.Context()); err != nil {
		t.Fatal(err)
	}
	execSQL(t, live, "PRAGMA wal_checkpoint(TRUNCATE)")
	copyStore(t, live, killed)
	name := filepath.Join(killed, "workmanager.db")
	small, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	db := poke(t, killed)
	for _, q := range []string{"CREATE TABLE filler (b)", "INSERT INTO filler VALUES (zeroblob(20000000))", "PRAGMA wal_checkpoint(TRUNCATE)"} {
		if _, err := db.Exec(q); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, db)
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	run := func(dir string, until func(s *store.Store)) error {
		t.Helper()
		x, err := store.Open(t.Context(), dir, store.Options{Node: "a"})
		if err != nil {
			return err
		}
		ctx, stop := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- x.Run(ctx) }()
		if until != nil {
			until(x)
			stop()
		}
		err = <-ran
		stop()
		_ = x.Close() // err has the details
		return err
	}

	// An intact store accepts writes during the check.
	if err := run(killed, func(x *store.Store) {
		if _, err := x.JobTable.Enqueue(t.Context(), storetest.HashJobs(t, 1, 2)); err != nil {
			t.Error(err)
		}
	}); err != nil {
		t.Fatalf("an intact store: %v", err)
	}

	found := 0
	for page := int(small.Size()) / 4096; page > 1 && found < tier.Repeats(1, 20); page-- {
		dir := t.TempDir()
		harmed := append([]byte(nil), b...)
		for i := range 64 { // over the header of the page and its first cell pointers
			harmed[(page-1)*4096+i] ^= 0x5a
		}
		if err := os.WriteFile(filepath.Join(dir, "workmanager.db"), harmed, 0o600); err != nil {
			t.Fatal(err)
		}
		x, err := store.Open(t.Context(), dir, store.Options{Node: "a"})
		if err != nil {
			continue // the start needed that page
		}
		_ = x.Close() // without Run the file stays unchecked
		if err := run(dir, nil); err == nil || !strings.Contains(err.Error(), "damaged") || !strings.Contains(err.Error(), "backup") {
			t.Errorf("page %d: Run() = %v, want that it is damaged", page, err)
		}
		if err := openNode(dir, "a"); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("page %d: the next Open() = %v, want that it is damaged", page, err)
		}
		found++
		if err := os.Remove(filepath.Join(dir, "workmanager.db")); err != nil {
			t.Fatal(err)
		}
		if err := openNode(dir, "a"); err != nil {
			t.Errorf("Open() after deleting the database: %v", err)
		}
	}
	if found == 0 {
		t.Error("Open reads every page, so no case reached the background check")
	}
}
