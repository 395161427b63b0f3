package programjobs_test

import (
	"database/sql"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

func TestStep_refusedWritesGiveAFullPeriod(t *testing.T) {
	for name, c := range map[string]struct {
		outage time.Duration
		renews bool
	}{
		"longer than the lease":         {15 * time.Second, true},
		"shorter than the lease":        {2 * time.Second, true},
		"only the expiry has to commit": {15 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := startLeased(t)
			db, err := sql.Open("sqlite", "file:"+filepath.Join(f.dir, "workmanager.db"))
			jobstest.Check(t, err)
			defer db.Close()
			_, err = db.Exec("CREATE TRIGGER refuse BEFORE UPDATE ON tasks BEGIN SELECT raise(ABORT, 'refused'); END")
			jobstest.Check(t, err)
			for range c.outage / time.Second {
				f.pass(time.Second)
				if c.renews {
					if _, err := f.Renew(t.Context(), l.Ticket, period, -1); err == nil {
						t.Fatal("the renewal was committed")
					}
				}
				_ = f.Step(t.Context()) // fails if it has to write
			}
			_, err = db.Exec("DROP TRIGGER refuse")
			jobstest.Check(t, err)
			f.expectReadyAfter(l, period)
		})
	}
}

// startSlow returns a running node in virtual time, whose commits of job rows take as long as delay says.
func startSlow(t *testing.T, delay *atomic.Int64) *fixture {
	f := &fixture{t: t}
	opt := store.Options{Now: time.Now, OnStamp: func([]jobs.Changed) { time.Sleep(time.Duration(delay.Load())) }}
	f.use(programjobstest.Open(t, t.TempDir(), opt, programjobs.Config{}))
	var running sync.WaitGroup
	running.Go(func() { _ = f.store.Run(t.Context()) })
	running.Go(func() { _ = f.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		f.close()
	})
	time.Sleep(time.Second)
	return f
}

func TestStep_stalledWriterDoesNotCountAgainstALease(t *testing.T) {
	for name, c := range map[string]struct {
		commit  time.Duration
		commits int
		want    jobs.Phase
	}{
		"one stall":            {15 * time.Second, 1, jobs.Leased},
		"every commit is slow": {1500 * time.Millisecond, 10, jobs.Ready},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var delay atomic.Int64
				f := startSlow(t, &delay)
				expect := func(want jobs.Phase) {
					t.Helper()
					if task, _, err := f.store.TaskTable.Task(t.Context(), jobs.ID{1}); err != nil || task.Phase != want {
						t.Fatalf("got phase %d (%v), want %d", task.Phase, err, want)
					}
				}
				_, err := f.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{1}, Retries: 5, Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault)
				jobstest.Check(t, err)
				f.ask("w", period)
				delay.Store(int64(c.commit))
				for i := range c.commits {
					f.submit(byte(2+i), "", "other")
				}
				delay.Store(0)
				time.Sleep(period / 2)
				expect(c.want)
				time.Sleep(period)
				expect(jobs.Ready)
			})
		})
	}
}

func TestStep_freezeDuringACommitCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl, freeze = time.Minute, 5 * time.Second
		f := &fixture{t: t}
		var delay atomic.Int64
		opt := store.Options{Now: time.Now, OnStamp: func([]jobs.Changed) { time.Sleep(time.Duration(delay.Swap(0))) }}
		f.use(programjobstest.Open(t, t.TempDir(), opt, programjobs.Config{}))
		var running sync.WaitGroup
		running.Go(func() { _ = f.store.Run(t.Context()) })
		t.Cleanup(func() {
			running.Wait()
			f.close()
		})
		f.step()
		f.submit(1, "", "k")
		due := f.ask("w", ttl).Task.Due
		for range 20 {
			time.Sleep(time.Second)
			f.step()
		}

		delay.Store(int64(freeze + time.Millisecond)) // the commit ends just after the next step has begun
		var submit sync.WaitGroup
		submit.Go(func() { f.submit(2, "", "other") })
		time.Sleep(freeze)
		f.step()
		submit.Wait()
		f.step()

		task, _, err := f.store.TaskTable.Task(t.Context(), jobs.ID{1})
		jobstest.Check(t, err)
		if by := task.Due.Sub(due).Round(time.Second); by != freeze {
			t.Errorf("the deadline has moved by %v, want %v", by, freeze)
		}
	})
}
