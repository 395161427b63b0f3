package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"workmanager/jobs/durable"
)

// partName is the name of a restored database until all else is complete.
const partName = "restore.part"

// CheckBackup reads a whole backup, compares each content with its SHA-512, and runs
// SQLite's check on the database in it. It needs room for a copy of that beside the file.
func CheckBackup(ctx context.Context, file string) (BackupInfo, error) {
	dir, err := os.MkdirTemp(filepath.Dir(file), ".workmanager-check-*")
	if err != nil {
		return BackupInfo{}, fmt.Errorf("check the backup: %w", err)
	}
	defer os.RemoveAll(dir)
	return restore(ctx, file, filepath.Join(dir, "data"), func(string) (keeper, error) { return hashOnly, nil })
}

// Restore creates the data directory dir from a backup. dir must be empty or
// not exist; when Restore returns without an error it holds a complete database
// with its contents and nothing else. A node that starts there has a new boot, by
// which its peer notices that it is behind: both read each other's feed again.
func Restore(ctx context.Context, file, dir string) (BackupInfo, error) {
	return restore(ctx, file, dir, contentsTo)
}

func restore(ctx context.Context, file, dir string, contents func(dir string) (keeper, error)) (BackupInfo, error) {
	if err := processOnce(); err != nil {
		return BackupInfo{}, err
	}
	f, info, line, err := openBackup(file)
	if err != nil {
		return BackupInfo{}, err
	}
	defer f.Close()
	if info.Schema > len(migrations) {
		return BackupInfo{}, fmt.Errorf("%s has schema %d, this release knows up to %d: take the release that made it, or a newer one", file, info.Schema, len(migrations))
	}
	if err := mayRestore(dir); err != nil {
		return BackupInfo{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return BackupInfo{}, fmt.Errorf("restore: %w", err)
	}
	lock, err := lockDir(dir, nil)
	if err != nil {
		return BackupInfo{}, err
	}
	defer lock.Close()
	if err := mayRestore(dir); err != nil { // another may have done it just now
		return BackupInfo{}, err
	}
	path := filepath.Join(dir, partName)
	part, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600)
	if err != nil {
		return BackupInfo{}, fmt.Errorf("restore: %w", err)
	}
	defer part.Close()
	done := false
	defer func() {
		if !done { // the mark of an interrupted restore goes last
			_ = errors.Join(os.RemoveAll(filepath.Join(dir, contentDir)), os.Remove(path)) // of no use
		}
	}()
	if err := os.RemoveAll(filepath.Join(dir, contentDir)); err != nil { // of the restore that was interrupted
		return BackupInfo{}, fmt.Errorf("restore: %w", err)
	}
	keep := keeper(hashOnly)
	if info.Contents > 0 {
		if keep, err = contents(dir); err != nil {
			return BackupInfo{}, fmt.Errorf("restore: %w", err)
		}
	}
	if err := unpack(ctx, f, info, line, part, keep); err != nil {
		return BackupInfo{}, err
	}
	if err := errors.Join(part.Sync(), part.Close()); err != nil {
		return BackupInfo{}, fmt.Errorf("restore: %w", err)
	}
	has := info
	if err := has.read(ctx, path, "integrity_check"); err != nil {
		return BackupInfo{}, fmt.Errorf("the database in %s is not sound: %w", file, err)
	}
	info.Lacking = has.Lacking
	if has != info || has.Lacking < 0 {
		return BackupInfo{}, fmt.Errorf("the database in %s is another one than it says: %+v, %+v", file, has, info)
	}
	if err := os.Rename(path, filepath.Join(dir, fileName)); err != nil {
		return BackupInfo{}, fmt.Errorf("restore: %w", err)
	}
	done = true
	for _, d := range []string{dir, filepath.Dir(dir)} {
		if err := durable.TrySyncDir(d); err != nil {
			return BackupInfo{}, fmt.Errorf("restore: %w", err)
		}
	}
	return info, nil
}

// mayRestore returns an error if there is anything in dir but the remains of a restore
// that was interrupted.
func mayRestore(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("restore: %w", err)
	}
	begun := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == partName })
	for _, e := range entries {
		if name := e.Name(); name != partName && name != lockName && !(begun && name == contentDir) {
			return fmt.Errorf("restore into %s: it is not empty (%s): give a new folder, and move the old one away when the node runs", dir, name)
		}
	}
	return nil
}

// unpack copies the database of a backup to w, gives the contents to keep, and verifies
// the sum of the whole file.
func unpack(ctx context.Context, f *os.File, info BackupInfo, line []byte, w io.Writer, keep keeper) error {
	h := sha256.New()
	in := io.TeeReader(io.LimitReader(contextReader{ctx, f}, info.Bytes), h)
	if _, err := io.CopyN(w, in, info.databaseBytes()); err != nil {
		return fmt.Errorf("copy the database out of %s: %w", f.Name(), err)
	}
	if err := info.unpackContents(ctx, in, keep); err != nil {
		return fmt.Errorf("copy the inputs and outputs out of %s: %w", f.Name(), err)
	}
	n, err := io.Copy(io.Discard, in)
	if err != nil {
		return fmt.Errorf("read %s: %w", f.Name(), err)
	}
	h.Write(line)
	if got := hex.EncodeToString(h.Sum(nil)); n != 0 || got != info.SHA256 {
		return fmt.Errorf("%s is damaged: its SHA-256 is %s and should be %s", f.Name(), got, info.SHA256)
	}
	return nil
}
