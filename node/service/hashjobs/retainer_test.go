package hashjobs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/store"
)

func TestExpire_deletesEarlyOnlyWhatExceedsTheShareAndTheMinimum(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	const hours, jobsPerHour = 40, 100 // the share holds about 15 hours
	for name, c := range map[string]struct {
		diskBytes, limit   int64
		minimum            time.Duration
		minHours, maxHours int64
	}{
		"no minimum":     {3 << 20, 0, 0, hours, hours},
		"a large disk":   {1 << 30, 0, time.Hour, hours, hours},
		"a small disk":   {3 << 20, 0, time.Hour, 8, 22},
		"a size limit":   {1 << 30, 1 << 20, time.Hour, 5, 25},
		"a long minimum": {3 << 20, 0, 30 * time.Hour, 30, 31},
	} {
		t.Run(name, func(t *testing.T) {
			var minutes atomic.Int64
			start := time.Now()
			q := openQueue(t, t.TempDir(), func(o *store.Options, cfg *Config) {
				o.Now = func() time.Time { return start.Add(time.Duration(minutes.Load()) * time.Minute) }
				o.StatDisk = func(string) (disk.Space, error) { return disk.Space{Free: c.diskBytes, Total: c.diskBytes}, nil }
				o.Limits = jobs.DefaultLimits()
				o.Limits.StoreBytes = c.limit
				o.DSN += "&_pragma=wal_autocheckpoint(20)"
				cfg.Now, cfg.MinRetention = o.Now, c.minimum
			})
			jobstest.Enqueue(t, q, 1, 0) // stays open
			for range hours {
				if _, err := q.Cancel(t.Context(), jobstest.Enqueue(t, q, jobsPerHour, 0), false, jobs.AckDefault); err != nil {
					t.Fatal(err)
				}
				for range 3 {
					minutes.Add(20)
					if err := q.Expire(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
			}
			counts := q.store.JobTable.Counts()
			if kept := counts.Cancelled / jobsPerHour; kept < c.minHours || kept > c.maxHours || counts.Open != 1 {
				t.Errorf("%d hours and %d open jobs are kept, want %d to %d hours and 1 job; %+v", kept, counts.Open, c.minHours, c.maxHours, q.store.JobTable.Usage())
			}
		})
	}
}

func TestExpire_keepsThePartOfAnOldBurstThatFits(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	var days atomic.Int64
	q := openQueue(t, t.TempDir(), func(o *store.Options, cfg *Config) {
		o.Now = func() time.Time { return time.Now().AddDate(0, 0, int(days.Load())) }
		o.StatDisk = func(string) (disk.Space, error) { return disk.Space{Free: 3 << 20, Total: 3 << 20}, nil }
		cfg.Now, cfg.MinRetention = o.Now, time.Hour
	})
	for range 30 {
		if _, err := q.Cancel(t.Context(), jobstest.Enqueue(t, q, 100, 0), false, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
	}
	days.Store(10)
	for range 40 {
		if err := q.Expire(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if u := q.store.JobTable.Usage(); u.Used > u.Share || u.Used < u.Share*4/5 {
		t.Errorf("the database uses %d bytes, want just under its share of %d", u.Used, u.Share)
	}
}

func TestExpire_shrinksTheFile(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the release of pages has a time limit
		var years atomic.Int64
		q := openQueue(t, t.TempDir(), func(o *store.Options, cfg *Config) {
			o.Now = func() time.Time { return time.Now().AddDate(int(years.Load()), 0, 0) }
			o.StatDisk = func(string) (disk.Space, error) { return disk.Space{Free: 3 << 20, Total: 3 << 20}, nil }
			o.DSN += "&_pragma=wal_autocheckpoint(20)"
			cfg.Now = o.Now
		})
		if _, err := q.Cancel(t.Context(), jobstest.Enqueue(t, q, 2000, 0), false, jobs.AckDefault); err != nil {
			t.Fatal(err)
		}
		before := q.store.JobTable.Usage().Used
		years.Store(1)
		if err := q.Expire(t.Context()); err != nil {
			t.Fatal(err)
		}
		if u := q.store.JobTable.Usage(); u.Used+u.Reusable > before/2 {
			t.Errorf("the file has %d bytes, want at most half of %d", u.Used+u.Reusable, before)
		}
	})
}
