//go:build linux

package backup_test

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	diskspace "workmanager/jobs/lib/disk"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

func init() {
	storetest.Roles["backup"], storetest.Roles["restore"] = backupOnce, restoreOnce
	storetest.Roles["dailybackups"] = dailyBackupsOnNodeDisk
	storetest.Roles["fullbackup"], storetest.Roles["nolinks"] = backupToFullDisk, backupWithoutLinks
}

func backupOnce() error {
	_, err := backup.Create(context.Background(), os.Args[1], os.Args[2], time.Now())
	return err
}

func restoreOnce() error {
	_, err := backup.Restore(context.Background(), os.Args[1], os.Args[2])
	return err
}

// killWhen starts this test binary in a role and kills it once begun returns true. It returns
// false if the process exited first.
func killWhen(t *testing.T, begun func() bool, role string, args ...string) bool {
	t.Helper()
	cmd := storetest.Self(t.Context(), role, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for !begun() {
		select {
		case err := <-ended:
			if err != nil {
				t.Fatalf("%s: %v", role, err)
			}
			return false
		case <-time.After(100 * time.Microsecond):
		}
	}
	_ = cmd.Process.Kill() // the process may have just exited
	var exit *exec.ExitError
	return errors.As(<-ended, &exit)
}

// found returns a function that reports whether at least n files match a pattern.
func found(n int, pattern ...string) func() bool {
	return func() bool {
		names, _ := filepath.Glob(filepath.Join(pattern...)) // the pattern is valid
		return len(names) >= n
	}
}

// TestBackupKilled kills backups and restores at several points. No partial file gets a final
// name, and the next attempt or the next start of the node cleans up.
func TestBackupKilled(t *testing.T) {
	tier.Slow(t) // a kill must come before the process ends
	const files, size = 300, 100_000
	dir, out := storetest.FastDir(t), storetest.FastDir(t)
	if err := inputs(dir, files, size); err != nil {
		t.Fatal(err)
	}
	file, killed := filepath.Join(out, "copy"), 0
	for i, begun := range []func() bool{
		found(1, dir, "content", "backup-*"), found(100, dir, "content", "backup-*", "*"), found(files, dir, "content", "backup-*", "*"),
		func() bool { // some blobs are written
			parts, _ := filepath.Glob(file + ".part-*")
			for _, name := range parts {
				if fi, err := os.Stat(name); err == nil && fi.Size() > size*files/2 {
					return true
				}
			}
			return false
		},
	} {
		if !killWhen(t, begun, "backup", dir, file) {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
			continue
		}
		killed++
		if _, err := os.Stat(file); err == nil { // already renamed, so it must be complete
			if _, err := backup.Check(t.Context(), file); err != nil {
				t.Fatalf("kill %d: %v", i, err)
			}
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		if i == 1 {
			s := storetest.Open(t, dir, store.Options{})
			noLinks(t, dir)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	info, err := backup.Create(t.Context(), dir, file, time.Now())
	if err != nil || info.Contents != files {
		t.Fatalf("Create() = %+v, %v", info, err)
	}
	noLinks(t, dir)

	to := filepath.Join(out, "data")
	for i, begun := range []func() bool{found(1, to, "restore.part"), found(1, to, "content", "??", "*"), found(files/2, to, "content", "??", "*"), found(files, to, "content", "??", "*")} {
		if !killWhen(t, begun, "restore", file, to) {
			if err := os.RemoveAll(to); err != nil {
				t.Fatal(err)
			}
			continue
		}
		killed++
		if _, err := os.Stat(filepath.Join(to, "workmanager.db")); err == nil { // already renamed, so all blobs must exist
			if have, err := filepath.Glob(filepath.Join(to, "content", "??", "*")); err != nil || len(have) != files {
				t.Fatalf("kill %d: a database with %d files, want %d (%v)", i, len(have), files, err)
			}
			if err := os.RemoveAll(to); err != nil {
				t.Fatal(err)
			}
		}
	}
	if restored, err := backup.Restore(t.Context(), file, to); err != nil || restored != info {
		t.Fatalf("Restore() = %+v, %v; made was %+v", restored, err, info)
	}
	if got := filesIn(t, to); strings.Join(got, " ") != "content workmanager.db" {
		t.Errorf("restored: %v", got)
	}
	if have, err := filepath.Glob(filepath.Join(to, "content", "??", "*")); err != nil || len(have) != files {
		t.Errorf("%d files are restored, want %d (%v)", len(have), files, err)
	}
	if killed == 0 {
		t.Errorf("every process exited before it was killed")
	}
}

func TestCreateAndRestore_leaveNothingOnFullDisk(t *testing.T) {
	tier.Slow(t)
	t.Log(storetest.InNamespace(t, "fullbackup", []string{"mount"}))
}

func backupToFullDisk() error {
	ctx, mnt := context.Background(), filepath.Join(os.Args[1], "mnt")
	if err := os.Mkdir(mnt, 0o700); err != nil {
		return err
	}
	if err := storetest.Mount("-t", "tmpfs", "-o", "size=16m", "tmpfs", mnt); err != nil {
		return err
	}
	dir, file, to := filepath.Join(os.Args[1], "data"), filepath.Join(os.Args[1], "copy"), filepath.Join(mnt, "data")
	if err := inputs(dir, 200, 100_000); err != nil {
		return err
	}
	_, err := backup.Create(ctx, dir, filepath.Join(mnt, "copy"), time.Now())
	if !errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("Create() to a full disk = %w", err)
	}
	if _, err := backup.Create(ctx, dir, file, time.Now()); err != nil {
		return err
	}
	_, rerr := backup.Restore(ctx, file, to)
	if jobs.CodeOf(rerr) != jobs.CodeDiskFull {
		return fmt.Errorf("Restore() to a full disk = %w", rerr)
	}
	fmt.Println(err, "/", rerr)
	for _, pattern := range []string{"copy*", "data/workmanager.db", "data/restore.part", "data/content", "../data/content/backup-*"} {
		if left, err := filepath.Glob(filepath.Join(mnt, pattern)); err != nil || len(left) > 0 {
			return fmt.Errorf("left: %v, %w", left, err)
		}
	}
	return nil
}

func TestCreate_copiesBlobsThatCannotBeLinked(t *testing.T) {
	storetest.InNamespace(t, "nolinks", []string{"mount"})
}

func backupWithoutLinks() error {
	ctx, dir := context.Background(), filepath.Join(os.Args[1], "data")
	const files, size = 20, 100_000
	if err := inputs(dir, files, size); err != nil {
		return err
	}
	name := jobs.Value(sha512.Sum512(numbered(7, size))).String()
	folder := filepath.Join(dir, "content", name[:2])
	if err := storetest.Mount("-t", "tmpfs", "tmpfs", folder); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(folder, name), numbered(7, size), 0o600); err != nil {
		return err
	}
	if err := os.Link(filepath.Join(folder, name), filepath.Join(dir, "x")); !errors.Is(err, syscall.EXDEV) {
		return fmt.Errorf("want hard links to fail across mounts: %w", err)
	}
	for try := range 50 { // until the copy is seen before it is deleted
		type result struct {
			info backup.Info
			err  error
		}
		made := make(chan result, 1)
		go func() {
			info, err := backup.Create(ctx, dir, filepath.Join(os.Args[1], fmt.Sprint("copy", try)), time.Now())
			made <- result{info, err}
		}()
		copied := found(1, dir, "content", "backup-*", name)
		for seen := false; ; seen = seen || copied() {
			select {
			case r := <-made:
				if r.err != nil || r.info.Contents != files {
					return fmt.Errorf("Create() = %+v, %w", r.info, r.err)
				}
				if seen {
					return nil
				}
			default:
				continue
			}
			break
		}
	}
	return errors.New("the blob was never copied")
}

func TestBackup_leavesTheNodeRoomOnItsDisk(t *testing.T) {
	tier.Slow(t)
	t.Log(storetest.InNamespace(t, "dailybackups", []string{"mount"}))
}

// dailyBackupsOnNodeDisk is a default AWS node at a scale of 1:512: a 16 GiB volume, 2 GiB
// of blobs, and more than a week of backups.
func dailyBackupsOnNodeDisk() error {
	ctx, mnt := context.Background(), filepath.Join(os.Args[1], "mnt")
	dir, folder := filepath.Join(mnt, "data"), filepath.Join(mnt, "backups")
	if err := os.Mkdir(mnt, 0o700); err != nil {
		return err
	}
	if err := storetest.Mount("-t", "tmpfs", "-o", "size=32m", "tmpfs", mnt); err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir(folder, 0o700), inputs(dir, 4, 1<<20)); err != nil {
		return err
	}
	for day := range 9 {
		if _, _, err := backup.CreateInFolder(ctx, dir, folder, backup.Rotation{Keep: 7}, time.Now().AddDate(0, 0, day)); err != nil {
			return fmt.Errorf("day %d: %w", day, err)
		}
	}
	if list, err := backup.List(ctx, folder); err != nil || len(list) < 2 {
		return fmt.Errorf("%d backups are left, want at least 2 (%v)", len(list), err)
	}
	if err := inputs(dir, 7, 1<<20); err != nil {
		return fmt.Errorf("submit after 9 days: %w", err)
	}

	// A single backup that would fit only by taking the reserve is refused.
	volume, err := diskspace.Stat(mnt)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(mnt, "filler"), make([]byte, volume.Free-7<<20-volume.Reserve()), 0o600); err != nil {
		return err
	}
	if _, err = backup.Create(ctx, dir, filepath.Join(mnt, "one"), time.Now()); err == nil || !strings.Contains(err.Error(), "kept for the node") {
		return fmt.Errorf("a backup into the reserve: error %v", err)
	}
	fmt.Println(err)
	return nil
}
