package store_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	diskspace "workmanager/jobs/lib/disk"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/internal/storetest"
)

const tmpfsBytes = 48 << 20

// tmpfsCases each get a store on an empty tmpfs.
var tmpfsCases = map[string]func(*tmpfsStore) error{
	"submits during a backup":             func(d *tmpfsStore) error { return d.fillDuringBackup(d.reclaim) },
	"submits during a backup, and a kill": func(d *tmpfsStore) error { return d.fillDuringBackup(d.killAndOpen) },
	"deletion with 1 MiB free":            func(d *tmpfsStore) error { return d.expireWithLittleRoom(1 << 20) },
	"deletion with 12 MiB free":           func(d *tmpfsStore) error { return d.expireWithLittleRoom(12 << 20) },
	"deletion during a backup":            (*tmpfsStore).expireDuringBackup,
	"partial append":                      (*tmpfsStore).runOutDuringAppend,
}

func init() { storetest.Roles["tmpfs"] = runOnTmpfs }

// Guarantee: full-disks.
func TestGrowth_storeRecoversOnARealFileSystem(t *testing.T) {
	tier.Long(t)
	for name := range tmpfsCases {
		t.Run(name, func(t *testing.T) {
			if got := storetest.InNamespace(t, "tmpfs", []string{"mount"}, name); got != "" {
				t.Error(got)
			}
		})
	}
}

// runOnTmpfs runs in the namespace. After each case, the store must have all its jobs, and accept another.
func runOnTmpfs() error {
	mnt := os.Args[1]
	if err := storetest.Mount("-t", "tmpfs", "-o", fmt.Sprint("size=", tmpfsBytes), "tmpfs", mnt); err != nil {
		return err
	}
	d := &tmpfsStore{dir: filepath.Join(mnt, "data")}
	if err := d.open(); err != nil {
		return err
	}

	if err := tmpfsCases[os.Args[2]](d); err != nil {
		return err
	}

	var err error
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if err = d.addJobs(1); jobs.CodeOf(err) != jobs.CodeDiskFull { // the free space is cached
			break
		}
	}
	if err != nil {
		return fmt.Errorf("the last submit: %w", err)
	}
	for i := d.deleted; i < d.added; i++ {
		if _, found, err := d.Job(context.Background(), number(i).ID); !found {
			return errors.Join(fmt.Errorf("job %d of %d is lost", i, d.added), err)
		}
	}
	return d.Close()
}

type tmpfsStore struct {
	*store.Store
	dir            string
	added, deleted int
	hiddenBytes    int64 // reported as free, although they are taken
}

func (d *tmpfsStore) open() (err error) {
	stat := func(dir string) (diskspace.Space, error) {
		volume, err := diskspace.Stat(dir)
		volume.Free += d.hiddenBytes
		return volume, err
	}
	d.Store, err = store.Open(context.Background(), d.dir, store.Options{Node: "a", StatDisk: stat})
	return err
}

func (d *tmpfsStore) reclaim() error { return d.Reclaim(context.Background()) }

// killAndOpen restores the files as they were before Close.
func (d *tmpfsStore) killAndOpen() error {
	files := map[string][]byte{}
	for _, suffix := range []string{"", "-wal", "-shm"} {
		name := filepath.Join(d.dir, datadir.Database+suffix)
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		files[name] = data
	}
	_ = d.Close() // its effect is undone

	for name, data := range files {
		if err := os.WriteFile(name, data, 0o600); err != nil {
			return err
		}
	}
	if err := d.leaveFree(0); err != nil {
		return err
	}
	return d.open()
}

// addJobs submits and cancels n jobs of 60 KB.
func (d *tmpfsStore) addJobs(n int) error {
	ctx := context.Background()
	action := jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(strings.Repeat("x", 60_000))}}
	cancel := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	for range n {
		id := number(d.added).ID
		out, err := d.TaskTable.Submit(ctx, []jobs.TaskSpec{{ID: id, Action: action}})
		if err != nil {
			return err
		}
		if out[0].Err != nil {
			return out[0].Err
		}
		d.added++

		if _, err := d.JobTable.Record(ctx, []store.Fact{{ID: id, Apply: cancel}}); err != nil {
			return err
		}
	}
	return nil
}

// leaveFree fills the rest of the disk with another file.
func (d *tmpfsStore) leaveFree(n int64) error {
	volume, err := diskspace.Stat(d.dir)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(d.dir, "filler"), make([]byte, min(volume.Free-n, tmpfsBytes)), 0o600)
}

// holdWAL starts a read transaction, as a backup does.
func (d *tmpfsStore) holdWAL() (release func() error, _ error) {
	db, err := sql.Open("sqlite", "file:"+filepath.Join(d.dir, datadir.Database)+"?mode=ro")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1)
	_, err = db.Exec("BEGIN; SELECT count(*) FROM jobs")
	return db.Close, err
}

func (d *tmpfsStore) fillDuringBackup(afterwards func() error) error {
	release, err := d.holdWAL()
	if err != nil {
		return err
	}
	if err := d.addJobs(tmpfsBytes / 60_000); jobs.CodeOf(err) != jobs.CodeDiskFull {
		return errors.Join(errors.New("the disk is not full"), err)
	}

	if err := release(); err != nil {
		return err
	}
	return afterwards()
}

// addExpiredJobs adds 16 MiB of jobs that are beyond the retention. The WAL then holds the newest, and has no spare room.
func (d *tmpfsStore) addExpiredJobs() error {
	if err := errors.Join(d.addJobs(280), d.Close()); err != nil {
		return err
	}
	if err := d.open(); err != nil {
		return err
	}
	return errors.Join(d.addJobs(4), d.Replica.Raise(context.Background(), time.Now().Add(time.Microsecond)))
}

func (d *tmpfsStore) expireWithLittleRoom(freeBytes int64) (err error) {
	if err := errors.Join(d.addExpiredJobs(), d.leaveFree(freeBytes)); err != nil {
		return err
	}
	if d.deleted, err = d.JobTable.Expire(context.Background()); err != nil || d.deleted != d.added {
		return errors.Join(fmt.Errorf("deleted %d of %d jobs", d.deleted, d.added), err)
	}
	return d.reclaim()
}

// expireDuringBackup deletes more than the disk has room for in the WAL. The backup lasts until the end of the case.
func (d *tmpfsStore) expireDuringBackup() (err error) {
	if err := errors.Join(d.addExpiredJobs(), d.leaveFree(12<<20)); err != nil {
		return err
	}
	release, err := d.holdWAL()
	if err != nil {
		return err
	}
	defer release() //nolint:errcheck // it only reads

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := d.JobTable.Expire(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return errors.Join(errors.New("the deletion did not pause"), err)
	}
	d.deleted = d.added // the others may be gone too
	return d.addJobs(20)
}

// runOutDuringAppend takes the free space between its measurement and the append.
func (d *tmpfsStore) runOutDuringAppend() error {
	if err := errors.Join(d.addJobs(1), d.leaveFree(20_000)); err != nil {
		return err
	}
	d.hiddenBytes = 16 << 20
	if err := d.addJobs(1); jobs.CodeOf(err) != jobs.CodeDiskFull || d.Err() != nil {
		return errors.Join(errors.New("want a full disk and a working store"), err, d.Err())
	}

	d.hiddenBytes = 0
	return os.Remove(filepath.Join(d.dir, "filler"))
}
