package store

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/store/internal/datadir"
)

const (
	yieldDisk   = 8 << 20 // a client's share is 1 MiB
	yieldOutput = 100 << 10
)

// yieldStore is a store with a fake clock and disk. Deleting a file frees nothing, as during a backup.
type yieldStore struct {
	keptInputStore
	now   time.Time
	space disk.Space
	log   strings.Builder

	afterStat func() // called after each measurement of the disk
}

func newYieldStore(t *testing.T) *yieldStore {
	s := &yieldStore{keptInputStore: keptInputStore{newQuotaStore(t)}, now: time.Now(), afterStat: func() {}}
	s.space = disk.Space{Total: yieldDisk, Free: yieldDisk}
	jobstest.Check(t, s.Close())
	var err error
	s.Store, err = Open(t.Context(), s.dir, Options{
		Node: "a", DSN: "&_pragma=synchronous(OFF)", KeepContents: 24 * time.Hour,
		Now: func() time.Time { return s.now },
		StatDisk: func(string) (disk.Space, error) {
			defer s.afterStat()
			return s.space, nil
		},
		Log: slog.New(slog.NewTextHandler(&s.log, nil)),
	})
	jobstest.Check(t, err)
	s.ignoreWAL()
	return s
}

// ignoreWAL is for a fake disk of which the WAL takes nothing. The store must have no files yet.
func (s *quotaStore) ignoreWAL() {
	opt := blobstore.Options{Named: s.Blobs.isReferenced, MaxBytes: s.opt.Limits.ContentBytes, Log: s.opt.Log, StatDisk: s.opt.StatDisk}
	s.Blobs.files = jobstest.Must(blobstore.Open(filepath.Join(s.dir, datadir.Blobs), opt))
}

// run completes n jobs with distinct outputs.
func (s *yieldStore) run(owner string, n, size int) (ids []jobs.ID) {
	for range n {
		o := s.order(owner, "mail", "")
		s.want("", o)
		ids = append(ids, s.complete(o.ID, fmt.Sprintf("%0*d", size, s.submitted)).ID)
	}
	return ids
}

// yieldAfter advances the clock, and lets outputs yield with a minimum of an hour.
func (s *yieldStore) yieldAfter(d time.Duration) {
	s.now = s.now.Add(d)
	for range 20 {
		jobstest.Check(s.t, s.Leases.YieldOutputs(s.t.Context(), s.now, time.Hour))
	}
}

// wantDeleted checks that exactly the first n jobs have lost their outputs.
func (s *yieldStore) wantDeleted(ids []jobs.ID, n int) {
	s.t.Helper()
	for i, id := range ids {
		j, _, err := s.Job(s.t.Context(), id)
		jobstest.Check(s.t, err)
		if j.Expired != (i < n) {
			s.t.Fatalf("output %d: deleted = %v, want the first %d deleted", i, j.Expired, n)
		}
	}
}

func TestYieldOutputs_clientLosesOnlyItsOwnOldOutputs(t *testing.T) {
	tier.Slow(t)
	for _, keep := range []time.Duration{2 * time.Hour, 24 * time.Hour, 100 * time.Hour} {
		t.Run(fmt.Sprint("keep-outputs becomes ", keep), func(t *testing.T) {
			s := newYieldStore(t)
			others := append(s.run("bob", dueBatchSize+1, 10), s.run("bob", 2, yieldOutput)...)
			input := "input"
			open, failed := s.submit(input), s.submit(input)
			fail := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail("no", at()) }
			_, err := s.JobTable.Record(t.Context(), []Fact{{ID: failed, Apply: fail}})
			jobstest.Check(t, err)
			own := append(s.run("ann", 2, 10), s.run("ann", 11, yieldOutput)...)
			s.opt.KeepContents = keep

			s.yieldAfter(time.Hour - time.Second)
			s.wantDeleted(own, 0)
			s.yieldAfter(maxYieldRest)
			s.wantDeleted(own, 2+4)
			s.wantDeleted(others, 0)
			s.wantBlob(open, "input", &input)
			s.wantBlob(failed, "input", &input)
			s.submit(input)
			s.yieldAfter(time.Minute)
			if !strings.Contains(s.log.String(), `outputs=6 limit="share of client ann"`) {
				t.Errorf("the log lacks the deletion:\n%s", &s.log)
			}
		})
	}
}

func TestYieldOutputs_countsThePeersDeletionDuringTheSearch(t *testing.T) {
	s := newYieldStore(t)
	own := s.run("ann", 11, yieldOutput)
	s.yieldAfter(0)
	s.now = s.now.Add(2 * time.Hour)

	budget := s.Blobs.outputBudgets(s.Usage())[0]
	used := budget.used
	deleteAsPeer := sync.OnceFunc(func() { s.yieldAfter(0) })
	budget.used = func() int64 {
		defer deleteAsPeer()
		return used()
	}
	_, err := s.Leases.yieldTo(t.Context(), budget, false, s.now, time.Hour)
	jobstest.Check(t, err)
	s.wantDeleted(own, 4)
}

func TestYieldOutputs_countsThePeersDeletionAfterAnyMeasurementOfTheDisk(t *testing.T) {
	const excess = 4
	for nth := range 6 {
		t.Run(fmt.Sprint("measurement ", nth), func(t *testing.T) {
			s := newYieldStore(t)
			files := s.run("", 12, yieldOutput)
			s.space.Free = 16 * yieldOutput

			measurements := 0
			deleteAsPeer := sync.OnceFunc(func() {
				s.afterStat = func() {}
				_, err := s.Leases.DropOutputs(t.Context(), files[:excess])
				jobstest.Check(t, err)
				s.space.Free += excess * yieldOutput
			})
			s.afterStat = func() {
				measurements++
				if measurements > nth && s.mu.TryLock() { // the peer's commit needs the writer
					s.mu.Unlock()
					deleteAsPeer()
				}
			}
			jobstest.Check(t, s.Leases.YieldOutputs(t.Context(), s.now.Add(2*time.Hour), time.Hour))
			s.wantDeleted(files, excess)
		})
	}
}

func TestYieldOutputs_allFilesYieldOnlyNearALimit(t *testing.T) {
	for _, c := range []struct {
		name           string
		files, deleted int
		space          disk.Space
	}{
		{"enough room", 19, 0, disk.Space{Free: 6 << 20}},
		{"room for files", 12, 2, disk.Space{Free: 24 * yieldOutput}},
		{"inodes", 12, 4, disk.Space{Free: 6 << 20, Inodes: 100, FreeInodes: 3}},
		{"room for backups", 24, 3, disk.Space{Free: 6 << 20}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newYieldStore(t)
			small := s.run("ann", 1, 10)
			files := append(s.run("bob", 1, yieldOutput), s.run("", c.files-1, yieldOutput)...)
			s.space = c.space
			s.space.Total = yieldDisk
			s.yieldAfter(2 * time.Hour)
			s.wantDeleted(small, 0)
			s.wantDeleted(files, c.deleted)
		})
	}
}

func TestYieldOutputs_sharedOutputGoesWithItsLastJob(t *testing.T) {
	s := newYieldStore(t)
	var ids []jobs.ID
	for range 2 * maxYieldPages {
		ids = append(ids, s.complete(s.submit("in"), strings.Repeat("x", yieldOutput)).ID)
	}
	ids = append(ids, s.run("ann", 7, yieldOutput)...)
	s.yieldAfter(2 * time.Hour)
	s.wantDeleted(ids, 2*maxYieldPages)
}

func TestQuota_backupDoesNotShrinkTheShare(t *testing.T) {
	for _, c := range []struct {
		name string
		free int64
	}{
		{"a backup", 3 << 20},
		{"backups reach the reserve", 2 << 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newYieldStore(t)
			s.run("", 10, yieldOutput)
			s.run("ann", 7, yieldOutput)
			s.space.Free = c.free
			s.submit("in")
			s.run("ann", 1, yieldOutput)
			if got := s.Blobs.Pressure(); got.Client.Used != 8*yieldOutput+2 || got.ClientQuota != yieldDisk/8 {
				t.Errorf("got %+v, want 8 outputs and an input, of an eighth of the disk", got)
			}
		})
	}
}

func TestQuota_crowdedDiskKeepsTheReserveForOtherClients(t *testing.T) {
	s := newYieldStore(t)
	s.run("ann", 7, yieldOutput)
	s.space = disk.Space{Total: 2 * yieldDisk, Free: 1 << 20}
	for owner, code := range map[string]jobs.Code{"ann": jobs.CodeLimited, "bob": ""} {
		o := s.order(owner, "mail", "")
		o.Input = s.upload("in")
		s.want(code, o)
		o.Input.Release()
	}
}
