package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
)

// BackupInfo describes a backup.
type BackupInfo = store.BackupInfo

// BackupFile is a backup in a folder of backups.
type BackupFile = backup.File

// Rotation limits the number and total size of the backups in a folder.
type Rotation = backup.Rotation

// SalvageReport describes what SalvageBackup has restored.
type SalvageReport = backup.Report

// DamagedBlobsError reports that a backup is damaged, and that SalvageBackup can restore it.
type DamagedBlobsError = backup.DamagedBlobsError

// BackupAndRotate writes a copy of the database in dir, whose node may be running, to out. If out is a directory, the
// name is chosen automatically, and old backups of this database are deleted as r requires. If a backup was written,
// file is its path even if err is not nil.
func BackupAndRotate(ctx context.Context, dir, out string, r Rotation, now time.Time) (file string, info BackupInfo, err error) {
	if fi, err := os.Stat(out); err == nil && fi.IsDir() {
		return backup.CreateInFolder(ctx, dir, out, r, now)
	}
	if r != (Rotation{}) {
		return "", info, fmt.Errorf("%s is not a directory: --keep and --max-bytes apply to a backup directory", out)
	}
	info, err = backup.Create(ctx, dir, out, now)
	if _, incomplete := errors.AsType[*backup.IncompleteError](err); err != nil && !incomplete {
		return "", info, err
	}
	return out, info, err
}

// ListBackups returns the backups in a folder, oldest first.
func ListBackups(ctx context.Context, folder string) ([]BackupFile, error) {
	return backup.List(ctx, folder)
}

// CheckBackup reads a whole backup and checks the database inside.
func CheckBackup(ctx context.Context, file string) (BackupInfo, error) {
	return backup.Check(ctx, file)
}

// Restore creates the data directory dir, which must be empty or missing, from a backup.
func Restore(ctx context.Context, file, dir string, opts ...backup.Option) (BackupInfo, error) {
	return backup.Restore(ctx, file, dir, opts...)
}

// SalvageBackup is Restore for a backup that may have damaged blobs. It restores the rest, and lists
// the affected jobs.
func SalvageBackup(ctx context.Context, file, dir string, opts ...backup.Option) (SalvageReport, error) {
	return backup.Salvage(ctx, file, dir, opts...)
}
