package content_test

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/content"
)

// TestAdopt: a file becomes a content without a copy, and is gone from its name in any case.
func TestAdopt(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f := open(t, filepath.Join(dir, "content"), content.Options{Named: newRows().named})
	const most = 1 << 20
	for i, size := range []int{0, 1, content.SmallBytes, content.SmallBytes + 1, 300_000, 300_000, most, most + 1} {
		seed := uint64(i)
		if i == 5 {
			seed = 4 // the same again
		}
		want := random(seed, size)
		name := filepath.Join(dir, "output")
		if err := os.WriteFile(name, want, 0o600); err != nil {
			t.Fatal(err)
		}
		h, err := f.Adopt(t.Context(), name, most)
		if _, serr := os.Stat(name); !errors.Is(serr, fs.ErrNotExist) {
			t.Errorf("%d bytes: the file is still there: %v", size, serr)
		}
		if size > most {
			if jobs.CodeOf(err) != jobs.CodeTooLarge {
				t.Errorf("%d bytes: %v, want too large", size, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%d bytes: %v", size, err)
			continue
		}
		got := h.Small
		if got == nil {
			file, err := f.Open(h.Sum)
			if err != nil {
				t.Fatal(err)
			}
			got, err = io.ReadAll(file)
			if err = errors.Join(err, file.Close()); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, want) || h.Size != int64(size) {
			t.Errorf("%d bytes: got %d, size %d", size, len(got), h.Size)
		}
		h.Release()
	}
	if left, _, err := f.Room(); err != nil || left != 16<<20 {
		t.Errorf("%d bytes are left at the end, %v; want all", left, err)
	}
	if _, err := f.Adopt(t.Context(), filepath.Join(dir, "none"), most); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file that is not there: %v", err)
	}
	folder := t.TempDir()
	if _, err := f.Adopt(t.Context(), folder, most); err == nil {
		t.Error("a folder was taken")
	}
	if _, err := os.Stat(folder); err != nil {
		t.Errorf("a folder that was refused: %v", err)
	}
}
