package content_test

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"fmt"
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
	sizes := []int{0, 1, content.SmallBytes, content.SmallBytes + 1, 300_000, 300_000, most - 500, most - 100, most - 1, most, most + 1}
	var names []string
	for i, size := range sizes {
		names = append(names, filepath.Join(dir, fmt.Sprint("output", i)))
		if err := os.WriteFile(names[i], random(uint64(size), size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	folder := t.TempDir()
	held, errs := f.Adopt(t.Context(), append(names, filepath.Join(dir, "none"), folder), most)
	for i, size := range sizes {
		name, want, h, err := names[i], random(uint64(size), size), held[i], errs[i]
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
		if !bytes.Equal(got, want) || h.Size != int64(size) || h.Sum != sha512.Sum512(want) {
			t.Errorf("%d bytes: got %d, size %d", size, len(got), h.Size)
		}
		h.Release()
	}
	if left, _, err := f.Room(); err != nil || left != 16<<20 {
		t.Errorf("%d bytes are left at the end, %v; want all", left, err)
	}
	if err := errs[len(sizes)]; !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file that is not there: %v", err)
	}
	if errs[len(sizes)+1] == nil {
		t.Error("a folder was taken")
	}
	if _, err := os.Stat(folder); err != nil {
		t.Errorf("a folder that was refused: %v", err)
	}
}
