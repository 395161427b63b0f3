//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// Guarantee: ec2.
func TestFleet_reportsARefusalAndReplacesAWorkerWithASpotNotice(t *testing.T) {
	tier.Long(t)
	needSandbox(t)

	// The quota comes first, since newClosedPair submits a job, for which a worker may be launched.
	fake, endpoint := fakeEC2(t)
	fake.SetVCPUQuotas(0, 0)
	pair := newClosedPair(t, slices.Concat(ec2Flags, []string{"--max-workers", "2", "--spot"})...)
	p := &ec2Pair{closedPair: pair, guests: harness.StartGuests(t, endpoint, ec2Hurry, nil)}
	p.startUpperRun(1, "600")

	// The commands ask node b, which follows.
	for _, args := range [][]string{{"status", "--check"}, {"doctor"}} {
		harness.PollEvery(t, 2*time.Second, fleetTimeout, args[0]+" gives EC2's reason", func() string {
			c := harness.Launch(t, args[0], p.as("operator", args...)...)
			c.Wait(time.Minute)
			if out := c.Out.String(); !strings.Contains(out, "the account's quota (MaxSpotInstanceCountExceeded)") {
				return out
			}
			return ""
		})
	}
	metrics, err := p.b.AskTLS(http.MethodGet, "/metrics", "", p.made.Tokens["operator"])
	jobstest.Check(t, err)
	if want := `workmanager_fleet_refused_jobs{code=`; !strings.Contains(string(metrics.Body), want) {
		t.Errorf("the metrics lack %s", want)
	}

	fake.SetVCPUQuotas(8, 8)
	interruptAndAwaitReplacement(t, fake, p.busy())
}

// interruptAndAwaitReplacement gives a busy worker a Spot notice, and requires a second instance while it runs.
func interruptAndAwaitReplacement(t *testing.T, fake *ec2test.EC2, busy *harness.Guest) {
	t.Helper()
	launches := len(fake.All())
	busy.Interrupt()
	harness.PollSlowly(t, time.Minute, "a replacement is launched", func() string {
		if len(fake.All()) == launches {
			return fmt.Sprintf("%d instances are alive", len(fake.Alive()))
		}
		return ""
	})
	if log := busy.Read("log"); !strings.Contains(log, "Spot notice") || strings.Contains(log, "worker stopped") {
		t.Errorf("the worker has no notice, or has stopped before its replacement was launched:\n%s", harness.Tail(log, 2000))
	}
}
