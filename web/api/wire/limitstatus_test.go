package wire_test

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api/wire"
)

func TestDemand(t *testing.T) {
	rate := jobs.Rate{Count: 3, Per: time.Minute}
	for _, test := range []struct {
		name         string
		running, due int64
		isPaused     bool
		limit        *jobs.KindLimit
		want         int64
	}{
		{"no limit", 2, 5, false, nil, 7},
		{"paused", 2, 5, true, nil, 2},
		{"paused, with a rate", 2, 5, true, &jobs.KindLimit{Rate: rate}, 2},
		{"below the concurrency", 2, 5, false, &jobs.KindLimit{Concurrency: 8}, 7},
		{"above the concurrency", 2, 5, false, &jobs.KindLimit{Concurrency: 4}, 4},
		{"more running than a new limit allows", 6, 0, true, &jobs.KindLimit{Concurrency: 4}, 4},
		{"below the rate", 2, 1, false, &jobs.KindLimit{Rate: rate}, 3},
		{"above the rate", 2, 5, false, &jobs.KindLimit{Rate: rate}, 5},
		{"the rate is lower", 2, 5, false, &jobs.KindLimit{Concurrency: 6, Rate: rate}, 5},
		{"the concurrency is lower", 2, 5, false, &jobs.KindLimit{Concurrency: 4, Rate: rate}, 4},
	} {
		if got := wire.Demand(test.running, test.due, test.isPaused, test.limit); got != test.want {
			t.Errorf("%s: demand = %d, want %d", test.name, got, test.want)
		}
	}
}
