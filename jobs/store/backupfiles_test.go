package store_test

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
	"workmanager/jobs/content"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// taskID returns the i-th job of a client of taskLoad.
func taskID(client byte, i int) (id jobs.ID) {
	id[0] = client
	binary.BigEndian.PutUint32(id[1:], uint32(i))
	return id
}

// inputOf returns the input of a job of taskLoad. There are 256, from none to 25 KB, so
// that many jobs share one and it comes and goes.
func inputOf(id jobs.ID) []byte {
	n := sha512.Sum512(id[:])[0]
	return bytes.Repeat([]byte{n}, 100*int(n))
}

// cameWith returns the file that comes along with a job.
func cameWith(id jobs.ID) []byte { return append([]byte("a file for "), inputOf(id)...) }

func outputOf(id jobs.ID) []byte { return append([]byte("the output of "), inputOf(id)...) }

// taskLoad submits jobs and brings them into all states until ctx ends. It returns how many.
func taskLoad(ctx context.Context, s *store.Store, client byte) (n int, err error) {
	rng := rand.New(rand.NewPCG(uint64(client), 0))
	on := context.WithoutCancel(ctx)
	upload := func(b []byte) *store.Upload {
		u, uerr := s.Upload(on, bytes.NewReader(b), 1<<20)
		err = errors.Join(err, uerr)
		return u
	}
	expect := func(e error) {
		if jobs.CodeOf(e) == jobs.CodeInternal { // the others are for a client that was too late
			err = errors.Join(err, e)
		}
	}
	for ctx.Err() == nil && err == nil {
		id := taskID(client, n)
		u, file := upload(inputOf(id)), upload(cameWith(id))
		if err != nil {
			break
		}
		_, serr := s.Submit(on, []jobs.Order{{ID: id, Retries: 1, Action: jobs.Action{Kind: "copy"}, Input: u, Files: []jobs.OrderFile{{Path: "file", Upload: file}}}})
		expect(serr)
		u.Release()
		file.Release()
		n++
		change := func(apply func(jobs.Job, store.Clock) (jobs.Job, bool)) {
			_, rerr := s.Record(on, []store.Fact{{ID: taskID(client, rng.IntN(n)), Apply: apply}})
			expect(rerr)
		}
		switch rng.IntN(8) {
		case 0:
			change(func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) })
		case 1, 2:
			change(purge)
		case 3:
			change(func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) })
		case 4, 5, 6:
			l, lerr := s.LeaseTask(on, jobs.LeaseQuery{Kind: "copy", Worker: "w", TTL: time.Minute}, func(jobs.ID, *jobs.Task) bool { return false })
			expect(lerr)
			if l == nil {
				continue
			}
			if rng.IntN(3) == 0 {
				_, ferr := reportTask(on, s, jobs.TaskReport{Ticket: l.Ticket, Error: "exit 1", Final: rng.IntN(2) == 0})
				expect(ferr)
				continue
			}
			u := upload(outputOf(l.Job.ID))
			if err != nil {
				break
			}
			_, cerr := reportTask(on, s, jobs.TaskReport{Ticket: l.Ticket, Output: u, Type: "text/plain"})
			expect(cerr)
			u.Release()
		}
	}
	return n, err
}

// holdsTasks opens a restored store and checks that each job of taskLoad has the contents
// that its state asks for, and that there are no others. It returns how many jobs and
// files there are.
func holdsTasks(t *testing.T, dir string, clients, most int) (found, files int) {
	t.Helper()
	var log bytes.Buffer
	s, err := store.Open(t.Context(), dir, store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if strings.Contains(log.String(), "missing on this disk") {
		t.Errorf("the restored store lacks contents:\n%s", log.String())
	}
	needed := map[jobs.Value]bool{}
	check := func(id jobs.ID, want []byte, f jobs.File, err error) {
		t.Helper()
		if got := read(t, f, err); !bytes.Equal(got, want) {
			t.Fatalf("job %v has a content of %d bytes, want %d", id, len(got), len(want))
		}
		if len(want) > content.SmallBytes {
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
				f, err := s.Output(t.Context(), j)
				check(id, outputOf(id), f, err)
			default: // a failed one may be tried again
				f, err := s.Input(t.Context(), j)
				check(id, inputOf(id), f, err)
				came := cameWith(id)
				held, err := s.HoldContent(t.Context(), "", sha512.Sum512(came))
				if err != nil {
					t.Fatalf("the file of job %v: %v", id, err)
				}
				held.Release()
				if len(came) > content.SmallBytes {
					needed[held.Content().Sum] = true
				}
			}
		}
	}
	have, err := filepath.Glob(filepath.Join(dir, "content", "??", "*"))
	if err != nil || len(have) != len(needed) {
		t.Errorf("%d files, and %d are needed (%v)", len(have), len(needed), err)
	}
	for _, name := range have {
		if fi, err := os.Stat(name); err != nil || fi.Mode().Perm() != 0o600 {
			t.Errorf("a restored content: %v, %v", fi.Mode(), err)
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

// TestBackup_contents makes backups while jobs of kinds come, run, fail and are erased:
// each restored store has the contents that its jobs need, of one moment.
func TestBackup_contents(t *testing.T) {
	const clients = 4
	dir, out := fastDir(t), fastDir(t)
	s := openIn(t, dir, store.Options{DSN: "&_pragma=synchronous(OFF)"})
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for client := range clients {
		load.Go(func() {
			if _, err := taskLoad(ctx, s, byte(client)); err != nil {
				t.Errorf("beside a backup: %v", err)
			}
		})
	}
	for k := s.Kinds(); (len(k) == 0 || k[0].Completed < 20) && !t.Failed(); k = s.Kinds() {
		time.Sleep(time.Millisecond)
	}
	for i := range tier.Of(4, 12) {
		file, to := filepath.Join(out, fmt.Sprint(i)), filepath.Join(out, fmt.Sprint(i, " restored"))
		begin := time.Now()
		info, err := store.Backup(t.Context(), dir, file, time.Now())
		if err != nil || info.Lacking != 0 {
			t.Fatalf("Backup() = %+v, %v", info, err)
		}
		took := time.Since(begin)
		if checked, err := store.CheckBackup(t.Context(), file); err != nil || checked != info {
			t.Fatalf("CheckBackup() = %+v, %v; made was %+v", checked, err, info)
		}
		if restored, err := store.Restore(t.Context(), file, to); err != nil || restored != info {
			t.Fatalf("Restore() = %+v, %v; made was %+v", restored, err, info)
		}
		found, files := holdsTasks(t, to, clients, 1<<30)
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

// TestBackup_lacks: what the disk has lost is named, and all else is in the backup.
func TestBackup_lacks(t *testing.T) {
	k := newKindStore(t)
	contents := make([][]byte, 6)
	for i := range contents {
		contents[i] = bytes.Repeat([]byte{byte(i)}, 5000+i)
	}
	for i, b := range contents[:5] {
		k.submit(byte(i), b)
	}
	k.submit(5, contents[0])
	l := k.lease("w") // job 0
	if _, err := k.complete(l.Ticket, contents[5]); err != nil {
		t.Fatal(err)
	}
	path := func(i int) string {
		name := jobs.Value(sha512.Sum512(contents[i])).String()
		return filepath.Join(k.dir, "content", name[:2], name)
	}
	flipped := bytes.Clone(contents[2])
	flipped[9] ^= 1
	if err := errors.Join(
		os.Remove(path(0)), os.Remove(path(5)), os.Truncate(path(1), 4999),
		os.WriteFile(path(2), flipped, 0o600),
	); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "copy")
	info, err := store.Backup(t.Context(), k.dir, file, k.now)
	lost, ok := errors.AsType[*store.Incomplete](err)
	if !ok {
		t.Fatalf("Backup() = %+v, %v", info, err)
	}
	var got []string
	for _, l := range lost.Lacks {
		got = append(got, fmt.Sprint(l.Job[0], " ", l.What, " ", l.Why))
	}
	slices.Sort(got)
	want := []string{"0 output is missing", "1 input is damaged", "2 input is damaged", "5 input is missing"}
	if !slices.Equal(got, want) {
		t.Errorf("it lacks %q, want %q", got, want)
	}
	if info.Lacking != 4 || info.Contents != 2 || info.Open != 5 || info.Results != 1 {
		t.Errorf("Backup() = %+v", info)
	}
	noLinks(t, k.dir)
	if checked, err := store.CheckBackup(t.Context(), file); err != nil || checked != info {
		t.Errorf("CheckBackup() = %+v, %v; made was %+v", checked, err, info)
	}
	k.dir = filepath.Join(t.TempDir(), "data")
	if restored, err := store.Restore(t.Context(), file, k.dir); err != nil || restored != info {
		t.Fatalf("Restore() = %+v, %v; made was %+v", restored, err, info)
	}
	k.open()
	k.compare()
	for i := range byte(6) {
		want := jobs.Failed
		if i == 0 {
			want = jobs.Completed
		} else if i == 3 || i == 4 {
			want = jobs.Open
		}
		if j := k.job(jobs.ID{i}); j.Rank != want {
			t.Errorf("job %d is %v, want %v", i, j.Rank, want)
		}
	}
}

// TestRestore_damagedContents: a bit that has changed in a content, or in what is said of
// it, is found, and nothing is left of the restore.
func TestRestore_damagedContents(t *testing.T) {
	k := newKindStore(t)
	input := bytes.Repeat([]byte("input "), 1000)
	k.submit(1, input)
	k.submit(2, bytes.Repeat([]byte("large"), 1<<20)) // restored by other means
	file := filepath.Join(t.TempDir(), "copy")
	if _, err := store.Backup(t.Context(), k.dir, file, k.now); err != nil {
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
			if _, err := store.CheckBackup(t.Context(), bad); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("CheckBackup() = %v", err)
			}
			if _, err := store.Restore(t.Context(), bad, to); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("Restore() = %v", err)
			}
			if left := append(filesIn(t, to), filesIn(t, dir)...); !slices.Equal(left, []string{"copy", "data"}) {
				t.Errorf("left: %v", left)
			}
		})
	}
}
