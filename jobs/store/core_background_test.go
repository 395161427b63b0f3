package store

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/disk"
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
		"a full disk":  {0, 0, time.Millisecond, []int{160}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stat := func(string) (disk.Space, error) { return disk.Space{Free: c.freeBytes, Total: 1 << 30}, nil }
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
