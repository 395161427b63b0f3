package store

import (
	"database/sql"
	"path/filepath"
	"testing"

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
