package status

import (
	"testing"
	"time"
)

func TestRateMeter(t *testing.T) {
	var m rateMeter
	for i, c := range []struct {
		count   int64
		copying bool
		want    float64
	}{{100, false, 0}, {150, false, 10}, {20, false, 0}, {9000, true, 0}, {9005, false, 1}} {
		if got := m.add(time.Unix(int64(5*i), 0), c.count, c.copying); got != c.want {
			t.Errorf("sample %d: rate %v, want %v", i, got, c.want)
		}
	}
}
