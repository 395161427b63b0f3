package programjobs

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
)

func TestUnclaim_keepsEarlierAttemptsClaimed(t *testing.T) {
	d := &Dispatcher{now: time.Now, claims: map[jobs.ID]claim{}}
	first := replica.Claim{ID: jobs.ID{1}, Attempt: 1}
	second := replica.Claim{ID: jobs.ID{1}, Attempt: 2}
	d.Claim([]replica.Claim{first, second})
	d.unclaim(second)

	granted := d.Claim([]replica.Claim{first, second})
	if granted[0] {
		t.Error("the first attempt was granted twice")
	}
	if !granted[1] {
		t.Error("the second attempt is still claimed")
	}
}
