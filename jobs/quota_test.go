package jobs_test

import (
	"testing"

	"workmanager/jobs"
)

func TestQuotaUsage_fullTableStillAdmitsANewCaller(t *testing.T) {
	const quota jobs.Quota = 400
	var usage jobs.QuotaUsage
	fill := func(caller string) (n int) {
		for usage.Acquire(quota, caller) {
			n++
		}
		return n
	}
	if ann, operator, bob := fill("ann"), fill(""), fill("bob"); ann != 100 || operator != 300 || bob != 4 {
		t.Errorf("a client got %d, the operator %d and a late client %d", ann, operator, bob)
	}
	for range 10 {
		usage.Release("ann")
	}
	if n := fill("bob"); n != 6 {
		t.Errorf("got %d entries after 10 were released", n)
	}
}

func TestFairShare_smallDemandsAreMetInFull(t *testing.T) {
	for want, demands := range map[int]map[string]int{
		100: {"a": 30, "b": 70},
		90:  {"a": 10, "b": 500},
		45:  {"a": 10, "b": 60, "c": 500},
	} {
		if got := jobs.FairShare(100, demands); got != want {
			t.Errorf("FairShare(100, %v) = %d, want %d", demands, got, want)
		}
	}
}
