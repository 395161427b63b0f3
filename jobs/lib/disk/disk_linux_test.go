package disk

import (
	"syscall"
	"testing"
)

func TestSpace_countsInFragments(t *testing.T) {
	got := spaceOf(&syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 1000, Bfree: 30, Bavail: 10})
	if want := (Space{Free: 10 * 4096, Total: 1000 * 4096}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSame(t *testing.T) {
	dir := t.TempDir()
	if !Same(dir, t.TempDir()) || Same(dir, "/proc") {
		t.Errorf("two temporary directories: %v; one and /proc: %v", Same(dir, t.TempDir()), Same(dir, "/proc"))
	}
}
