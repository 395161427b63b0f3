package store

import (
	"database/sql"
	"path/filepath"
	"testing"

	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/datadir"
)

func TestDSN_requestsFullFsync(t *testing.T) {
	if err := datadir.InitSQLite(); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", new(core).dsn(filepath.Join(t.TempDir(), datadir.Database), ""))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, pragma := range []string{"fullfsync", "checkpoint_fullfsync"} {
		var on bool
		if err := db.QueryRowContext(t.Context(), "PRAGMA "+pragma).Scan(&on); err != nil || !on {
			t.Errorf("PRAGMA %s = %v, %v; want it on", pragma, on, err)
		}
	}
}

func TestReaders_allHaveThePragmas(t *testing.T) {
	s, err := Open(t.Context(), dbtest.Dir(t), Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for range readers {
		conn, err := s.read.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for pragma, want := range map[string]int{"busy_timeout": 5000, "cache_size": -4096, "temp_store": 2, "query_only": 1} {
			var got int
			if err := conn.QueryRowContext(t.Context(), "PRAGMA "+pragma).Scan(&got); err != nil || got != want {
				t.Errorf("PRAGMA %s = %d, %v; want %d", pragma, got, err, want)
			}
		}
	}
}
