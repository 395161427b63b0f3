package backup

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
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/datadir"
)

// partName is the name of the database until a restore is complete.
const partName = "restore.part"

// Check verifies the checksums of a backup and its blobs (job inputs and outputs), and the database. The
// backup's directory needs space for a copy of the database.
func Check(ctx context.Context, file string) (Info, error) {
	dir, err := os.MkdirTemp(filepath.Dir(file), ".workmanager-check-*")
	if err != nil {
		return Info{}, fmt.Errorf("check the backup: %w", err)
	}
	defer os.RemoveAll(dir)
	return restore(ctx, file, filepath.Join(dir, "data"), func(string) (blobSink, error) { return hashOnly, nil })
}

// Restore creates the data directory dir from a backup. dir must be empty or not exist. On success dir
// holds the complete database and blobs, and nothing else. A node started there has a new boot ID,
// from which the peer detects the rollback, and both nodes replicate all rows again.
func Restore(ctx context.Context, file, dir string) (Info, error) {
	return restore(ctx, file, dir, dirSink)
}

func restore(ctx context.Context, file, dir string, newSink func(dir string) (blobSink, error)) (Info, error) {
	if err := datadir.InitSQLite(); err != nil {
		return Info{}, err
	}
	f, info, line, err := openBackup(file)
	if err != nil {
		return Info{}, err
	}
	defer f.Close()
	if info.Schema > store.LatestSchema() {
		return Info{}, fmt.Errorf("%s has schema %d, this release knows up to %d: use the release that made it, or a newer one", file, info.Schema, store.LatestSchema())
	}
	if err := checkEmpty(dir); err != nil {
		return Info{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Info{}, fmt.Errorf("restore: %w", err)
	}
	lock, err := datadir.Lock(dir, nil)
	if err != nil {
		return Info{}, err
	}
	defer lock.Close()
	if err := checkEmpty(dir); err != nil { // another restore may have finished before we got the lock
		return Info{}, err
	}
	path := filepath.Join(dir, partName)
	part, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600)
	if err != nil {
		return Info{}, fmt.Errorf("restore: %w", err)
	}
	defer part.Close()
	done := false
	defer func() {
		if !done { // partName marks an interrupted restore, and so is deleted last
			_ = errors.Join(os.RemoveAll(filepath.Join(dir, datadir.Blobs)), os.Remove(path)) // the next restore tries again
		}
	}()
	if err := os.RemoveAll(filepath.Join(dir, datadir.Blobs)); err != nil { // left by an interrupted restore
		return Info{}, fmt.Errorf("restore: %w", err)
	}
	sink := blobSink(hashOnly)
	if info.Contents > 0 {
		if sink, err = newSink(dir); err != nil {
			return Info{}, fmt.Errorf("restore: %w", err)
		}
	}
	if err := unpack(ctx, f, info, line, part, sink); err != nil {
		return Info{}, err
	}
	if err := errors.Join(part.Sync(), part.Close()); err != nil {
		return Info{}, fmt.Errorf("restore: %w", err)
	}
	found := info
	if err := readInfo(ctx, &found, path, "integrity_check"); err != nil {
		return Info{}, fmt.Errorf("the database in %s is damaged: %w", file, err)
	}
	info.Lacking = found.Lacking
	if found != info || found.Lacking < 0 {
		return Info{}, fmt.Errorf("the database in %s does not match the trailer: found %+v, want %+v", file, found, info)
	}
	if err := os.Rename(path, filepath.Join(dir, datadir.Database)); err != nil {
		return Info{}, fmt.Errorf("restore: %w", err)
	}
	done = true
	for _, d := range []string{dir, filepath.Dir(dir)} {
		if err := durable.TrySyncDir(d); err != nil {
			return Info{}, fmt.Errorf("restore: %w", err)
		}
	}
	return info, nil
}

// checkEmpty returns an error if dir holds anything but the remains of an interrupted restore.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("restore: %w", err)
	}
	begun := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == partName })
	for _, e := range entries {
		if name := e.Name(); name != partName && name != datadir.LockFile && !(begun && name == datadir.Blobs) {
			return fmt.Errorf("restore into %s: the directory is not empty (%s); restore into a new one, and remove the old one once the node is running", dir, name)
		}
	}
	return nil
}

// unpack copies the database of a backup to w, passes the blobs to sink, and verifies the checksum
// of the whole file. A backup ends with a trailer, parsed as info; line is the hashed part of the trailer.
func unpack(ctx context.Context, f *os.File, info Info, line []byte, w io.Writer, sink blobSink) error {
	h := sha256.New()
	in := io.TeeReader(io.LimitReader(contextReader{ctx, f}, info.Bytes), h)
	if _, err := io.CopyN(w, in, databaseBytes(&info)); err != nil {
		return fmt.Errorf("copy the database out of %s: %w", f.Name(), err)
	}
	if err := unpackBlobs(ctx, &info, in, sink); err != nil {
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
