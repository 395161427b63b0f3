package sync

import (
	"testing"
	"time"
)

func TestTargetFloor_followsTheLaterWishAndTheLongerMinimum(t *testing.T) {
	// All figures are ages in minutes, and 0 means none. The retention is 60.
	for name, c := range map[string]struct{ minimum, peerMinimum, wish, peerWish, want time.Duration }{
		"no minimum":                      {0, 10, 20, 20, 60},
		"no minimum at the peer":          {10, 0, 20, 0, 60},
		"no wish":                         {10, 10, 0, 0, 60},
		"a wish here":                     {10, 10, 20, 30, 20},
		"a wish of the peer":              {10, 10, 0, 30, 30},
		"a wish beyond the retention":     {10, 10, 90, 0, 60},
		"a longer minimum here":           {25, 10, 0, 5, 25},
		"a longer minimum at the peer":    {10, 25, 5, 0, 25},
		"a peer whose clock is far ahead": {10, 10, 0, -500, 10},
		"a minimum beyond the retention":  {10, 90, 5, 0, 90},
	} {
		x := newShelved("a", 1, new(clock).now)
		ago := func(minutes time.Duration) time.Time {
			if minutes == 0 {
				return time.Time{}
			}
			return stateEpoch.Add(-minutes * time.Minute)
		}
		x.minRetention = c.minimum * time.Minute
		x.WantFloor(ago(c.wish))
		x.core.peer.load = Load{MinRetention: c.peerMinimum * time.Minute, WantedFloor: ago(c.peerWish)}
		if got := x.TargetFloor(); !got.Equal(ago(c.want)) {
			t.Errorf("%s: the target is %v old, want %v", name, stateEpoch.Sub(got), c.want*time.Minute)
		}
	}
}
