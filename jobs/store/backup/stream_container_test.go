//go:build linux

package backup_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

const nobody = 65534

func init() {
	storetest.Roles["container"], storetest.Roles["readonly"] = streamInContainer, backUpReadOnlyMount
}

// mountVolume mounts a new volume of the user nobody, with a lost+found that only root can read.
func mountVolume(dir, size string) error {
	options := fmt.Sprintf("size=%s,uid=%d,mode=755", size, nobody)
	return errors.Join(os.Mkdir(dir, 0o700), storetest.Mount("-t", "tmpfs", "-o", options, "tmpfs", dir), os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
}

func TestStream_needsOnlyTheVolumes(t *testing.T) {
	tier.Slow(t)
	t.Log(storetest.InNamespace(t, "container", []string{"mount"}, fmt.Sprint(tier.Repeats(1, 40_000))))
}

// streamInContainer backs up and restores as a user who can write only to three volumes, whose parent is read-only.
func streamInContainer() error {
	ctx, root := context.Background(), os.Args[1]
	from, to, small := filepath.Join(root, "from"), filepath.Join(root, "to"), filepath.Join(root, "small")
	err := errors.Join(os.Chmod(root, 0o555), mountVolume(from, "256m"), mountVolume(to, "256m"), mountVolume(small, "1m"), os.Chdir(root))
	for _, dir := range []string{"/tmp", "/var/tmp"} { // where Go and SQLite put temporary files
		if _, statErr := os.Stat(dir); statErr == nil {
			err = errors.Join(err, storetest.Mount("--rbind", "-o", "ro", dir, dir))
		}
	}
	if err := errors.Join(err, os.Unsetenv("TMPDIR"), syscall.Setuid(nobody), inputs(from, 20, 100_000)); err != nil {
		return err
	}
	var stream bytes.Buffer
	made, err := backup.Stream(ctx, from, &stream, time.Now())
	if err != nil {
		return err
	}
	_, err = backup.RestoreStream(ctx, bytes.NewReader(stream.Bytes()), small)
	if left, _ := os.ReadDir(small); err == nil || len(left) != 1 {
		return fmt.Errorf("RestoreStream() to a full disk = %v, and left %v", err, left)
	}
	fmt.Println(err)

	// With many references, a query that sorts them would need a temporary file.
	db, err := sql.Open("sqlite", filepath.Join(from, "workmanager.db"))
	if err != nil {
		return err
	}
	_, err = db.Exec(`WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM c WHERE i < CAST(? AS INTEGER))
		INSERT INTO names SELECT randomblob(64), '', -i, 0, 5000 FROM c`, os.Args[2])
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	stream.Reset()
	_, err = backup.Stream(ctx, from, &stream, time.Now())
	if _, isIncomplete := errors.AsType[*backup.IncompleteError](err); !isIncomplete {
		return fmt.Errorf("Stream() with references to missing blobs = %w", err)
	}
	if restored, err := backup.RestoreStream(ctx, &stream, to); err != nil || restored.Contents != made.Contents {
		return fmt.Errorf("RestoreStream() = %+v, %w", restored, err)
	}
	return nil
}

func TestBackup_succeedsOnAReadOnlyMount(t *testing.T) {
	storetest.InNamespace(t, "readonly", []string{"mount"})
}

func backUpReadOnlyMount() error {
	ctx, root := context.Background(), os.Args[1]
	dir, view := filepath.Join(root, "data"), filepath.Join(root, "view")
	s, err := store.Open(ctx, dir, store.Options{Node: "a"})
	if err != nil {
		return err
	}
	defer s.Close()
	if err := errors.Join(os.Mkdir(view, 0o700), storetest.Mount("--bind", "-o", "ro", dir, view)); err != nil {
		return err
	}
	_, fileErr := backup.Create(ctx, view, filepath.Join(root, "copy"), time.Now())
	_, streamErr := backup.Stream(ctx, view, io.Discard, time.Now())
	return errors.Join(fileErr, streamErr)
}

func TestStream_asRootLeavesOnlyFilesOfTheNodesUser(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	dir := sampleStore(t)
	jobstest.Check(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chown(path, nobody, nobody))
	}))
	// A file in a temporary directory may be root's: the directory's owner can delete it.
	checkOwners := func(patterns ...string) {
		for _, pattern := range patterns {
			names, _ := filepath.Glob(filepath.Join(dir, pattern))
			for _, name := range names {
				if fi, err := os.Stat(name); err != nil || fi.Sys().(*syscall.Stat_t).Uid != nobody {
					t.Errorf("%s does not belong to the node's user (%v)", name, err)
				}
			}
		}
	}
	_, err := backup.Stream(t.Context(), dir, writerFunc(func(p []byte) (int, error) {
		checkOwners("*", "*/lock", "content/*", "content/*/lock") // what a kill would leave
		return len(p), nil
	}), time.Now())
	jobstest.Check(t, err)
	checkOwners("*")
	if store.LastBackup(dir).IsZero() {
		t.Error("the backup is not recorded")
	}
}

func TestRestore_asRootLeavesOnlyFilesOfTheNodesUser(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	var stream bytes.Buffer
	_, err := backup.Stream(t.Context(), sampleStore(t), &stream, time.Now())
	jobstest.Check(t, err)
	for _, below := range []string{"", "new/data/"} {
		home := t.TempDir()
		jobstest.Check(t, os.Chown(home, nobody, nobody))
		_, err = backup.RestoreStream(t.Context(), bytes.NewReader(stream.Bytes()), home+"/"+below)
		jobstest.Check(t, err)
		jobstest.Check(t, filepath.Walk(home, func(name string, fi fs.FileInfo, err error) error {
			if err == nil && fi.Sys().(*syscall.Stat_t).Uid != nobody {
				t.Errorf("%s does not belong to the node's user", name)
			}
			return err
		}))
	}
}
