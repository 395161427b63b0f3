package pairtest

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/node/service/keys"
)

// Guarantee: credentials.
func TestSchedule_submitsNothingWhileItsOwnerHasNoToken(t *testing.T) {
	err := runUnstartedPair(t, 1, func(p *virtualPair) {
		k := p.useKeys()
		create := func(client string, ttl time.Duration) keys.Token {
			token, _, err := keys.CreateToken(k.dir, keys.Client, client, ttl, time.Now())
			p.must(err)
			return token
		}
		revoked := create("revoked", 0)
		create("expired", time.Second)
		p.x.replaceDisk()
		p.y.replaceDisk()
		p.settle()

		for _, owner := range []string{"revoked", "expired", ""} { // "" is from before the nodes had keys
			_, _, err := p.x.tasks.Cron.Set(p.ctx, owner, "s", cron.Spec{Cron: "@hourly", Zone: "UTC", CatchUp: cron.DefaultCatchUp, Kind: "of-" + owner})
			p.must(err)
		}
		jobsOf := func(owner string) int64 {
			totals, err := p.y.store.Browser.Totals(p.ctx, jobs.Filter{Kind: "of-" + owner})
			p.must(err)
			return totals.Of("")
		}
		operator := p.newClient(k, p.x, p.y)
		failing := func() int {
			status, err := operator.Status(p.ctx)
			p.must(err)
			return len(status.FailingSchedules)
		}

		p.must(keys.RevokeToken(k.dir, revoked.ID))
		p.sleep(30 * time.Second) // until both nodes have reread their tokens
		p.x.setClock(time.Hour)
		p.y.setClock(time.Hour)
		p.sleep(30 * time.Second)
		p.require(jobsOf("revoked") == 0 && jobsOf("expired") == 1 && jobsOf("") == 1, "got %d, %d and %d jobs", jobsOf("revoked"), jobsOf("expired"), jobsOf(""))
		status, err := p.y.tasks.Cron.Get(p.ctx, "revoked", "s")
		p.must(err)
		p.require(failing() == 1 && strings.Contains(status.Problem, "client revoked has no token"), "%d schedules are failing; the problem is %q", failing(), status.Problem)

		create("revoked", 0)
		p.await("the missed slot runs, and the alert ends", func() bool { return jobsOf("revoked") == 1 && failing() == 0 })
	})
	if err != nil {
		t.Error(err)
	}
}
