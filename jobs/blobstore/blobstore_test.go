package blobstore_test

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
)

// rows stands in for the database: it counts the committed rows that reference each blob.
type rows struct {
	mu    sync.Mutex // guards count
	count map[jobs.Value]int
}

func newRows() *rows { return &rows{count: map[jobs.Value]int{}} }

func (r *rows) named(sum jobs.Value) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.count[sum] > 0, nil
}

func (r *rows) add(sum jobs.Value, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.count[sum] += n
}

// end removes one reference to the blob, and reports whether there was any.
func (r *rows) end(sum jobs.Value) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count[sum] == 0 {
		return false
	}
	r.count[sum]--
	return true
}

// open opens the blob directory dir, with a default limit that fits on almost any disk.
func open(t testing.TB, dir string, opt blobstore.Options) *blobstore.Files {
	t.Helper()
	if opt.MaxBytes == 0 {
		opt.MaxBytes = 16 << 20
	}
	f, err := blobstore.Open(dir, opt)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// concurrently runs f(0) to f(n-1) in goroutines and waits for them.
func concurrently(n int, f func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { f(i) })
	}
	wg.Wait()
}

// random returns n bytes that depend on the seed only.
func random(seed uint64, n int) []byte {
	var key [32]byte
	key[0], key[1] = byte(seed), byte(seed>>8)
	b := make([]byte, n)
	_, _ = rand.NewChaCha8(key).Read(b) // it never fails
	return b
}

// onDisk returns the paths of all files below dir.
func onDisk(t testing.TB, dir string) []string {
	t.Helper()
	var names []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			path, err = filepath.Rel(dir, path)
			names = append(names, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// checkEmpty fails the test if dir contains files or any space is still reserved.
func checkEmpty(t testing.TB, f *blobstore.Files, dir string) {
	t.Helper()
	if names := onDisk(t, dir); len(names) > 0 {
		t.Errorf("files are left: %v", names)
	}
	left, max, err := f.Room()
	if err != nil || left != max || f.Bytes() != 0 {
		t.Errorf("Room() = %d, %d, %v and Bytes() = %d, want all of the room", left, max, err, f.Bytes())
	}
}

func TestRoundTrip(t *testing.T) {
	dir := t.TempDir()
	r := newRows()
	f := open(t, dir, blobstore.Options{Named: r.named})
	var total int64
	want := map[jobs.Value][]byte{}
	for i, size := range []int{0, 1, blobstore.SmallBytes, blobstore.SmallBytes + 1, 1<<20 + 1} {
		data := random(uint64(i), size)
		h, err := f.Receive(t.Context(), iotest.DataErrReader(iotest.HalfReader(bytes.NewReader(data))), int64(size))
		if err != nil {
			t.Fatalf("%d bytes: %v", size, err)
		}
		if h.Sum != sha512.Sum512(data) || h.Size != int64(size) {
			t.Errorf("%d bytes: got %d bytes with hash %v", size, h.Size, h.Sum)
		}
		if size <= blobstore.SmallBytes {
			if !bytes.Equal(h.Small, data) {
				t.Errorf("%d bytes: Small has %d others", size, len(h.Small))
			}
			if _, err := f.Open(h.Sum); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%d bytes: Open() = %v, want no file", size, err)
			}
		} else {
			r.add(h.Sum, 1)
			want[h.Sum] = data
			total += int64(size)
		}
		h.Named()
		h.Release()
		h.Release()
	}
	check := func() {
		t.Helper()
		n := 0
		for sum, size := range f.All() {
			n++
			file, err := f.Open(sum)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			if got, err := io.ReadAll(file); err != nil || !bytes.Equal(got, want[sum]) || size != int64(len(got)) {
				t.Errorf("read %d bytes, %v; All() reports %d, want %d", len(got), err, size, len(want[sum]))
			}
		}
		if n != len(want) || f.Bytes() != total {
			t.Errorf("All() has %d files and Bytes() is %d, want %d and %d", n, f.Bytes(), len(want), total)
		}
	}
	check()
	f = open(t, dir, blobstore.Options{Named: r.named})
	check()
}

func TestReceive_failedUploadLeavesNothing(t *testing.T) {
	broken := errors.New("the client went away")
	ctx, cancel := context.WithCancel(t.Context())
	for _, c := range []struct {
		name     string
		size     int
		then     io.Reader
		max      int64
		code     jobs.Code
		is       error
		wantText []string
	}{
		{name: "reader breaks off", size: 3 << 20, then: iotest.ErrReader(broken), max: 64 << 20, is: broken, code: jobs.CodeInternal},
		{name: "reader breaks off early", size: 10, then: iotest.ErrReader(broken), max: 64 << 20, is: broken, code: jobs.CodeInternal},
		{name: "too large", size: 2<<20 + 1, max: 2 << 20, code: jobs.CodeTooLarge, wantText: []string{"2 MiB", "--max-input-bytes"}},
		{name: "small and too large", size: 101, max: 100, code: jobs.CodeTooLarge, wantText: []string{"100 bytes", "--max-input-bytes"}},
		{name: "over the room", size: 5 << 20, max: 64 << 20, code: jobs.CodeDiskFull, wantText: []string{"4 MiB", "--max-content-bytes"}},
		{name: "context ends", size: 3 << 20, then: readerFunc(func([]byte) (int, error) { cancel(); return 1, nil }), max: 64 << 20, is: context.Canceled, code: jobs.CodeInternal},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			f := open(t, dir, blobstore.Options{Named: newRows().named, MaxBytes: 4 << 20})
			r := io.Reader(bytes.NewReader(random(1, c.size)))
			if c.then != nil {
				r = io.MultiReader(r, c.then)
			}
			_, err := f.Receive(ctx, r, c.max)
			if jobs.CodeOf(err) != c.code || c.is != nil && !errors.Is(err, c.is) {
				t.Errorf("Receive() = %v, want code %s and %v", err, c.code, c.is)
			}
			for _, word := range c.wantText {
				if !strings.Contains(fmt.Sprint(err), word) {
					t.Errorf("Receive() = %v, want %q in it", err, word)
				}
			}
			checkEmpty(t, f, dir)
		})
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

func TestReceive_concurrentDuplicatesShareOneFile(t *testing.T) {
	dir := t.TempDir()
	f := open(t, dir, blobstore.Options{Named: newRows().named})
	data := random(1, 300<<10)
	held := make([]*blobstore.Held, 8)
	concurrently(len(held), func(i int) {
		var err error
		if held[i], err = f.Receive(t.Context(), bytes.NewReader(data), 1<<20); err != nil {
			t.Error(err)
		}
	})
	if t.Failed() {
		return
	}
	for _, h := range held {
		if names := onDisk(t, dir); len(names) != 1 || f.Bytes() != int64(len(data)) {
			t.Errorf("the directory has %v, Bytes() = %d, want one file of %d bytes", names, f.Bytes(), len(data))
		}
		h.Release()
	}
	checkEmpty(t, f, dir)
}

func TestReceive_concurrentUploadsShareTheLimit(t *testing.T) {
	const limit = 8 << 20
	dir := t.TempDir()
	r := newRows()
	f := open(t, dir, blobstore.Options{Named: r.named, MaxBytes: limit})
	var met sync.WaitGroup // each has sent 512 KiB before any sends the rest
	met.Add(12)
	var mu sync.Mutex // guards accepted
	var accepted []*blobstore.Held
	concurrently(12, func(i int) {
		data := random(uint64(i), 2<<20)
		first := io.MultiReader(bytes.NewReader(data[:1<<19]), readerFunc(func([]byte) (int, error) {
			met.Done()
			met.Wait()
			return 0, io.EOF
		}), bytes.NewReader(data[1<<19:]))
		h, err := f.Receive(t.Context(), first, limit)
		if err != nil {
			if jobs.CodeOf(err) != jobs.CodeDiskFull {
				t.Error(err)
			}
			return
		}
		mu.Lock()
		defer mu.Unlock()
		accepted = append(accepted, h)
		if f.Bytes() > limit {
			t.Errorf("Bytes() = %d, over the limit of %d", f.Bytes(), limit)
		}
	})
	if len(accepted) > 4 {
		t.Errorf("%d blobs of 2 MiB were accepted with room for 4", len(accepted))
	}
	for _, h := range accepted {
		h.Release()
	}
	checkEmpty(t, f, dir)
	if h, err := f.Receive(t.Context(), bytes.NewReader(random(99, limit)), limit); err != nil {
		t.Errorf("Receive() of the whole room = %v", err)
	} else {
		h.Release()
	}
}

func TestRoom_defaultsToHalfOfTheFreeSpace(t *testing.T) {
	dir := t.TempDir()
	f, err := blobstore.Open(dir, blobstore.Options{Named: newRows().named})
	if err != nil {
		t.Fatal(err)
	}
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		t.Fatal(err)
	}
	free := int64(disk.Bavail) * int64(disk.Bsize)
	left, max, err := f.Room()
	if err != nil || left > max || max < free/4 || max > free*3/4 { // others write to the disk too
		t.Errorf("Room() = %d, %d, %v with %d bytes free, want half of them", left, max, err, free)
	}
}

func TestOpen_unlinkedFileStaysReadable(t *testing.T) {
	dir := t.TempDir()
	f := open(t, dir, blobstore.Options{Named: newRows().named})
	data := random(1, 1<<20)
	h, err := f.Receive(t.Context(), bytes.NewReader(data), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	file, err := f.Open(h.Sum)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	h.Release()
	checkEmpty(t, f, dir)
	if _, ok := f.Hold(h.Sum); ok {
		t.Error("Hold() of an unlinked file = true")
	}
	if got, err := io.ReadAll(file); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes, %v, want %d", len(got), err, len(data))
	}
}

func TestReceive_replacesDamagedFile(t *testing.T) {
	dir := t.TempDir()
	r := newRows()
	data := random(1, 100<<10)
	r.add(sha512.Sum512(data), 1)
	f := open(t, dir, blobstore.Options{Named: r.named})
	flipped := bytes.Clone(data)
	flipped[len(data)-1]++
	for _, damaged := range [][]byte{data[:50<<10], flipped, append(bytes.Clone(data), 0), data} {
		h, err := f.Receive(t.Context(), bytes.NewReader(data), 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		h.Release()
		name := filepath.Join(dir, onDisk(t, dir)[0])
		if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, data) || f.Bytes() != int64(len(data)) {
			t.Errorf("the file has %d bytes, %v, and Bytes() = %d, want %d", len(got), err, f.Bytes(), len(data))
		}
		if err := os.WriteFile(name, damaged, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// The crash is simulated by copying the directory during an upload.
func TestSweep_removesPartialAndUnreferencedFilesAfterCrash(t *testing.T) {
	dir, copied := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	r := newRows()
	f := open(t, dir, blobstore.Options{Named: r.named})
	var sums []jobs.Value
	for i := range 4 {
		h, err := f.Receive(t.Context(), bytes.NewReader(random(uint64(i), 100<<10)), 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		sums = append(sums, h.Sum)
		if i%2 == 0 {
			r.add(h.Sum, 1)
		}
	}
	crash := readerFunc(func([]byte) (int, error) {
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			t.Error(err)
		}
		return 0, io.ErrUnexpectedEOF
	})
	if _, err := f.Receive(t.Context(), io.MultiReader(bytes.NewReader(random(9, 1<<20)), crash), 2<<20); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatal(err)
	}
	if n := len(onDisk(t, copied)); n != 5 {
		t.Fatalf("the crash left %d files, want 4 blobs and a partial upload", n)
	}
	f = open(t, copied, blobstore.Options{Named: r.named})
	if n, err := f.Sweep(); n != 2 || err != nil {
		t.Errorf("Sweep() = %d, %v, want 2", n, err)
	}
	if n := len(onDisk(t, copied)); n != 2 {
		t.Errorf("%d files are left, want 2", n)
	}
	for i, sum := range sums {
		h, ok := f.Hold(sum)
		if ok != (i%2 == 0) {
			t.Errorf("Hold() of blob %d = %v", i, ok)
		}
		if ok {
			h.Release()
		}
	}
}
