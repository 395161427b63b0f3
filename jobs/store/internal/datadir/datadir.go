// Package datadir defines the layout and the lock of a data directory, for packages store and backup.
package datadir

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"modernc.org/sqlite"

	"workmanager/jobs/lib/durable"
)

// The names in a data directory.
const (
	Database    = "workmanager.db"
	LockFile    = "lock"
	RestorePart = "restore.part" // the database until a restore is complete
	LastBackup  = "last-backup"  // a file with the time of the last complete backup
	Blobs       = "content"      // the directory of the blob files
	LinksPrefix = "backup-"      // starts the name of a directory in Blobs that holds the hard links of a running backup
	// StreamPrefix starts the name of a temporary directory that holds a copy of the database while a backup is
	// streamed or checked.
	StreamPrefix = ".workmanager-stream-"
)

// ErrInUse means that another process has locked the directory.
var ErrInUse = errors.New("data directory is in use")

// InitSQLite sets SQLite's options for the whole process, and must be called before the first file is opened. It
// selects open file description (OFD) locks, which survive when other code closes the same file, and fdatasync, which
// does not flush the file times that nothing here reads.
var InitSQLite = sync.OnceValue(func() error {
	if _, err := sqlite.OFDLocking(true); err != nil && !errors.Is(err, sqlite.ErrOFDLockingUnavailable) {
		return fmt.Errorf("switch SQLite to OFD locks: %w", err)
	}
	_, _ = sqlite.Fdatasync(true) // the fallback, fsync, is just as safe
	return nil
})

// NewConnector returns SQLite's connector for a data source name, for sql.OpenDB.
func NewConnector(dsn string) (driver.Connector, error) { return sqlite.NewConnector(dsn) }

// FileSize returns a file's size without opening the file: closing it again could release SQLite's POSIX locks on it.
func FileSize(dir, name string) int64 {
	st, err := os.Stat(filepath.Join(dir, name))
	if err != nil {
		return 0
	}
	return st.Size()
}

// Lock locks the directory for this process until durable.Release. If the file system has no flock,
// Lock calls fallback instead, unless nil.
func Lock(dir string, fallback func() error) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, LockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("lock data directory: %w; %s and its files must belong to the node's user", err, dir)
	}
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	err = durable.TryLock(f, durable.Exclusive)
	if err != nil && !errors.Is(err, durable.ErrLocked) && fallback != nil {
		err = fallback()
	}
	if err != nil {
		defer f.Close()
		if errors.Is(err, durable.ErrLocked) {
			var pid [20]byte
			n, _ := f.ReadAt(pid[:], 0) // only for the message
			return nil, fmt.Errorf("%w: %s is held by process %s: stop that node, or give another --data-dir", ErrInUse, dir, pid[:n])
		}
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if err := f.Truncate(0); err == nil {
		_, _ = fmt.Fprintf(f, "%d", os.Getpid()) // only for the message above
	}
	return f, nil
}

// ClearBackups deletes the temporary directories of backups that were killed.
func ClearBackups(dir string, log *slog.Logger) {
	clearUnlocked(filepath.Join(dir, Blobs), LinksPrefix, log)
	clearUnlocked(dir, StreamPrefix, log)
}

func clearUnlocked(parent, prefix string, log *slog.Logger) {
	entries, _ := os.ReadDir(parent) // no directory, nothing to delete
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		dir := filepath.Join(parent, e.Name())
		if err := RemoveUnlocked(dir); err != nil {
			log.Warn("cannot delete the temporary files of an interrupted backup; they keep job data on the disk", "folder", dir, "err", err)
		}
	}
}

// RemoveUnlocked deletes dir and its contents, unless it is locked.
func RemoveUnlocked(dir string) error {
	lock, err := Lock(dir, nil)
	if errors.Is(err, ErrInUse) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	return os.RemoveAll(dir)
}

// RegisterFunction defines a deterministic SQL function of n strings for all connections opened later.
// NULL is passed as "".
func RegisterFunction(name string, n int32, f func(args []string) string) {
	sqlite.MustRegisterDeterministicScalarFunction(name, n, func(_ *sqlite.FunctionContext, values []driver.Value) (driver.Value, error) {
		args := make([]string, len(values))
		for i, v := range values {
			switch v := v.(type) {
			case string:
				args[i] = v
			case []byte:
				args[i] = string(v)
			}
		}
		return f(args), nil
	})
}

// PagesWritten returns how many pages conn has written to the WAL since the last call.
func PagesWritten(conn *sql.Conn) (pages int, err error) {
	err = conn.Raw(func(driverConn any) error {
		c, ok := driverConn.(sqlite.DBStatus)
		if !ok {
			return errors.ErrUnsupported
		}
		pages, _, err = c.Status(sqlite.DBStatusCacheWrite, true)
		return err
	})
	return pages, err
}
