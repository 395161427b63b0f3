package hosts

import (
	"testing"
	"time"
)

func TestBlame_failureCountsOnlyAfterASuccessElsewhere(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	var f outageFilter
	expect := func(seconds int64, want bool) {
		t.Helper()
		if got := f.countsAgainst("h1", at(seconds)); got != want {
			t.Errorf("the failure at %d s counts: %v, want %v", seconds, got, want)
		}
	}
	expect(1, false)
	f.addSuccess(at(2))
	expect(3, true)
	f.addSuccess(at(1)) // it began before the outage
	expect(4, false)
	f.addSuccess(at(5))
	expect(6, true)
}
