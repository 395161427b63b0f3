package backup_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha512"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

// blobPath returns the file of a blob in a data directory.
func blobPath(dir string, data []byte) string {
	name := jobs.Value(sha512.Sum512(data)).String()
	return filepath.Join(dir, "content", name[:2], name)
}

// streamOf returns a streamed backup of five jobs with large inputs, and the offsets at which its parts start.
func streamOf(tb testing.TB) (whole []byte, starts []int) {
	dir := storetest.FastDir(tb)
	var out bytes.Buffer
	if err := inputs(dir, 5, 40_000); err != nil {
		tb.Fatal(err)
	}
	info, err := backup.Stream(tb.Context(), dir, &out, firstBackupDay)
	if err != nil {
		tb.Fatal(err)
	}
	for i := range 6 {
		starts = append(starts, int(info.Bytes)-(5-i)*(blobHeaderBytes+40_000))
	}
	return out.Bytes(), starts
}

const blobHeaderBytes = 72

// refusal returns why a stream is not restored, and checks that nothing is left.
func refusal(t *testing.T, stream []byte) string {
	t.Helper()
	parent := storetest.FastDir(t)
	_, err := backup.RestoreStream(t.Context(), bytes.NewReader(stream), filepath.Join(parent, "new", "data"))
	if err == nil {
		t.Fatalf("a changed stream of %d bytes was restored", len(stream))
	}
	if left, _ := os.ReadDir(parent); len(left) > 0 {
		t.Fatalf("%v: left %v", err, left)
	}
	return err.Error()
}

func TestStream_hasTheBytesOfAFileAndRestores(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	large := numbered(1, 3<<20)
	for name, prepare := range map[string]func() string{
		"no_jobs":    func() string { dir := storetest.FastDir(t); jobstest.Check(t, inputs(dir, 0, 0)); return dir },
		"every_role": func() string { return sampleStore(t) },
		"large_blobs": func() string {
			dir := storetest.FastDir(t)
			jobstest.Check(t, inputs(dir, 2, len(large)))
			return dir
		},
		"lost_blobs": func() string {
			dir := sampleStore(t)
			jobstest.Check(t, os.Remove(blobPath(dir, sampleBlobs[3].data)), os.WriteFile(blobPath(dir, sampleBlobs[4].data), large[:40_000], 0o600))
			return dir
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := prepare()
			var out bytes.Buffer
			made, err := backup.Stream(t.Context(), dir, &out, firstBackupDay)
			if _, isIncomplete := errors.AsType[*backup.IncompleteError](err); isIncomplete != (name == "lost_blobs") {
				t.Fatalf("Stream() = %v", err)
			}
			if !bytes.Equal(out.Bytes(), backupBytes(t, dir)) {
				t.Fatal("the stream differs from a file")
			}
			if checked, err := backup.CheckStream(t.Context(), iotest.OneByteReader(bytes.NewReader(out.Bytes()))); err != nil || checked != made {
				t.Errorf("CheckStream() = %+v, %v; want %+v", checked, err, made)
			}
			to := storetest.FastDir(t)
			if restored, err := backup.RestoreStream(t.Context(), iotest.DataErrReader(&out), to); err != nil || restored != made {
				t.Fatalf("RestoreStream() = %+v, %v; want %+v", restored, err, made)
			}
			again, _ := backup.Stream(t.Context(), to, io.Discard, firstBackupDay)
			if again.Jobs != made.Jobs || again.ContentBytes != made.ContentBytes {
				t.Errorf("restored %+v, want %+v", again, made)
			}
		})
	}
}

func TestStream_memoryDoesNotGrowWithABlob(t *testing.T) {
	tier.Slow(t)
	const size = 16 << 20
	dir, to := storetest.FastDir(t), storetest.FastDir(t)
	jobstest.Check(t, inputs(dir, 1, size))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		_, err := backup.Stream(t.Context(), dir, w, time.Now())
		w.CloseWithError(err)
	}()
	_, err := backup.RestoreStream(t.Context(), r, to)
	jobstest.Check(t, err)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/2 {
		t.Errorf("allocated %d bytes for a blob of %d", allocated, size)
	}
}

func TestRestoreStream_refusesTruncation(t *testing.T) {
	whole, starts := streamOf(t)
	ends := []int{1, 15, 16, 99, 100, 511, 512, 4096, len(whole) - 1}
	for _, at := range starts {
		ends = append(ends, at-1, at, at+1, at+blobHeaderBytes)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for range tier.Repeats(10, 300) {
		ends = append(ends, 1+rng.IntN(len(whole)-1))
	}
	for _, end := range ends {
		if why := refusal(t, whole[:end]); !strings.HasPrefix(why, "the stream is not a complete backup") || !strings.Contains(why, "truncated") {
			t.Errorf("%d of %d bytes: %s", end, len(whole), why)
		}
	}
}

func TestRestoreStream_refusesFlippedBit(t *testing.T) {
	whole, starts := streamOf(t)
	offsets := []int{0, 16, 17, 28, 31, 60, 63, len(whole) - 1, len(whole) - 2}
	for _, at := range starts {
		offsets = append(offsets, at, at+blobHeaderBytes-8, at+blobHeaderBytes-1)
	}
	rng := rand.New(rand.NewPCG(2, 2))
	for range tier.Repeats(3, 60) { // in SQLite's header, the trailer, the blobs, and anywhere
		offsets = append(offsets, rng.IntN(100), starts[5]+rng.IntN(len(whole)-starts[5]), starts[0]+rng.IntN(starts[5]-starts[0]), rng.IntN(len(whole)))
	}
	for _, at := range offsets {
		stream, bit := bytes.Clone(whole), rng.IntN(8)
		stream[at] ^= 1 << bit
		if why := refusal(t, stream); !strings.Contains(why, "damaged") {
			t.Errorf("bit %d of byte %d: %s", bit, at, why)
		}
	}
}

func TestRestoreStream_refusesOtherInput(t *testing.T) {
	whole, starts := streamOf(t)
	var gzipped, archive bytes.Buffer
	zw, tw := gzip.NewWriter(&gzipped), tar.NewWriter(&archive)
	_, err := zw.Write(whole)
	jobstest.Check(t, err, zw.Close(), tw.WriteHeader(&tar.Header{Name: "../outside", Mode: 0o600}), tw.Close())
	foreign := slices.Concat(make([]byte, blobHeaderBytes-1), []byte{3}, []byte("abc"))
	for _, c := range []struct {
		name   string
		stream []byte
		want   string
	}{
		{"empty", nil, "it is empty"},
		{"gzip", gzipped.Bytes(), "gunzip"},
		{"tar", archive.Bytes(), "tar archive"},
		{"text", bytes.Repeat([]byte("access denied\n"), 100), "another format"},
		{"only_a_database", whole[:starts[0]], "trailer is missing"},
		{"twice", slices.Concat(whole, whole), "damaged"},
		{"trailing_newline", append(bytes.Clone(whole), '\n'), "damaged"},
		{"foreign_blob", slices.Concat(whole[:starts[2]], foreign, whole[starts[2]:]), "damaged"},
		{"dropped_blob", slices.Concat(whole[:starts[2]], whole[starts[3]:]), "damaged"},
		{"swapped_blobs", slices.Concat(whole[:starts[1]], whole[starts[2]:starts[3]], whole[starts[1]:starts[2]], whole[starts[3]:]), "damaged"},
	} {
		if why := refusal(t, c.stream); !strings.Contains(why, c.want) {
			t.Errorf("%s: %s; want %q", c.name, why, c.want)
		}
	}
}

func TestSalvageStream_restoresAllButADamagedBlob(t *testing.T) {
	whole, starts := streamOf(t)
	whole[starts[2]+1000] ^= 1
	report, err := backup.SalvageStream(t.Context(), bytes.NewReader(whole), storetest.FastDir(t))
	if err != nil || len(report.Lost) != 1 || report.Contents != 4 {
		t.Errorf("SalvageStream() = %+v, %v", report, err)
	}
}

func TestRestoreStream_failedReadLeavesNothingAndCanBeRepeated(t *testing.T) {
	dir, to := storetest.FastDir(t), storetest.FastDir(t)
	jobstest.Check(t, inputs(dir, 20, 100_000))
	whole := backupBytes(t, dir)
	for _, cause := range []error{context.Canceled, syscall.EIO} {
		in := io.MultiReader(bytes.NewReader(whole[:len(whole)-200_000]), iotest.ErrReader(cause))
		if _, err := backup.RestoreStream(t.Context(), in, to); !errors.Is(err, cause) {
			t.Errorf("RestoreStream() = %v, want %v", err, cause)
		}
		if left, err := os.ReadDir(to); err != nil || len(left) > 0 {
			t.Fatalf("left %v, %v", left, err)
		}
	}
	_, err := backup.RestoreStream(t.Context(), bytes.NewReader(whole), to)
	jobstest.Check(t, err)
}

func TestRestoreStream_nodeRefusesTheRemainsOfAKill(t *testing.T) {
	dir, to := storetest.FastDir(t), storetest.FastDir(t)
	jobstest.Check(t, inputs(dir, 1, 100))
	jobstest.Check(t, os.WriteFile(filepath.Join(to, "restore.part"), []byte("SQLite"), 0o600))
	jobstest.Check(t, os.Chmod(to, 0o755))
	if _, err := store.Open(t.Context(), to, store.Options{Node: "a"}); err == nil || !strings.Contains(err.Error(), "interrupted restore") {
		t.Fatalf("Open() = %v, want an error about the restore", err)
	}
	_, err := backup.RestoreStream(t.Context(), bytes.NewReader(backupBytes(t, dir)), to)
	jobstest.Check(t, err)
	if info, err := os.Stat(to); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory is %v, %v, want mode 0700", info, err)
	}
}

// writerFunc is an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestStream_keepsBlobsThatTheNodeDeletesMeanwhile(t *testing.T) {
	dir := storetest.FastDir(t)
	s := storetest.Open(t, dir, store.Options{})
	submit(t, s, 1, numbered(1, 40_000))
	var out bytes.Buffer
	purging := writerFunc(func(p []byte) (int, error) {
		_, err := s.JobTable.Record(t.Context(), []store.Fact{{ID: jobs.ID{1}, Apply: storetest.Purge}})
		jobstest.Check(t, err, os.RemoveAll(blobPath(dir, numbered(1, 40_000))))
		return out.Write(p)
	})
	_, err := backup.Stream(t.Context(), dir, purging, time.Now())
	jobstest.Check(t, err)
	if info, err := backup.CheckStream(t.Context(), &out); err != nil || info.Contents != 1 {
		t.Errorf("CheckStream() = %+v, %v", info, err)
	}
}

func TestLastBackup_movesOnlyWithACompleteBackup(t *testing.T) {
	dir, folder := sampleStore(t), storetest.FastDir(t)
	day := func(n int) time.Time { return firstBackupDay.AddDate(0, 0, n) }
	expect := func(after string, want time.Time) {
		t.Helper()
		if got := store.LastBackup(dir); !got.Equal(want) {
			t.Errorf("after %s: LastBackup() = %v, want %v", after, got, want)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, ".workmanager-*")); len(left) > 0 {
			t.Errorf("after %s: left %v", after, left)
		}
		noLinks(t, dir)
	}
	expect("no backup", time.Time{})
	_, _ = backup.Create(t.Context(), dir, filepath.Join(folder, "copy"), day(1))
	expect("a file", day(1))
	_, _, _ = backup.CreateInFolder(t.Context(), dir, folder, backup.Rotation{Keep: 1}, day(2))
	expect("a folder", day(2))
	_, _ = backup.Stream(t.Context(), dir, io.Discard, day(3))
	expect("a stream", day(3))

	_, _ = backup.Create(t.Context(), dir, filepath.Join(folder, "copy"), day(4))
	expect("a refusal", day(3))
	losesTrailer := writerFunc(func(p []byte) (int, error) {
		if bytes.HasPrefix(p, []byte("\nworkmanager backup")) {
			return 0, syscall.EPIPE
		}
		return len(p), nil
	})
	if _, err := backup.Stream(t.Context(), dir, losesTrailer, day(5)); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("Stream() to a closed pipe = %v", err)
	}
	expect("a closed pipe", day(3))
	jobstest.Check(t, os.Remove(blobPath(dir, sampleBlobs[3].data)))
	_, _ = backup.Stream(t.Context(), dir, io.Discard, day(6))
	expect("an incomplete backup", day(3))

	jobstest.Check(t, os.Mkdir(filepath.Join(dir, ".workmanager-stream-1"), 0o700), openStore(t, dir).Close())
	expect("a killed backup and a start", day(3))
}

func TestStream_deletesWhatAKillLeftInTMPDIR(t *testing.T) {
	dir, temp, foreign := sampleStore(t), storetest.FastDir(t), storetest.FastDir(t)
	t.Setenv("TMPDIR", temp)
	whole := backupBytes(t, dir)
	killed := filepath.Join(temp, ".workmanager-stream-1")
	link, starting := filepath.Join(temp, ".workmanager-stream-2"), filepath.Join(temp, ".workmanager-stream-3")
	jobstest.Check(t, os.WriteFile(filepath.Join(foreign, "lock"), []byte("keep"), 0o600), os.Symlink(foreign, link), os.Mkdir(starting, 0o700))
	stream := func(w io.Writer) error {
		_, err := backup.Stream(t.Context(), dir, w, firstBackupDay)
		return err
	}
	verify := func(r io.Reader) error {
		_, err := backup.CheckStream(t.Context(), r)
		return err
	}
	for name, run := range map[string]func() error{
		"backup": func() error { return stream(io.Discard) },
		"verify": func() error { return verify(bytes.NewReader(whole)) },
		"both": func() error { // the backup starts while the check has its directory
			r, w := io.Pipe()
			defer r.Close()
			go func() {
				_, _ = w.Write(nil)
				w.CloseWithError(stream(w))
			}()
			return verify(r)
		},
	} {
		jobstest.Check(t, os.MkdirAll(killed, 0o700), os.WriteFile(filepath.Join(killed, "lock"), []byte("123"), 0o600), run())
		if left, _ := filepath.Glob(filepath.Join(temp, ".*")); !slices.Equal(left, []string{link, starting}) {
			t.Errorf("%s left %v", name, left)
		}
	}
	if text, err := os.ReadFile(filepath.Join(foreign, "lock")); string(text) != "keep" {
		t.Errorf("the file behind a link has %q, %v", text, err)
	}
}

// FuzzRestoreStream replaces a range of a backup. Only the original may be restored.
func FuzzRestoreStream(f *testing.F) {
	whole, starts := streamOf(f)
	f.Add(uint32(0), uint32(0), []byte{})
	f.Add(uint32(0), uint32(len(whole)), []byte("SQLite format 3\x00"))
	f.Add(uint32(28), uint32(4), []byte{0, 0, 0, 0})
	f.Add(uint32(starts[1]), uint32(0), whole[starts[5]:])
	f.Add(uint32(starts[5]+23), uint32(0), []byte(`"contents":-1,`))
	f.Fuzz(func(t *testing.T, at, length uint32, patch []byte) {
		from := min(int(at), len(whole))
		stream := slices.Concat(whole[:from], patch, whole[min(from+int(length), len(whole)):])
		if !bytes.Equal(stream, whole) {
			refusal(t, stream)
		} else if _, err := backup.RestoreStream(t.Context(), bytes.NewReader(stream), storetest.FastDir(t)); err != nil {
			t.Error(err)
		}
	})
}
