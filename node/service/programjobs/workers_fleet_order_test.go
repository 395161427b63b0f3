package programjobs

import (
	"testing"
	"time"
)

func TestFleetOrder_laterAndIdleWorkersWaitLonger(t *testing.T) {
	const ms = time.Millisecond
	holders := &holderTable{
		byKind:  map[string][]holder{"k": {{workerKey: workerKey{kind: "k", worker: "first"}}}},
		running: map[string]int{"first": 3, "second": 2, "third": 1},
	}
	for _, c := range []struct {
		vacant []string // the last one asks for a job
		want   time.Duration
	}{
		{[]string{"first"}, 0},
		{[]string{"second"}, 0},
		{[]string{"kept"}, 0},
		{[]string{"first", "second"}, 100 * ms},
		{[]string{"first", "second", "third"}, 150 * ms},
		{[]string{"idle"}, 100 * ms},
		{[]string{"first", "idle"}, 150 * ms},
		{[]string{"first", "second", "third", "idle"}, 200 * ms},
	} {
		o := fleetOrder{holders: holders, isKept: map[string]bool{"kept": true}, vacant: map[string][]string{"pool": c.vacant}}
		if got := o.delay(fleetKey{"pool", c.vacant[len(c.vacant)-1]}, "k"); got != c.want {
			t.Errorf("the last of %v waits %v, want %v", c.vacant, got, c.want)
		}
	}
}
