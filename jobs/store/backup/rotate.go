package backup

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/blobstore"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/datadir"
)

const nameTimeLayout = "20060102T150405Z"

// Name returns the file name of a backup in a folder of backups. The names of one
// node sort by age.
func Name(node string, now time.Time) string {
	return "workmanager-" + node + "-" + now.UTC().Format(nameTimeLayout) + ".backup"
}

var (
	backupNames = lazyregexp.New(`^workmanager-.*-\d{8}T\d{6}Z\.backup$`)
	backupParts = lazyregexp.New(`^workmanager-.*-\d{8}T\d{6}Z\.backup\.part-\d+$`) // temporary files of unfinished backups
)

// File is a backup in a folder of backups.
type File struct {
	Path     string
	Bytes    int64
	MadeAt   time.Time // zero if the file is truncated
	Complete bool      // no blob was missing and no job damaged when it was written; checksums are not verified

	storeID []byte
}

// List returns the backups in a folder, ordered by the time in the file name. Files whose database
// cannot be read are skipped.
func List(ctx context.Context, folder string) ([]File, error) {
	if err := datadir.InitSQLite(); err != nil {
		return nil, err
	}

	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}

	var list []File
	for _, e := range entries {
		if !backupNames.MatchString(e.Name()) {
			continue
		}
		if b, err := inspectBackup(ctx, filepath.Join(folder, e.Name())); err == nil {
			list = append(list, b)
		}
	}

	stamp := func(b File) string { return b.Path[len(b.Path)-len(nameTimeLayout+".backup"):] }
	slices.SortFunc(list, func(a, b File) int { return strings.Compare(stamp(a), stamp(b)) })
	return list, ctx.Err()
}

func inspectBackup(ctx context.Context, file string) (File, error) {
	db, err := openImmutable(file)
	if err != nil {
		return File{}, err
	}
	defer db.Close()
	d, err := describeDatabase(ctx, db)
	if err != nil {
		return File{}, err
	}
	b := File{Path: file, Bytes: datadir.FileSize(filepath.Split(file)), storeID: d.storeID}
	if src, f, err := openFile(file); err == nil {
		_ = f.Close() // only read
		b.MadeAt, b.Complete = src.want.MadeAt, src.want.Contents == d.blobs && src.want.DatabaseLosses == 0
	}
	return b, nil
}

// Rotation limits the backups of one database in a folder. The zero value deletes nothing.
type Rotation struct {
	// Keep is the maximum number of backups, or 0 for no limit.
	Keep int
	// MaxBytes is the maximum total size. If it is 0 and Keep is set, backupBudget chooses the limit.
	MaxBytes int64
}

// CreateInFolder writes a backup of the database in dir to a new file in folder. It deletes the database's oldest
// backups that exceed r's limits: beforehand to make room, and again afterwards, even if the new backup has failed.
// The newest backup and the newest complete backup are never deleted, and r.Keep does not let an incomplete backup
// replace a complete backup. Backups of other databases stay and do not count.
//
// file is set whenever a backup was written, even if err is not nil.
func CreateInFolder(ctx context.Context, dir, folder string, r Rotation, now time.Time) (file string, info Info, err error) {
	d, err := describeDataDir(ctx, dir)
	if err != nil {
		return "", info, err
	}

	for at := now; ; at = at.Add(time.Second) { // another node with the same name may have just written a backup
		file = filepath.Join(folder, Name(d.node, at))
		if _, err := os.Lstat(file); err != nil {
			break
		}
	}

	var backups []File
	keep, budget := cmp.Or(r.Keep, math.MaxInt), cmp.Or(r.MaxBytes, math.MaxInt64)
	if r != (Rotation{}) {
		if backups, err = List(ctx, folder); err != nil {
			return "", info, err
		}
		backups = slices.DeleteFunc(backups, func(b File) bool { return !bytes.Equal(b.storeID, d.storeID) })
		if err := removeParts(folder, now); err != nil {
			return "", info, err
		}
		if r.MaxBytes == 0 {
			if budget, err = backupBudget(dir, folder, totalBytes(backups)); err != nil {
				return "", info, err
			}
		}
	}

	if d.backupBytes > budget {
		_, err := pruneBackups(backups, keep, budget)
		return "", info, errors.Join(fmt.Errorf("back up: the backup needs %s, but backups in %s may use only %s; free some space, back up to another disk, or set a higher --max-bytes",
			formatMiB(d.backupBytes), folder, formatMiB(budget)), err)
	}
	if backups, err = pruneBackups(backups, math.MaxInt, budget-d.backupBytes); err != nil {
		return "", info, err
	}

	info, err = Create(ctx, dir, file, now)
	// The new backup goes last, even if another has a later time in its name.
	made := File{Path: file, Bytes: info.Bytes, Complete: err == nil}
	switch _, incomplete := errors.AsType[*IncompleteError](err); {
	case err == nil:
		backups = append(backups, made)
	// The complete backups have the blobs that the new one lacks, so they are left out of the list to be pruned.
	case incomplete:
		backups = append(slices.DeleteFunc(backups, func(b File) bool { return b.Complete }), made)
	default:
		file = ""
	}

	_, pruneErr := pruneBackups(backups, keep, budget)
	return file, info, errors.Join(err, pruneErr)
}

// backupBudget returns the default size limit for the backups in folder, which now take used bytes.
// Backups may fill a separate disk. On the node's disk the limit is half of the space that would be
// free without backups, which leaves the node room for more blobs than a backup holds.
func backupBudget(dir, folder string, used int64) (int64, error) {
	volume, err := disk.Stat(folder)
	switch {
	case err != nil:
		return 0, fmt.Errorf("back up: %w", err)
	case volume.Total == 0: // some FUSE file systems report no size
		return math.MaxInt64, nil
	case !disk.Same(dir, folder):
		return volume.Free + used, nil
	}
	return max(volume.Free+used-volume.BackupHeadroom(), 0) / 2, nil
}

// headroomCheck returns a function that fails if writing n more bytes to folder would take the
// headroom of the node in dir.
func headroomCheck(dir, folder string) func(n int64) error {
	shared := disk.Same(dir, folder)
	return func(n int64) error {
		if !shared {
			return nil
		}
		volume, err := disk.Stat(folder)
		if err != nil || volume.Total == 0 || volume.Free-n >= volume.BackupHeadroom() {
			return err
		}
		return fmt.Errorf("%s is on the node's disk, which has %s free: the backup needs %s, and %s are kept for the node; free some space, or back up to another disk",
			folder, formatMiB(volume.Free), formatMiB(n), formatMiB(volume.BackupHeadroom()))
	}
}

// pruneBackups deletes backups from the front of list until at most keep files and maxBytes are left,
// and returns the rest. The last backup and the last complete backup are kept.
func pruneBackups(list []File, keep int, maxBytes int64) (left []File, err error) {
	complete := -1
	for i, b := range list {
		if b.Complete {
			complete = i
		}
	}

	count, total := len(list), totalBytes(list)
	for i, b := range list {
		if i == len(list)-1 || i == complete || count <= keep && total <= maxBytes {
			left = append(left, b)
			continue
		}

		if err := os.Remove(b.Path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("delete an old backup: %w", err)
		}
		count, total = count-1, total-b.Bytes
	}

	return left, nil
}

// removeParts deletes the partial files of killed backups. The file of a running backup is recognized
// by a recent modification time.
func removeParts(folder string, now time.Time) error {
	entries, err := os.ReadDir(folder)
	for _, e := range entries {
		if !backupParts.MatchString(e.Name()) {
			continue
		}
		if fi, statErr := e.Info(); statErr == nil && now.Sub(fi.ModTime()) > 12*time.Hour {
			err = errors.Join(err, os.Remove(filepath.Join(folder, e.Name())))
		}
	}
	if err != nil {
		return fmt.Errorf("delete interrupted backups: %w", err)
	}
	return nil
}

func totalBytes(list []File) (n int64) {
	for _, b := range list {
		n += b.Bytes
	}
	return n
}

func formatMiB(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

type databaseInfo struct {
	node        string
	storeID     []byte
	blobs       int64 // number of blobs stored as files
	usedBytes   int64 // size of the database, excluding free pages
	backupBytes int64 // estimated size of a backup
}

// describeDataDir describes the database in dir, whose node may be running.
func describeDataDir(ctx context.Context, dir string) (d databaseInfo, err error) {
	if err := datadir.InitSQLite(); err != nil { // before the first file is opened
		return d, err
	}
	if datadir.FileSize(dir, datadir.Database) == 0 {
		return d, fmt.Errorf("back up: there is no database in %s; is it the --data-dir of a node?", dir)
	}
	db, err := sql.Open("sqlite", "file:"+(&url.URL{Path: filepath.Join(dir, datadir.Database)}).EscapedPath()+"?mode=ro&_pragma=busy_timeout(5000)")
	if err == nil {
		defer db.Close()
		d, err = describeDatabase(ctx, db)
	}
	if err != nil {
		return d, fmt.Errorf("back up: read the database in %s: %w", dir, err)
	}
	return d, nil
}

const (
	describeSQL = `
SELECT (SELECT v FROM meta WHERE k = 'node'), (SELECT v FROM meta WHERE k = 'store_id'),
	(c.page_count - f.freelist_count) * p.page_size, EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'names')
FROM pragma_page_count AS c, pragma_freelist_count AS f, pragma_page_size AS p`
	blobTotalsSQL = `SELECT count(*), coalesce(sum(size), 0) FROM (SELECT size FROM names WHERE ` + store.IsFileSQL + ` GROUP BY sum)`
)

func describeDatabase(ctx context.Context, db *sql.DB) (d databaseInfo, err error) {
	var hasBlobs bool // false for the schema before program jobs
	err = db.QueryRowContext(ctx, describeSQL).Scan(&d.node, &d.storeID, &d.usedBytes, &hasBlobs)
	d.backupBytes = d.usedBytes
	if err != nil || !hasBlobs {
		return d, err
	}
	var blobBytes int64
	err = db.QueryRowContext(ctx, blobTotalsSQL, blobstore.SmallBytes).Scan(&d.blobs, &blobBytes)
	d.backupBytes += blobBytes + d.blobs*int64(blobHeaderBytes)
	return d, err
}
