package backup_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/store/backup"
)

// backupFolder makes daily backups of a node "a" in one folder.
type backupFolder struct {
	t            *testing.T
	data, folder string
}

var firstBackupDay = time.Date(2026, 11, 26, 5, 0, 0, 0, time.UTC)

func newBackupFolder(t *testing.T, folder string) backupFolder {
	f := backupFolder{t, t.TempDir(), folder}
	if err := inputs(f.data, 2, 500_000); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f backupFolder) backup(day int, r backup.Rotation) error {
	_, _, err := backup.CreateInFolder(f.t.Context(), f.data, f.folder, r, firstBackupDay.AddDate(0, 0, day))
	return err
}

func (f backupFolder) mustBackup(r backup.Rotation, days ...int) {
	f.t.Helper()
	for _, day := range days {
		if err := f.backup(day, r); err != nil {
			f.t.Fatal(err)
		}
	}
}

// holds checks that the folder has exactly the other files and the backups of these days.
func (f backupFolder) holds(others []string, days ...int) {
	f.t.Helper()
	want := slices.Clone(others)
	for _, day := range days {
		want = append(want, backup.Name("a", firstBackupDay.AddDate(0, 0, day)))
	}
	slices.Sort(want)
	if got := filesIn(f.t, f.folder); !slices.Equal(got, want) {
		f.t.Errorf("folder holds %v, want %v", got, want)
	}
}

func TestCreateInFolder_deletesOnlyOwnOldBackups(t *testing.T) {
	t.Parallel()
	f := newBackupFolder(t, t.TempDir())
	f.mustBackup(backup.Rotation{}, 1, 0, 99)
	newBackupFolder(t, f.folder).mustBackup(backup.Rotation{}, 2) // another pair's node a
	day4 := firstBackupDay.AddDate(0, 0, 4)
	others := []string{"notes.txt", "workmanager-a.backup", backup.Name("a", day4.AddDate(0, 0, -9)), backup.Name("a", day4) + ".part-7"}
	for _, name := range others {
		touch(t, filepath.Join(f.folder, name), day4)
	}
	touch(t, filepath.Join(f.folder, backup.Name("a", day4)+".part-8"), day4.AddDate(0, 0, -1))
	f.mustBackup(backup.Rotation{Keep: 3}, 3)
	f.mustBackup(backup.Rotation{Keep: 2}, 4)
	f.holds(others, 2, 4, 99)
	f.mustBackup(backup.Rotation{Keep: 1}, 5) // outlives a backup from the future
	f.holds(others[:3], 2, 5)
}

func TestCreateInFolder_rotatesWhenOverBudget(t *testing.T) {
	f := newBackupFolder(t, t.TempDir())
	f.mustBackup(backup.Rotation{Keep: 7, MaxBytes: 3 << 20}, 0, 1, 2, 3)
	f.holds(nil, 2, 3)
	if err := f.backup(4, backup.Rotation{Keep: 7, MaxBytes: 1 << 19}); err == nil || !strings.Contains(err.Error(), "may use only 0.5 MiB") {
		t.Errorf("a backup larger than the budget: %v", err)
	}
	f.holds(nil, 3)
}

func TestCreateInFolder_incompleteBackupsReplaceOnlyEachOther(t *testing.T) {
	f := newBackupFolder(t, t.TempDir())
	f.mustBackup(backup.Rotation{Keep: 2}, 0, 1)
	if err := os.RemoveAll(filepath.Join(f.data, "content")); err != nil {
		t.Fatal(err)
	}
	for day := 2; day < 5; day++ {
		if _, ok := errors.AsType[*backup.IncompleteError](f.backup(day, backup.Rotation{Keep: 2})); !ok {
			t.Fatal("the backup is not reported as incomplete")
		}
	}
	f.holds(nil, 0, 1, 3, 4)
}
