package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/migrations"
)

// After an unclean stop the store checks the whole file for corrupt pages. The check takes a second
// per 400,000 jobs, so for a large file it runs alongside the first commits, as does an unfinished
// scrub (erasing purged jobs' bytes). Damage stops the store, and the next start checks before serving.

const (
	// maxBlockingCheck is the size of the largest file that is checked before serving.
	maxBlockingCheck = 16 << 20
	// damageMarkerName is a file beside the database that marks it as damaged.
	damageMarkerName = "damaged"

	checkSQL = "PRAGMA quick_check(1)"
)

// errCheck means that quick_check found damage.
var errCheck = errors.New("quick_check")

// mustCheck reports whether the file, whose schema has the given version, must be checked before serving.
func (s *Store) mustCheck(version int) bool {
	_, err := os.Stat(filepath.Join(s.dir, damageMarkerName))
	return err == nil || datadir.FileSize(s.dir, datadir.Database) <= maxBlockingCheck || version < len(migrations.Steps())
}

// unmarkDamaged removes the damage marker after a successful check, or for a new database.
func (s *Store) unmarkDamaged() error {
	if err := os.Remove(filepath.Join(s.dir, damageMarkerName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("open database: %w", err)
	}
	return nil
}

// finishStart runs the deferred check and scrub in the background, until end is called.
func (s *Store) finishStart(ctx context.Context) (end func()) {
	if !s.needsCheck.Load() && !s.needsScrub {
		return func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if s.needsScrub {
			s.tryScrub()
		}

		if !s.needsCheck.Load() {
			return
		}

		began := time.Now()
		err := s.check(ctx)
		switch {
		case err == nil:
			s.needsCheck.Store(false)
			s.opt.Log.Info("database checked after an unclean stop", "took", time.Since(began).Round(time.Millisecond))
		case ctx.Err() != nil: // the next start repeats the check
		case errors.Is(err, errCheck) || isCorrupt(err):
			path := filepath.Join(s.dir, datadir.Database)
			if werr := os.WriteFile(filepath.Join(s.dir, damageMarkerName), []byte(err.Error()+"\n"), 0o600); werr != nil {
				s.opt.Log.Warn("cannot mark the database as damaged", "err", werr)
			}
			s.fail(fmt.Errorf("database %s is damaged (%w): restore it from a backup, or move it away to start with an empty database", path, err))
		default:
			s.opt.Log.Warn("database check after an unclean stop failed, the next start repeats it", "err", err)
		}
	}()

	return func() { cancel(); <-done }
}

func (s *Store) check(ctx context.Context) error {
	db, err := sql.Open("sqlite", s.dsn(filepath.Join(s.dir, datadir.Database), "&mode=ro&_pragma=query_only(1)&_pragma=cache_size(-8192)"))
	if err != nil {
		return err
	}
	defer db.Close()
	var verdict string
	if err := db.QueryRowContext(ctx, checkSQL).Scan(&verdict); err != nil {
		return err
	}
	if verdict != "ok" {
		return fmt.Errorf("%w: %s", errCheck, verdict)
	}
	return nil
}

func isCorrupt(err error) bool {
	code := sqliteCode(err) & 0xff
	return code == codeCorrupt || code == codeNotADB
}
