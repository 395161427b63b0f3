package programjobs

import (
	"testing"

	"workmanager/jobs/space"
)

func TestReserveSpace_leavesThePeersMargin(t *testing.T) {
	const limit = 1600
	for name, c := range map[string]struct {
		stored, n int64
		want      bool
	}{
		"up to the margin":      {1000, 500, true},
		"into the margin":       {1000, 501, false},
		"no file in the margin": {1550, 0, true},
		"alone":                 {0, limit, true},
		"alone and too large":   {0, limit + 1, false},
	} {
		var p peerView
		p.report.Room = limit - c.stored
		if _, got := p.reserveSpace(c.n, c.stored, space.NewJob); got != c.want {
			t.Errorf("%s: got fits = %v, want %v", name, got, c.want)
		}
	}
}
