package store

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"workmanager/jobs/store/internal/datadir"
)

// bareRows is the number of rows per INSERT of BareInsert.
const bareRows = 8

// BareInsert measures SQLite alone, as the baseline of the benchmark, in durable rows per second. It inserts rows
// that hold an ID, a v1 and a count into a table with only a primary key, using the store's own pragmas. The argument
// batch is the number of rows per transaction. The file is created in dir.
func BareInsert(ctx context.Context, dir string, batch int, duration time.Duration) (float64, error) {
	if err := datadir.InitSQLite(); err != nil {
		return 0, err
	}

	db, err := sql.Open("sqlite", new(core).dsn(filepath.Join(dir, "bare.db"), "&_txlock=immediate"))
	if err != nil {
		return 0, fmt.Errorf("open bare database: %w", err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1)

	if _, err := db.ExecContext(ctx, "CREATE TABLE bare (n INTEGER PRIMARY KEY, id BLOB NOT NULL, v1 BLOB NOT NULL, iterations INTEGER NOT NULL) STRICT"); err != nil {
		return 0, fmt.Errorf("make bare table: %w", err)
	}

	insert := "INSERT INTO bare (id, v1, iterations) VALUES (?, ?, ?)" + strings.Repeat(", (?, ?, ?)", bareRows-1)
	var id [16]byte
	var v1 [64]byte
	_, _ = rand.Read(id[:]) // never fails
	_, _ = rand.Read(v1[:])
	args := make([]any, 0, 3*bareRows)
	for range bareRows {
		args = append(args, id[:], v1[:], int64(1000))
	}

	rows, begin := 0, time.Now()
	for time.Since(begin) < duration {
		if err := bareBatch(ctx, db, insert, args, batch); err != nil {
			return 0, fmt.Errorf("insert bare rows: %w", err)
		}
		rows += batch
	}

	return float64(rows) / time.Since(begin).Seconds(), nil
}

func bareBatch(ctx context.Context, db *sql.DB, insert string, args []any, rows int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit
	stmt, err := tx.PrepareContext(ctx, insert)
	if err != nil {
		return err
	}
	for range rows / bareRows {
		if _, err := stmt.ExecContext(ctx, args...); err != nil {
			return err
		}
	}
	return tx.Commit()
}
