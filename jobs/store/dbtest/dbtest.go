// Package dbtest gives tests a copy of a migrated database, which is cheaper than migrating a new one.
// Tests of opening and migrating must not use it.
//
// It does not import package store, so that the store's internal tests can import it.
package dbtest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/migrations"
)

// Dir returns a temporary directory that Init has prepared.
func Dir(tb testing.TB) string {
	tb.Helper()
	dir := tb.TempDir()
	Init(tb, dir)
	return dir
}

// Init creates a database with the latest schema in dir, unless dir has a database.
// It has had no boot, so store.Open gives each copy its own name, ID and ticket key.
func Init(tb testing.TB, dir string) {
	tb.Helper()
	path := filepath.Join(dir, datadir.Database)
	if _, err := os.Lstat(path); err == nil {
		return
	}
	data, err := template()
	if err != nil {
		tb.Fatalf("create the template database: %v", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		tb.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o600); err != nil {
		tb.Fatal(err)
	}
}

// template returns the database file. It keeps no goroutine or channel, so the first call may be in a synctest bubble.
var template = sync.OnceValues(func() ([]byte, error) {
	if err := datadir.InitSQLite(); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "dbtest-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, datadir.Database)
	db, err := sql.Open("sqlite", path)
	if err != nil {
		return nil, err
	}
	script := "PRAGMA synchronous = OFF; PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL; PRAGMA secure_delete = 1;"
	for i, step := range migrations.Steps() {
		script += fmt.Sprintf("BEGIN;\n%s\nPRAGMA user_version = %d; COMMIT;", step, i+1)
	}
	script += "INSERT INTO meta (k, v) VALUES ('clean', 1)" // store.Open then skips the integrity check
	_, err = db.ExecContext(context.Background(), script)
	if err := errors.Join(err, db.Close()); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
})
