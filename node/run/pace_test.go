package run

import (
	"context"
	"testing"
	"time"
)

func TestPace_goes_far_ahead_only_after_many_quick_programs(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel() // so that begin never waits
	for quick, want := range map[int]int{0: 10, 1: 14, 500: 402} {
		var p pace
		p.init(2, maxAhead, 0)
		for range quick {
			p.took(time.Millisecond)
		}
		for range 2 * maxAhead {
			p.begin(ended)
		}
		if got := p.open(); got != want {
			t.Errorf("after %d programs of 1 ms: %d jobs are open, want %d", quick, got, want)
		}
	}
}
