package durable

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest"
)

func TestReplace_failedWriteKeepsTheOldFile(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	if err := errors.Join(os.WriteFile(name, []byte("first"), 0o644), WriteFile(name, []byte("second"))); err != nil {
		t.Fatal(err)
	}
	err := Replace(name, jobstest.Must(os.CreateTemp(dir, "")), func(w io.Writer) error {
		jobstest.Must(io.WriteString(w, "partial"))
		return io.ErrUnexpectedEOF
	})
	data, mode, entries := jobstest.Must(os.ReadFile(name)), jobstest.Must(os.Stat(name)).Mode(), jobstest.Must(os.ReadDir(dir))
	if err != io.ErrUnexpectedEOF || string(data) != "second" || mode != 0o600 || len(entries) != 1 {
		t.Errorf("got %v, %q with mode %v, entries %v", err, data, mode, entries)
	}
}

func TestSyncDir_missingDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	if strict, lenient := SyncDir(dir), TrySyncDir(dir); !errors.Is(strict, fs.ErrNotExist) || lenient != nil {
		t.Errorf("SyncDir() = %v, TrySyncDir() = %v", strict, lenient)
	}
}

func TestTryLock_exclusiveConflictsUntilClose(t *testing.T) {
	dir := t.TempDir()
	a, b := jobstest.Must(os.Open(dir)), jobstest.Must(os.Open(dir))
	defer b.Close()
	if err := errors.Join(TryLock(a, Shared), TryLock(b, Shared)); err != nil {
		t.Fatal(err)
	}
	if err := TryLock(b, Exclusive); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want ErrLocked", err)
	}
	if err := errors.Join(a.Close(), Lock(b)); err != nil {
		t.Error(err)
	}
}
