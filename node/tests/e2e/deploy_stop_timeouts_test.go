//go:build linux

package e2e

import (
	"regexp"
	"testing"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client/workloop"
)

// An instance's unit is not listed, since a worker with --ec2 has no grace.
//
// Guarantee: deployment.
func TestDeploy_stopTimeoutsAllowForTheGraceAndTheKill(t *testing.T) {
	t.Parallel()
	const afterKill = 15 * time.Second // for the last reports, and a node's hand-over
	stopTimeout := regexp.MustCompile(`(?:TimeoutStopSec=|stop_grace_period: |terminationGracePeriodSeconds: |--stop-timeout )(\d+)`)
	ownGrace := regexp.MustCompile(`- --shutdown-timeout=(\w+)`)

	for _, name := range []string{
		"scripts/workmanager.service",
		"scripts/container/compose.yaml",
		"scripts/container/kubernetes.yaml",
		"scripts/container/kubernetes-worker.yaml",
		"web/docs/install.md",
		"web/docs/workers.md",
	} {
		text := harness.ReadText(t, jobstest.Path(name))
		grace := workloop.DefaultShutdownTimeout
		if m := ownGrace.FindStringSubmatch(text); m != nil {
			grace = jobstest.Must(time.ParseDuration(m[1]))
		}

		timeouts := stopTimeout.FindAllStringSubmatch(text, -1)
		if len(timeouts) == 0 {
			t.Errorf("%s sets no stop timeout", name)
		}
		for _, m := range timeouts {
			if want := grace + command.DefaultGrace + afterKill; jobstest.Must(time.ParseDuration(m[1]+"s")) < want {
				t.Errorf("%s has %s, want at least %v", name, m[0], want)
			}
		}
	}
}
