package runner

import (
	"testing"
	"time"
)

func TestWindow_followsTheWorkers(t *testing.T) {
	w := newWindow(1, maxLookahead, forWorkers)
	for _, step := range []struct{ queued, submitted, times, want int }{
		{queued: 0, submitted: 10, times: 5, want: minShared}, // the uploads are slow, not the window small
		{queued: 0, submitted: maxShared, times: 4, want: minShared + 4*lowQueued},
		{queued: 0, submitted: maxShared, times: 100, want: maxShared},
		{queued: 1000, submitted: maxShared, times: 1000, want: minShared},
	} {
		for range step.times {
			w.Adapt(step.queued, step.submitted)
		}
		if got := w.limit(); got != step.want {
			t.Errorf("after %+v the limit is %d", step, got)
		}
	}
}

func TestWindow_growsOnlyAfterManyQuickPrograms(t *testing.T) {
	for quick, want := range map[int]int{0: 10, 1: 14, 500: 802} {
		w := newWindow(2, maxLookahead, forNetwork)
		for range quick {
			w.observe(time.Millisecond)
		}
		if got := w.limit(); got != want {
			t.Errorf("after %d programs of 1 ms the limit is %d, want %d", quick, got, want)
		}
	}
}

func TestDivideOpenFiles_lowersSlots(t *testing.T) {
	for _, tc := range []struct{ wanted, limit, want int }{{8, 1024, 8}, {1000, 1024, 98}, {50, 64, 2}, {4, 20, 1}} {
		if got, _ := divideOpenFiles(tc.wanted, tc.limit); got != tc.want {
			t.Errorf("%d slots with %d files: got %d, want %d", tc.wanted, tc.limit, got, tc.want)
		}
	}
}
