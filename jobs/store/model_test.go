package store_test

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/internal/storetest"
)

// TestModel drives stores at random over restarts and compares every answer,
// every row and every number with a model in memory.
func TestModel(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	for seed := range uint64(tier.Repeats(2, 8)) {
		d := newDriver(t, storetest.FastDir(t), "", seed)
		d.expires = true
		for range 4 {
			if err := d.open(); err != nil {
				t.Fatalf("seed %d: Open() = %v", seed, err)
			}
			if seed%2 == 1 {
				d.s.LimitCache()
			}
			d.check()
			for i := range 60 {
				if err := d.step(); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, i, err)
				}
				if t.Failed() {
					t.Fatalf("seed %d, step %d", seed, i)
				}
			}
			d.check()
			if got := d.s.Head(); got != d.lseq {
				t.Errorf("seed %d: Head() = %d, the last change was %d", seed, got, d.lseq)
			}
			if err := d.s.Close(); err != nil {
				t.Fatalf("seed %d: Close() = %v", seed, err)
			}
			d.now = d.now.Add(-time.Second) // the clock was wrong and is set back at the restart
		}
	}
}
