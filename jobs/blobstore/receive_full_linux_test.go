package blobstore

import (
	"bytes"
	"os"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs"
)

// Every write to /dev/full fails as on a full disk. TestFullDisk uses a real file system.
//
// Guarantee: full-disks.
func TestUpload_fullDiskIsRefusedAndLeavesNothing(t *testing.T) {
	f, err := Open(t.TempDir(), Options{MaxBytes: 1 << 20, Named: func(jobs.Value) (bool, error) { return false, nil }})
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.newPartialUpload()
	if err != nil {
		t.Fatal(err)
	}

	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer full.Close()
	// Only the descriptor is replaced: the upload removes its file by name.
	if err := syscall.Dup3(int(full.Fd()), int(p.file.Fd()), syscall.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}

	const size = 2 * SmallBytes
	_, err = p.copy(&uploadReader{ctx: t.Context(), r: bytes.NewReader(make([]byte, size)), left: size, max: size}, nil)
	if jobs.CodeOf(err) != jobs.CodeDiskFull || !strings.Contains(err.Error(), syscall.ENOSPC.Error()+"; free some space") {
		t.Errorf("got %v, want %s with the reason and what to do", err, jobs.CodeDiskFull)
	}

	p.remove()
	if _, err := os.Stat(p.file.Name()); !os.IsNotExist(err) {
		t.Errorf("stat of the partial file: got %v, want %v", err, os.ErrNotExist)
	}
}
