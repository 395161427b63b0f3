package backup

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"

	"workmanager/jobs/store/internal/sqlrows"
)

// snapshot is a read transaction on a live database, and the destination file. VACUUM INTO would take
// half the time, but uses a transaction of its own. Before it copies, the backup must query the same snapshot, to
// list and hard-link the files that hold the inputs and outputs of the snapshot's jobs.
type snapshot struct {
	db   *sql.DB
	conn *sql.Conn // its schema "main" is the copy, and "src" is the live database
}

// openSnapshot prepares to copy the database at the path source into the empty file at the path to.
func openSnapshot(ctx context.Context, source, to string) (*snapshot, error) {
	db, err := sql.Open("sqlite", "file:"+(&url.URL{Path: to}).EscapedPath()+"?_pragma=busy_timeout(5000)&_pragma=journal_mode(OFF)&_pragma=synchronous(OFF)&_pragma=cache_size(-8192)")
	if err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	conn, err := db.Conn(ctx)
	if err == nil {
		_, err = conn.ExecContext(ctx, "ATTACH ? AS src", "file:"+(&url.URL{Path: source}).EscapedPath()+"?mode=ro")
	}
	if err == nil {
		_, err = conn.ExecContext(ctx, "PRAGMA src.cache_size = -8192; PRAGMA main.auto_vacuum = INCREMENTAL")
	}
	if err != nil {
		_ = db.Close() // err takes precedence
		return nil, fmt.Errorf("back up %s: %w", source, err)
	}
	return &snapshot{db, conn}, nil
}

// renew starts a new read transaction.
func (s *snapshot) renew(ctx context.Context) error {
	_, _ = s.conn.ExecContext(ctx, "ROLLBACK") // fails on the first call
	if _, err := s.conn.ExecContext(ctx, "BEGIN"); err != nil {
		return fmt.Errorf("back up: %w", err)
	}
	_, err := s.queryInt(ctx, "SELECT count(*) FROM src.sqlite_schema") // the first read takes the snapshot
	return err
}

func (s *snapshot) queryInt(ctx context.Context, query string) (n int64, err error) {
	if err = s.conn.QueryRowContext(ctx, query).Scan(&n); err != nil {
		err = fmt.Errorf("back up: %s: %w", query, err)
	}
	return n, err
}

const schemaSQL = `SELECT type, name, sql FROM src.sqlite_schema WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY type <> 'table', rowid`

// copy copies the schema and all rows. Deleted data in free pages is not copied.
func (s *snapshot) copy(ctx context.Context) error {
	version, err := s.queryInt(ctx, "PRAGMA src.user_version")
	if err != nil {
		return err
	}
	steps := []string{fmt.Sprintf("PRAGMA main.user_version = %d", version)}
	var inserts []string
	err = sqlrows.Each(ctx, s.conn.QueryContext, schemaSQL, func(r sqlrows.Scanner) error {
		var kind, name, create string
		err := r.Scan(&kind, &name, &create)
		if steps = append(steps, create); kind == "table" {
			inserts = append(inserts, fmt.Sprintf("INSERT INTO main.%q SELECT * FROM src.%q", name, name))
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("back up: read the schema: %w", err)
	}
	for _, step := range append(append(steps, inserts...), "COMMIT") {
		if _, err := s.conn.ExecContext(ctx, step); err != nil {
			return fmt.Errorf("back up: copy the database: %w", err)
		}
	}
	return nil
}

// close ends the snapshot. The node's WAL can shrink again.
func (s *snapshot) close() {
	_ = s.conn.Close() // an uncommitted copy is discarded
	_ = s.db.Close()
}
