package store

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestIsDiskSlow_needsMostCommitsOfTheLastMinute(t *testing.T) {
	type commits struct {
		count, pages int
		took, pause  time.Duration // the pause follows the last commit
	}
	const fast, slow = time.Millisecond, 260 * time.Millisecond
	for _, tc := range []struct {
		name    string
		history []commits
		want    bool
	}{
		{"no commits", nil, false},
		{"four slow", []commits{{4, 3, slow, 0}}, false},
		{"five slow", []commits{{5, 3, slow, 0}}, true},
		{"at the threshold", []commits{{9, 3, SlowCommit, 0}}, false},
		{"half are slow", []commits{{6, 3, fast, 0}, {6, 3, slow, 0}}, false},
		{"most are slow", []commits{{6, 3, fast, 0}, {7, 3, slow, 0}}, true},
		{"empty commits", []commits{{5, 3, slow, 0}, {100, 0, 0, 0}}, true},
		{"40 MB in 0.5 s", []commits{{9, 10_000, 500 * time.Millisecond, 0}}, false},
		{"40 MB in 2 s", []commits{{9, 10_000, 2 * time.Second, 0}}, true},
		{"idle for 55 s", []commits{{5, 3, slow, 55 * time.Second}}, true},
		{"idle for a minute", []commits{{5, 3, slow, time.Minute}}, false},
		{"fast a minute ago", []commits{{1000, 3, fast, time.Minute}, {5, 3, slow, 0}}, true},
		{"fast again", []commits{{50, 3, slow, 0}, {50, 3, fast, 0}}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s core
				for _, c := range tc.history {
					for range c.count {
						time.Sleep(c.took)
						s.timing.recent.record(c.took, c.pages)
					}
					time.Sleep(c.pause)
				}

				if got := s.IsDiskSlow(); got != tc.want {
					t.Errorf("got %v, want %v", got, tc.want)
				}
			})
		})
	}
}
