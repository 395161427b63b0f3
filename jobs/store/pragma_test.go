package store

import (
	"database/sql"
	"path/filepath"
	"testing"
)

func TestDSN_requestsFullFsync(t *testing.T) {
	if err := processOnce(); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", new(Store).dsn(filepath.Join(t.TempDir(), fileName), ""))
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
