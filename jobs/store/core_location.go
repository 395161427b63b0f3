package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"workmanager/jobs/store/internal/datadir"
)

// locationWatch detects that the database or its WAL was deleted, renamed or replaced. SQLite keeps writing to the open
// file, but the next start would not find those commits. The zero value watches nothing.
//
// It uses only stat, because closing a descriptor of the database would drop SQLite's POSIX locks.
type locationWatch struct {
	log   *slog.Logger
	files []watchedFile

	mu        sync.Mutex // guards the rest, and watchedFile.isMoved
	checkedAt time.Time
	err       error // errMoved or nil
}

type watchedFile struct {
	path    string
	opened  fs.FileInfo
	isMoved bool
}

// watch records the files of the open database at path. It must be called before any concurrent use.
func (l *locationWatch) watch(path string, log *slog.Logger) {
	l.log = log
	for _, name := range []string{path, path + "-wal"} {
		if info, err := os.Stat(name); err == nil { // if path is a symbolic link, the WAL is elsewhere
			l.files = append(l.files, watchedFile{path: name, opened: info})
		}
	}
}

// check returns errMoved if a file is not at its path. The result may be diskReadInterval old.
func (l *locationWatch) check() error { return l.checkWithin(diskReadInterval) }

// checkNow is check without the cache.
func (l *locationWatch) checkNow() error { return l.checkWithin(0) }

func (l *locationWatch) checkWithin(maxAge time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checkedAt) < maxAge {
		return l.err
	}
	l.checkedAt, l.err = time.Now(), nil
	for i := range l.files {
		f := &l.files[i]
		l.update(f)
		if f.isMoved {
			l.err = errMoved
		}
	}
	return l.err
}

// update sets f.isMoved, and logs a change. l.mu is held.
func (l *locationWatch) update(f *watchedFile) {
	info, err := os.Stat(f.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return // such an error does not show where the file is
	}
	isMoved := err != nil || !os.SameFile(f.opened, info)
	switch {
	case isMoved && !f.isMoved:
		l.log.Error("a file of the database was deleted, moved or replaced; writes are refused until it is moved back", "file", f.path)
	case !isMoved && f.isMoved:
		l.log.Info("a file of the database is back at its path", "file", f.path)
	}
	f.isMoved = isMoved
}

// readConnector opens the read-only connections. It opens none while the database is not at its path, since the
// connection would read another file for as long as it stays in the pool.
type readConnector struct {
	driver.Connector
	location *locationWatch
}

func (c readConnector) Connect(ctx context.Context) (driver.Conn, error) {
	if err := c.location.checkNow(); err != nil {
		return nil, err
	}
	return c.Connector.Connect(ctx)
}

// openReaders creates the pool of read-only connections.
func (s *core) openReaders(path string) error {
	connector, err := datadir.NewConnector(s.dsn(path, "&mode=ro&_pragma=query_only(1)"))
	if err != nil {
		return err
	}
	s.read = sql.OpenDB(readConnector{connector, &s.location})
	s.read.SetMaxOpenConns(readers)
	s.read.SetMaxIdleConns(readers)
	return nil
}

// connectReaders opens all connections of the pool, so that reads still work once the database has left its path.
func (s *core) connectReaders(ctx context.Context) error {
	for range readers {
		conn, err := s.read.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close() // held until all are open, since the pool would reuse an idle one
	}
	return nil
}
