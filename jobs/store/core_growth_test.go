package store

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/datadir"
)

// growthFixture is a store on a simulated disk, whose free space follows the sizes of the files.
type growthFixture struct {
	*Store
	t         *testing.T
	submitted int
}

func newGrowthFixture(t *testing.T, diskBytes int64) *growthFixture {
	dir := dbtest.Dir(t)
	stat := func(string) (disk.Space, error) {
		used := datadir.FileSize(dir, datadir.Database) + datadir.FileSize(dir, datadir.Database+"-wal")
		return disk.Space{Free: diskBytes - used, Total: diskBytes}, nil
	}
	s := jobstest.Must(Open(t.Context(), dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", StatDisk: stat}))
	t.Cleanup(func() { _ = s.Close() }) // some tests damage it
	return &growthFixture{Store: s, t: t}
}

// submit commits n jobs of 50 KB in one transaction.
func (f *growthFixture) submit(n int) error {
	batch := make([]jobs.TaskSpec, n)
	for i := range batch {
		batch[i].ID = jobs.ID{1, byte((f.submitted + i) >> 8), byte(f.submitted + i)}
		batch[i].Action = jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(strings.Repeat("x", 50_000))}}
	}

	out, err := f.TaskTable.Submit(f.t.Context(), batch)
	for _, o := range out {
		err = errors.Join(err, o.Err)
	}
	if err == nil {
		f.submitted += n
	}
	return err
}

func (f *growthFixture) fileBytes() int64 { return datadir.FileSize(f.dir, datadir.Database) }

func TestGrowth_precedesTheCommitUnlessTheDiskIsRoomy(t *testing.T) {
	for diskBytes, wantGrowth := range map[int64]bool{roomyBytes: true, 2 * roomyBytes: false} {
		f := newGrowthFixture(t, diskBytes)
		jobstest.Check(t, f.submit(10))
		if hasGrown := f.fileBytes() >= f.usedBytes(); hasGrown != wantGrowth {
			t.Errorf("disk of %d bytes: got a file of %d bytes for a database of %d", diskBytes, f.fileBytes(), f.usedBytes())
		}
	}
}

func TestGrowth_precedesACheckpointThatAReaderLimits(t *testing.T) {
	f := newGrowthFixture(t, 2*roomyBytes)
	jobstest.Check(t, f.submit(1))
	reader := jobstest.Must(f.read.QueryContext(t.Context(), "SELECT name FROM sqlite_schema"))
	defer reader.Close()
	reader.Next()

	jobstest.Check(t, f.submit(100)) // more than a checkpoint's pages
	if got, want := f.fileBytes(), f.usedBytes(); got != want {
		t.Errorf("got a file of %d bytes, want %d", got, want)
	}
}

func TestGrowth_aLargeBatchLeavesRoomForOutputs(t *testing.T) {
	f := newGrowthFixture(t, 32<<20)
	for _, size := range []int{100, 10, 1} {
		var err error
		for i := 0; err == nil && i < 20; i++ {
			err = f.submit(size)
		}
		if d := f.disk.read(); jobs.CodeOf(err) != jobs.CodeDiskFull || d.NoOutputs != nil {
			t.Fatalf("batches of %d jobs: got %v and %+v, want a refusal and room for outputs", size, err, d)
		}
	}
}

func TestGrowth_undoKeepsTheSchemasNumber(t *testing.T) {
	f := newGrowthFixture(t, 16<<20)
	g := f.w.grower
	jobstest.Must(g.db.conn.ExecContext(t.Context(), "PRAGMA user_version = 3"))
	jobstest.Check(t, g.growForCheckpoint())
	jobstest.Check(t, g.extend(f.fileBytes(), f.fileBytes()+growthStep))

	jobstest.Check(t, g.undo(t.Context()))
	var version int
	jobstest.Check(t, g.db.scan(&version, "PRAGMA user_version"))
	if version != 3 {
		t.Errorf("got schema %d, want 3", version)
	}
}

func TestGrowth_doesNotHideATruncatedFile(t *testing.T) {
	for _, diskBytes := range []int64{roomyBytes, 2 * roomyBytes} {
		f := newGrowthFixture(t, diskBytes)
		jobstest.Check(t, f.submit(100))
		f.truncateWAL(t.Context())
		jobstest.Check(t, f.submit(1)) // the next commit finds all its pages in the WAL
		truncated := f.fileBytes() / 2
		jobstest.Check(t, os.Truncate(filepath.Join(f.dir, datadir.Database), truncated))

		_ = f.submit(1) // it fails if the disk is not roomy
		f.truncateWAL(t.Context())
		if err := f.Err(); err == nil || !strings.Contains(err.Error(), "it is damaged") || f.fileBytes() != truncated {
			t.Errorf("disk of %d bytes: got error %v and a file of %d bytes, want damage and %d bytes", diskBytes, err, f.fileBytes(), truncated)
		}
	}
}

func TestGrowth_onlyALackOfSpaceIsNotFatal(t *testing.T) {
	for cause, want := range map[error]jobs.Code{syscall.ENOSPC: jobs.CodeDiskFull, syscall.EDQUOT: jobs.CodeDiskFull, syscall.EIO: jobs.CodeUnavailable} {
		f := newGrowthFixture(t, roomyBytes)
		f.truncateWAL(t.Context())
		before := f.fileBytes()
		f.w.grower.allocate = func(file *os.File, _, n int64) error {
			jobstest.Must(file.Write(make([]byte, n/3)))
			if want == jobs.CodeUnavailable {
				jobstest.Check(t, file.Close()) // so that the append fails too
			}
			return cause
		}
		if err := f.submit(1); jobs.CodeOf(err) != want {
			t.Errorf("%v: got %v, want code %s", cause, err, want)
		}
		if want == jobs.CodeDiskFull && f.fileBytes() != before {
			t.Errorf("after %v: got a file of %d bytes, want %d", cause, f.fileBytes(), before)
		}

		f.w.grower.allocate = cannotAllocate
		if err := f.submit(2); (err == nil) != (want == jobs.CodeDiskFull) {
			t.Errorf("after %v: got %v", cause, err)
		}
	}
}

func cannotAllocate(*os.File, int64, int64) error { return syscall.EPERM }

func TestGrowth_appendsIfTheFileSystemCannotAllocate(t *testing.T) {
	f := newGrowthFixture(t, roomyBytes)
	f.w.grower.allocate = cannotAllocate
	jobstest.Check(t, f.submit(1))
	f.truncateWAL(t.Context())
	before := jobstest.Must(os.ReadFile(f.w.grower.file.Name()))

	jobstest.Check(t, f.submit(30)) // more than one step
	after := jobstest.Must(os.ReadFile(f.w.grower.file.Name()))
	if want := append(before, make([]byte, int(f.usedBytes())-len(before))...); !slices.Equal(after, want) {
		t.Errorf("got a file of %d bytes, want its %d bytes followed by zeros up to %d", len(after), len(before), len(want))
	}
}

// Guarantee: kills.
func TestGrowth_killBeforeTheCommitLosesNothing(t *testing.T) {
	for _, walState := range []string{"empty", "in use"} {
		f := newGrowthFixture(t, roomyBytes)
		jobstest.Check(t, f.submit(3))
		if walState == "empty" {
			f.truncateWAL(t.Context())
		}

		committed := f.fileBytes()
		var file, wal []byte
		f.opt.OnStamp = func([]jobs.Changed) { // runs between the append and the commit
			file = jobstest.Must(os.ReadFile(filepath.Join(f.dir, datadir.Database)))
			wal = jobstest.Must(os.ReadFile(filepath.Join(f.dir, datadir.Database+"-wal")))
		}
		jobstest.Check(t, f.submit(5))
		if int64(len(file)) <= committed {
			t.Fatalf("got a file of %d bytes before the commit, want more than %d", len(file), committed)
		}

		for _, size := range []int64{committed + 1, committed + 5000, int64(len(file))} { // the append may be partial
			dir := t.TempDir()
			jobstest.Check(t, os.WriteFile(filepath.Join(dir, datadir.Database), file[:size], 0o600))
			jobstest.Check(t, os.WriteFile(filepath.Join(dir, datadir.Database+"-wal"), wal, 0o600))
			after := &growthFixture{Store: jobstest.Must(Open(t.Context(), dir, Options{Node: "a"})), t: t, submitted: 100}
			jobstest.Check(t, after.submit(7))

			var verdict string
			var count int
			jobstest.Check(t, after.w.db.scan(&verdict, "PRAGMA integrity_check"))
			jobstest.Check(t, after.w.db.scan(&count, "SELECT count(*) FROM jobs"))
			if verdict != "ok" || count != 3+7 {
				t.Errorf("WAL %s, %d bytes appended: got %d jobs and verdict %q, want 10 and ok", walState, size-committed, count, verdict)
			}
			jobstest.Check(t, after.Close())
		}
	}
}

func TestCommitBatch_aWriteThatDoesNotFitFailsAlone(t *testing.T) {
	f := newGrowthFixture(t, 8<<20)
	var batch []*op
	for i, size := range []int{100, 16 << 20, 100} {
		apply := func(w *writer) error { return w.db.exec("INSERT INTO meta (k, v) VALUES (?, zeroblob(?))", i, size) }
		batch = append(batch, &op{apply: apply, done: make(chan error, 1)})
	}
	f.commitBatch(batch)

	got := []error{<-batch[0].done, <-batch[1].done, <-batch[2].done}
	if want := []error{nil, errDiskFull, nil}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Guarantee: full-disks.
func TestRun_namesAReaderThatHoldsAFullDiskAndRecoversAfterIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newGrowthFixture(t, 16<<20)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { jobstest.Check(t, f.Run(ctx)) })
		defer running.Wait()
		defer stop()

		reader := jobstest.Must(f.read.QueryContext(t.Context(), "SELECT name FROM sqlite_schema"))
		defer reader.Close()
		reader.Next()
		for i := 0; i < 400 && f.Disk().Full == nil; i++ {
			_ = f.submit(1) // the last ones may not fit
			time.Sleep(diskReadInterval)
		}
		if d := f.Disk(); !d.IsWALHeld || d.IsAtLimit || !strings.HasPrefix(d.Full.Error(), "the disk is full, or the database has reached its limit: a backup") {
			t.Fatalf("got %+v, want a refusal that names the backup", d)
		}

		jobstest.Check(t, reader.Close())
		time.Sleep(2 * truncateInterval)
		jobstest.Check(t, f.submit(1))
	})
}
