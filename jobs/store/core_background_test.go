package store

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/store/internal/datadir"
)

func TestChangeInBackground_restsUnlessItMustHurry(t *testing.T) {
	for name, c := range map[string]struct {
		freeBytes, arrivals int64 // the jobs arrive during each commit
		commitTime          time.Duration
		sizes               []int
		rests               int
	}{
		"few new jobs": {1 << 30, 10, time.Millisecond, []int{32, 32, 32, 32, 32}, 4},
		"a slow disk":  {1 << 30, 10, 30 * time.Millisecond, []int{32, 60, 60, 8}, 0},
		"a flood":      {1 << 30, 80, time.Millisecond, []int{32, 68, 60}, 0},
		"a full disk":  {100 << 20, 0, time.Millisecond, []int{160}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stat := func(string) (disk.Space, error) { return disk.Space{Free: c.freeBytes, Total: 16 << 30}, nil }
				s, err := Open(t.Context(), t.TempDir(), Options{Node: "a", StatDisk: stat})
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				var running sync.WaitGroup
				defer running.Wait()
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				running.Go(func() { _ = s.Run(ctx) })
				synctest.Wait()

				var sizes []int
				began := time.Now()
				_, err = s.changeInBackground(ctx, make([]int64, 160), func(_ *writer, rows []int64) (int, error) {
					sizes = append(sizes, len(rows))
					s.inserted.Add(c.arrivals)
					time.Sleep(c.commitTime)
					return len(rows), nil
				})
				rests := int(time.Since(began)/c.commitTime) - len(sizes)
				if err != nil || !slices.Equal(sizes, c.sizes) || rests != c.rests {
					t.Errorf("commits of %v rows with %d rests, and error %v; want %v with %d", sizes, rests, err, c.sizes, c.rests)
				}
			})
		})
	}
}

func TestYieldToReader_pausesOnlyIfRoomIsShortAndAReaderHoldsTheWAL(t *testing.T) {
	for _, c := range []struct {
		roomInRows        int64
		hasReader         bool
		rows              int
		truncates, pauses bool
	}{
		{roomInRows: 1000, hasReader: true, rows: 100},
		{roomInRows: BackgroundRows, hasReader: true, rows: BackgroundRows},
		{roomInRows: 5, rows: 100, truncates: true},
		{roomInRows: 5, hasReader: true, rows: 1, pauses: true},
		{roomInRows: 0, hasReader: true, rows: 1, pauses: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			walBytes := func() int64 { return datadir.FileSize(dir, datadir.Database+"-wal") }
			stat := func(string) (disk.Space, error) {
				volume := disk.Space{Total: 1 << 30}
				volume.Free = volume.Reserve() + walBytes() + c.roomInRows*walBytesPerRow
				return volume, nil
			}
			s := jobstest.Must(Open(ctx, dir, Options{Node: "a", StatDisk: stat}))
			defer s.Close()

			if c.hasReader {
				reader := jobstest.Must(s.read.QueryContext(ctx, "SELECT name FROM sqlite_schema"))
				defer reader.Close()
				reader.Next()
			}
			jobstest.Check(t, s.Replica.SetPeer(ctx, "b", "", ""))

			began := time.Now()
			rows := s.yieldToReader(ctx, 100)
			hasPaused := time.Since(began) >= truncateInterval
			if rows != c.rows || (walBytes() == 0) != c.truncates || hasPaused != c.pauses {
				t.Errorf("%+v: got %d rows after %v, and a WAL of %d bytes", c, rows, time.Since(began), walBytes())
			}
		})
	}
}
