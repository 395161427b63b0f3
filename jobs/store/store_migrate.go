package store

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"workmanager/jobs/store/migrations"
)

// migrate brings the schema from version to the newest, in one transaction per step.
func (w *writer) migrate(ctx context.Context, version int) error {
	for next := version + 1; next <= len(migrations.Steps()); next++ {
		apply := func(ctx context.Context) error { return w.db.applySchema(ctx, next) }
		var err error
		if version == 0 { // a new database
			err = apply(ctx)
		} else {
			err = w.runMigrationStep(ctx, fmt.Sprint("schema ", next), apply)
		}
		if err != nil {
			return fmt.Errorf("migrate to schema %d: %w", next, err)
		}
	}
	return nil
}

// applySchema runs the migration that leads to version.
func (w *writeConn) applySchema(ctx context.Context, version int) error {
	tx, err := w.conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit
	if _, err := tx.ExecContext(ctx, migrations.Steps()[version-1]+fmt.Sprintf("\nPRAGMA user_version = %d;", version)); err != nil {
		return err
	}
	return tx.Commit()
}

// runMigrationStep calls f, which may rewrite every job. Meanwhile SQLite keeps its sorts, temporary tables and
// statement journals in files, so that memory does not grow with the number of jobs. The files are in the data
// directory, because the system's temporary directory may be small, in memory or missing. SQLite unlinks them at once.
//
// The choice of directory applies to the whole process, but the store's other connections use no temporary files.
func (w *writer) runMigrationStep(ctx context.Context, step string, f func(context.Context) error) error {
	setTempStore := func(mode, dir string) error {
		pragmas := fmt.Sprintf("PRAGMA temp_store = %s; PRAGMA temp_store_directory = '%s'", mode, strings.ReplaceAll(dir, "'", "''"))
		_, err := w.db.conn.ExecContext(context.WithoutCancel(ctx), pragmas)
		return wrap("set the location of temporary data", err)
	}
	w.s.announceMigrationStep(step)
	began := time.Now()
	if err := setTempStore("FILE", w.s.dir); err != nil {
		return err
	}
	err := f(ctx)
	if err := cmp.Or(err, setTempStore("MEMORY", "")); err != nil {
		return err
	}
	w.s.opt.Log.Info("migration step done", "step", step, "took", time.Since(began).Round(time.Millisecond))
	return nil
}

// announceMigrationStep logs the start of a step, and calls Options.OnMigrate.
func (s *core) announceMigrationStep(step string) {
	s.opt.Log.Info("migrating the database", "step", step)
	if s.opt.OnMigrate != nil {
		s.opt.OnMigrate()
	}
}

// LatestSchema returns the newest schema that this release can open.
func LatestSchema() int { return len(migrations.Steps()) }
