package blobstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
)

// storeAndRelease writes a blob file from r, and deletes it.
func storeAndRelease(t *testing.T, f *blobstore.Files, r io.Reader) error {
	h, err := f.Receive(t.Context(), r, 1<<20)
	if err == nil {
		h.Release()
	}
	return err
}

func TestWriteError_oneUnwritableSubdirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		f := open(t, dir, blobstore.Options{Named: newRows().named})
		good, bad := random(1, 5000), random(2, 5000)
		held := jobstest.Must(f.Receive(t.Context(), bytes.NewReader(bad), 1<<20))
		held.Release()
		shard := filepath.Join(dir, fmt.Sprintf("%02x", held.Sum[0]))
		jobstest.Check(t, errors.Join(os.Remove(shard), os.WriteFile(shard, nil, 0o600)))

		for range 30 {
			if storeAndRelease(t, f, bytes.NewReader(bad)) == nil {
				t.Fatal("a blob was stored below a regular file")
			}
			jobstest.Check(t, errors.Join(f.WriteError(), storeAndRelease(t, f, bytes.NewReader(good))))
			time.Sleep(time.Second)
		}

		_ = storeAndRelease(t, f, bytes.NewReader(bad)) // it fails, as above
		time.Sleep(10 * time.Second)
		jobstest.Check(t, f.WriteError()) // a pause without writes proves nothing
		f.TryWrite()
		jobstest.Check(t, storeAndRelease(t, f, bytes.NewReader(good)))
		if err := f.WriteError(); !errors.Is(err, syscall.ENOTDIR) {
			t.Fatalf("WriteError() = %v, want ENOTDIR until a trial write succeeds", err)
		}

		jobstest.Check(t, os.Remove(shard))
		f.TryWrite()
		jobstest.Check(t, f.WriteError())
		checkEmpty(t, f, dir)
	})
}

func TestWriteError_ignoresTheSendersErrors(t *testing.T) {
	f := open(t, t.TempDir(), blobstore.Options{Named: newRows().named})
	for name, r := range map[string]io.Reader{
		"disconnect": io.MultiReader(bytes.NewReader(random(1, 5000)), iotest.ErrReader(syscall.ECONNRESET)),
		"too large":  bytes.NewReader(random(1, 2<<20)),
	} {
		if err := storeAndRelease(t, f, r); err == nil || f.HasWriteFailed() {
			t.Errorf("%s: got the error %v, and HasWriteFailed() = %v", name, err, f.HasWriteFailed())
		}
	}
}
