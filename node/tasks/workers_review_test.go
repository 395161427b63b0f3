package tasks

import (
	"testing"
	"time"

	"workmanager/jobs"
)

func TestIsWitness(t *testing.T) {
	before, after := recordEpoch.Add(-time.Minute), recordEpoch.Add(time.Minute)
	for _, c := range []struct {
		name string
		try  jobs.Try
		want bool
	}{
		{"another worker's success", jobs.Try{Worker: "other", At: after}, true},
		{"the worker's own", jobs.Try{Worker: "w", At: after}, false},
		{"completed after a lost attempt", jobs.Try{Worker: "other", At: after, Error: "the lease expired"}, false},
		{"ended before the failures", jobs.Try{Worker: "other", At: before, Secs: 59}, false},
		{"began before the failures", jobs.Try{Worker: "other", At: before, Secs: 61}, true},
	} {
		task := &jobs.Task{Tries: []jobs.Try{c.try}}
		if got := isWitness(task, recordKey{worker: "w"}, &streak{since: recordEpoch}); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
