package backup_test

import (
	"bytes"
	"context"
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

// taskID returns the i-th job of a client of taskLoad.
func taskID(client byte, i int) (id jobs.ID) {
	id[0] = client
	binary.BigEndian.PutUint32(id[1:], uint32(i))
	return id
}

// inputOf returns the input of a job of taskLoad. There are 256 inputs of up to 51 KB, so jobs
// share them, and the same blob is deleted and created repeatedly.
func inputOf(id jobs.ID) []byte {
	n := sha512.Sum512(id[:])[0]
	return bytes.Repeat([]byte{n}, 200*int(n))
}

// attachedFile returns the file attached to a job of taskLoad.
func attachedFile(id jobs.ID) []byte { return append([]byte("a file for "), inputOf(id)...) }

func outputOf(id jobs.ID) []byte { return append([]byte("the output of "), inputOf(id)...) }

// taskLoad submits jobs and moves them through all states until ctx ends. It returns their number.
func taskLoad(ctx context.Context, s *store.Store, client byte) (n int, err error) {
	rng := rand.New(rand.NewPCG(uint64(client), 0))
	on := context.WithoutCancel(ctx)
	upload := func(b []byte) *store.Upload {
		u, uerr := s.Blobs.Upload(on, bytes.NewReader(b), 1<<20)
		err = errors.Join(err, uerr)
		return u
	}
	expect := func(e error) {
		if jobs.CodeOf(e) == jobs.CodeInternal { // other codes are expected when clients race
			err = errors.Join(err, e)
		}
	}
	for ctx.Err() == nil && err == nil {
		id := taskID(client, n)
		u, file := upload(inputOf(id)), upload(attachedFile(id))
		if err != nil {
			break
		}
		_, serr := s.TaskTable.Submit(on, []jobs.TaskSpec{{ID: id, Retries: 1, Action: jobs.Action{Kind: "copy"}, Input: u, Files: []jobs.TaskSpecFile{{Path: "file", Upload: file}}}})
		expect(serr)
		u.Release()
		file.Release()
		n++
		change := func(apply func(jobs.Job, store.Clock) (jobs.Job, bool)) {
			_, rerr := s.JobTable.Record(on, []store.Fact{{ID: taskID(client, rng.IntN(n)), Apply: apply}})
			expect(rerr)
		}
		switch rng.IntN(8) {
		case 0:
			change(func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) })
		case 1, 2:
			change(storetest.Purge)
		case 3:
			change(func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) })
		case 4, 5, 6:
			l, lerr := s.Leases.LeaseTask(on, jobs.LeaseQuery{Kind: "copy", Worker: "w", TTL: time.Minute}, func(jobs.ID, *jobs.Task) bool { return false })
			expect(lerr)
			if l == nil {
				continue
			}
			if rng.IntN(3) == 0 {
				_, ferr := storetest.Report(on, s, jobs.TaskReport{Ticket: l.Ticket, Error: "exit 1", Final: rng.IntN(2) == 0})
				expect(ferr)
				continue
			}
			u := upload(outputOf(l.Job.ID))
			if err != nil {
				break
			}
			_, cerr := storetest.Report(on, s, jobs.TaskReport{Ticket: l.Ticket, Output: u, Type: "text/plain"})
			expect(cerr)
			u.Release()
		}
	}
	return n, err
}

// checkRestored opens a restored store and checks that each job of taskLoad has the blobs that its
// state requires, and that no others exist. It returns the numbers of jobs and blob files.
func checkRestored(t *testing.T, dir string, clients, most int) (found, files int) {
	t.Helper()
	var log bytes.Buffer
	s, err := store.Open(t.Context(), dir, store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if strings.Contains(log.String(), "missing on this disk") {
		t.Errorf("the restored store lacks blobs:\n%s", log.String())
	}

	// HoldContent makes a file of a medium blob, so list the files first.
	have, err := filepath.Glob(filepath.Join(dir, "content", "??", "*"))
	if err != nil {
		t.Fatal(err)
	}

	needed := map[jobs.Value]bool{}
	check := func(id jobs.ID, want []byte, f jobs.File, err error) {
		t.Helper()
		if got := storetest.ReadFile(t, f, err); !bytes.Equal(got, want) {
			t.Fatalf("job %v has a blob of %d bytes, want %d", id, len(got), len(want))
		}
		if len(want) > blobstore.MediumBytes {
			needed[sha512.Sum512(want)] = true
		}
	}
	for client := range clients {
		for i := range most {
			id := taskID(byte(client), i)
			j, there, err := s.Job(t.Context(), id)
			if err != nil {
				t.Fatal(err)
			}
			if !there {
				break
			}
			found++
			switch {
			case j.Purged || j.Rank == jobs.Cancelled:
			case j.Rank == jobs.Completed:
				f, err := s.Blobs.Output(t.Context(), j)
				check(id, outputOf(id), f, err)
			default: // a failed job keeps its input for a retry
				f, err := s.Blobs.Input(t.Context(), j)
				check(id, inputOf(id), f, err)
				came := attachedFile(id)
				held, err := s.Blobs.HoldContent(t.Context(), "", sha512.Sum512(came))
				if err != nil {
					t.Fatalf("the file of job %v: %v", id, err)
				}
				held.Release()
				if len(came) > blobstore.MediumBytes {
					needed[held.Content().Sum] = true
				}
			}
		}
	}
	if len(have) != len(needed) {
		t.Errorf("%d files, and %d are needed", len(have), len(needed))
	}
	for _, name := range have {
		if fi, err := os.Stat(name); err != nil || fi.Mode().Perm() != 0o600 {
			t.Errorf("a restored blob: %v, %v", fi.Mode(), err)
		}
	}
	return found, len(have)
}

// noLinks checks that no backup has left links.
func noLinks(t *testing.T, dir string) {
	t.Helper()
	if left, err := filepath.Glob(filepath.Join(dir, "content", "backup-*")); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestCreate_underLoadHasConsistentBlobs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const clients = 4
	dir, out := storetest.FastDir(t), storetest.FastDir(t)
	s := storetest.Open(t, dir, store.Options{DSN: "&_pragma=synchronous(OFF)"})
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for client := range clients {
		load.Go(func() {
			if _, err := taskLoad(ctx, s, byte(client)); err != nil {
				t.Errorf("during a backup: %v", err)
			}
		})
	}
	for k := s.Kinds(); (len(k) == 0 || k[0].Completed < 20) && !t.Failed(); k = s.Kinds() {
		time.Sleep(time.Millisecond)
	}
	for i := range tier.Repeats(4, 12) {
		file, to := filepath.Join(out, fmt.Sprint(i)), filepath.Join(out, fmt.Sprint(i, " restored"))
		begin := time.Now()
		info, err := backup.Create(t.Context(), dir, file, time.Now())
		if err != nil || info.Lacking != 0 {
			t.Fatalf("Create() = %+v, %v", info, err)
		}
		took := time.Since(begin)
		if checked, err := backup.Check(t.Context(), file); err != nil || checked != info {
			t.Fatalf("Check() = %+v, %v; made was %+v", checked, err, info)
		}
		if restored, err := backup.Restore(t.Context(), file, to); err != nil || restored != info {
			t.Fatalf("Restore() = %+v, %v; made was %+v", restored, err, info)
		}
		found, files := checkRestored(t, to, clients, 1<<30)
		if int64(found) != info.Jobs || int64(files) != info.Contents || files == 0 {
			t.Errorf("%d jobs and %d files are restored, of %+v", found, files, info)
		}
		t.Logf("%d jobs, %d files in %v", found, files, took.Round(time.Millisecond))
		if err := errors.Join(os.Remove(file), os.RemoveAll(to)); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	load.Wait()
	noLinks(t, dir)
	if left := filesIn(t, out); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestCreate_reportsLostBlobsAndKeepsTheRest(t *testing.T) {
	dir := t.TempDir()
	s := storetest.Open(t, dir, store.Options{})
	contents := make([][]byte, 6)
	for i := range contents {
		contents[i] = bytes.Repeat([]byte{byte(i)}, 40_000+i)
		submit(t, s, byte(i), contents[i%5]) // jobs 0 and 5 share an input
	}
	leased, err := s.Leases.LeaseJob(t.Context(), jobs.ID{0}, "w", time.Hour)
	output, uploadErr := s.Blobs.Upload(t.Context(), bytes.NewReader(contents[5]), 1<<20)
	if err := errors.Join(err, uploadErr); err != nil {
		t.Fatal(err)
	}
	if _, err := storetest.Report(t.Context(), s, jobs.TaskReport{Ticket: leased.Ticket, Output: output}); err != nil {
		t.Fatal(err)
	}
	output.Release()
	path := func(i int) string { return blobPath(dir, contents[i]) }
	flipped := bytes.Clone(contents[2])
	flipped[9] ^= 1
	if err := errors.Join(
		os.Remove(path(0)), os.Remove(path(5)), os.Truncate(path(1), 4999),
		os.WriteFile(path(2), flipped, 0o600),
	); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "copy")
	info, err := backup.Create(t.Context(), dir, file, time.Now())
	lost, ok := errors.AsType[*backup.IncompleteError](err)
	if !ok {
		t.Fatalf("Create() = %+v, %v", info, err)
	}
	var got []string
	for _, l := range lost.Lost {
		got = append(got, fmt.Sprint(l.Job[0], " ", l.Role, " ", l.Reason))
	}
	slices.Sort(got)
	want := []string{"0 output is missing", "1 input is damaged", "2 input is damaged", "5 input is missing"}
	if !slices.Equal(got, want) {
		t.Errorf("lost %q, want %q", got, want)
	}
	if info.Lacking != 4 || info.Contents != 2 || info.Open != 5 || info.Results != 1 {
		t.Errorf("Create() = %+v", info)
	}
	noLinks(t, dir)
	if checked, err := backup.Check(t.Context(), file); err != nil || checked != info {
		t.Errorf("Check() = %+v, %v; made was %+v", checked, err, info)
	}
	dir = filepath.Join(t.TempDir(), "data")
	if restored, err := backup.Restore(t.Context(), file, dir); err != nil || restored != info {
		t.Fatalf("Restore() = %+v, %v; made was %+v", restored, err, info)
	}
	s = storetest.Open(t, dir, store.Options{})
	for i, want := range []jobs.Rank{jobs.Completed, jobs.Failed, jobs.Failed, jobs.Open, jobs.Open, jobs.Failed} {
		j, _, err := s.Job(t.Context(), jobs.ID{byte(i)})
		if err != nil || j.Rank != want {
			t.Errorf("job %d is %v (%v), want %v", i, j.Rank, err, want)
		}
		if want == jobs.Open {
			if f, err := s.Blobs.Input(t.Context(), j); !bytes.Equal(storetest.ReadFile(t, f, err), contents[i]) {
				t.Errorf("job %d has the wrong input", i)
			}
		}
	}
	if have, err := filepath.Glob(filepath.Join(dir, "content", "??", "*")); err != nil || len(have) != 2 {
		t.Errorf("%d blob files are restored (%v), want 2", len(have), err)
	}
}

// submit submits a "copy" job with an input.
func submit(t *testing.T, s *store.Store, id byte, input []byte) {
	t.Helper()
	if err := submitInput(s, jobs.ID{id}, input); err != nil {
		t.Fatal(err)
	}
}

func submitInput(s *store.Store, id jobs.ID, input []byte) error {
	u, err := s.Blobs.Upload(context.Background(), bytes.NewReader(input), int64(len(input)))
	if err != nil {
		return err
	}
	defer u.Release()
	_, err = s.TaskTable.Submit(context.Background(), []jobs.TaskSpec{{ID: id, Action: jobs.Action{Kind: "copy"}, Input: u}})
	return err
}

// inputs submits n jobs with an input of size bytes each to a new store in dir.
func inputs(dir string, n, size int) error {
	s, err := store.Open(context.Background(), dir, store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	if err != nil {
		return err
	}
	for i := 0; i < n && err == nil; i++ {
		err = submitInput(s, taskID(0, i), numbered(i, size))
	}
	return errors.Join(err, s.Close())
}

func numbered(i, size int) []byte { return bytes.Repeat([]byte{byte(i), byte(i >> 8)}, size/2) }

func TestRestore_flippedBitInBlobOrHeaderLeavesNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	data := t.TempDir()
	s := storetest.Open(t, data, store.Options{})
	input := bytes.Repeat([]byte("input "), 8000)
	submit(t, s, 1, input)
	submit(t, s, 2, bytes.Repeat([]byte("large"), 1<<20)) // streamed instead of buffered
	file := filepath.Join(t.TempDir(), "copy")
	if _, err := backup.Create(t.Context(), data, file, time.Now()); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	at, large := bytes.Index(whole, input), bytes.LastIndex(whole, []byte("large"))
	for name, bit := range map[string]int{"content": at + 100, "large_content": large, "hash": at - 30, "size": at - 1, "huge_size": at - 8} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			bad, to := filepath.Join(dir, "copy"), filepath.Join(dir, "data")
			b := bytes.Clone(whole)
			b[bit] ^= 0x80
			if err := os.WriteFile(bad, b, 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := backup.Check(t.Context(), bad); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("Check() = %v", err)
			}
			if _, err := backup.Restore(t.Context(), bad, to); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("Restore() = %v", err)
			}
			if left := filesIn(t, dir); !slices.Equal(left, []string{"copy"}) {
				t.Errorf("left: %v", left)
			}
		})
	}
}
