package link

import (
	"testing"
	"time"
)

func TestLinkEnd_isExternalUnlessAProgramMayBeToBlame(t *testing.T) {
	const cancelled = "slurmstepd: error: *** STEP 35.0 ON n1 CANCELLED AT 2026-01-01T00:00:00"
	ssh := func(stderr string) linkEnd { return linkEnd{cause: errClosed, stderr: []byte(stderr)} }
	srun := func(stderr string) linkEnd { return linkEnd{cause: errClosed, stderr: []byte(stderr), isSlurm: true} }
	for name, c := range map[string]struct {
		end  linkEnd
		want bool
	}{
		"silence":                 {linkEnd{cause: errLinkTimeout}, true},
		"silence after a crash":   {linkEnd{cause: errLinkTimeout, hasCrashed: true}, false},
		"reset":                   {ssh("client_loop: send disconnect: Connection reset by peer"), true},
		"far end killed":          {ssh(""), false},
		"scancel":                 {srun(cancelled + " ***\nsrun: error: n1: task 0: Terminated"), true},
		"preemption":              {srun(cancelled + " DUE TO PREEMPTION ***"), true},
		"preemption with a grace": {linkEnd{cause: errClosed, isSlurm: true, isPreempted: true}, true},
		"node failure":            {srun(cancelled + " DUE TO NODE FAILURE, SEE SLURMCTLD LOG FOR DETAILS ***"), false},
		"out of memory":           {srun("slurmstepd: error: Exceeded job memory limit\n" + cancelled), false},
		"step killed":             {srun("srun: error: n1: task 0: Killed\nsrun: Force Terminated StepId=39.0"), false},
		"silent node":             {linkEnd{cause: errLinkTimeout, isSlurm: true}, false},
		"login node lost":         {linkEnd{cause: errLinkTimeout, isSlurm: true, isRouteDown: true}, true},
	} {
		if err := c.end.explain(); IsExternal(err) != c.want {
			t.Errorf("%s: IsExternal(%v) = %v", name, err, !c.want)
		}
	}
}

func TestShowsCrash(t *testing.T) {
	for health, want := range map[string]bool{
		"": false,
		"uptime 9000.5 100.0\nsome avg10=90.00 avg60=50.00\nfull avg10=0.00 avg60=0.10 avg300=0.00 total=5\n": false,
		"uptime 30.5 100.0\n":                                true,
		"full avg10=2.00 avg60=41.00 avg300=9.00 total=5\n":  true,
		"stopped Tl /home/a/workmanager serve-link marker\n": true,
	} {
		if got := hasCrashEvidence(health, time.Hour); got != want {
			t.Errorf("showsCrash(%q) = %v", health, got)
		}
	}
}
