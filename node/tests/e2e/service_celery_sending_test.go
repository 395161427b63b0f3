//go:build linux

package e2e

import (
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_sendsTasksAsJobs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	site := newCelerySite(t, "SITE_BINARY="+harness.Binary)
	_, _, clients := harness.StartClosedNode(t, "web")
	c := clients["web"]
	site.env = append(site.env, "WORKMANAGER_NODE="+c.URLs[0], "WORKMANAGER_TOKEN="+c.Token, "WORKMANAGER_CA="+c.CAFile)
	site.unittest("test_sending")
}

// Guarantee: hung-nodes.
func TestCelery_sendOfOneSecondPassesASilentNode(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	site := newCelerySite(t)
	_, _, clients := harness.StartClosedNode(t, "web")
	c := clients["web"]
	site.env = append(site.env, "WORKMANAGER_NODE="+c.URLs[0], "WORKMANAGER_TOKEN="+c.Token, "WORKMANAGER_CA="+c.CAFile)
	site.unittest("test_silent")
}

func TestCelery_sendsGroupsInBatches(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_groups")
}

func TestCelery_killedNodeNeitherLosesNorDoublesATask(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	site := newCelerySite(t)
	p := newPair(t, "--workers", "0")
	site.env = append(site.env, p.nodeVariable())
	sender := site.start("", "-m unittest test_failover")
	sender.AwaitText("sending")
	p.a.Kill()
	harness.WriteText(t, filepath.Join(site.dir, "killed"), "")
	if code := sender.Wait(celeryTimeout); code != 0 {
		t.Errorf("exit code %d:\n%s", code, harness.Tail(sender.Log.String(), 20_000))
	}
}
