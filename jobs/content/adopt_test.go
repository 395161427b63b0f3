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

func TestAdopt_storesFilesAndRemovesTheirNames(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f := open(t, filepath.Join(dir, "content"), content.Options{Named: newRows().named})
	const limit = 1 << 20
	sizes := []int{0, 1, content.SmallBytes, content.SmallBytes + 1, 300_000, 300_000, limit - 500, limit - 100, limit - 1, limit, limit + 1}
	var names []string
	for i, size := range sizes {
		names = append(names, filepath.Join(dir, fmt.Sprint("output", i)))
		if err := os.WriteFile(names[i], random(uint64(size), size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	folder := t.TempDir()
	held, errs := f.Adopt(t.Context(), append(names, filepath.Join(dir, "none"), folder), limit)
	for i, size := range sizes {
		name, want, h, err := names[i], random(uint64(size), size), held[i], errs[i]
		if _, serr := os.Stat(name); !errors.Is(serr, fs.ErrNotExist) {
			t.Errorf("%d bytes: the file still exists: %v", size, serr)
		}
		if size > limit {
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
		t.Errorf("a missing file: %v", err)
	}
	if errs[len(sizes)+1] == nil {
		t.Error("a directory was adopted")
	}
	if _, err := os.Stat(folder); err != nil {
		t.Errorf("the refused directory: %v", err)
	}
}
