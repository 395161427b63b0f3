package e2e

import (
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

func TestCelery_sendsTasksAsJobs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	site := newCelerySite(t, "SITE_BINARY="+binary)
	_, _, clients := closedNode(t, "web")
	c := clients["web"]
	site.env = append(site.env, "WORKMANAGER_NODE="+c.URLs[0], "WORKMANAGER_TOKEN="+c.Token, "WORKMANAGER_CA="+c.CAFile)
	site.unittest("test_sending")
}

func TestCelery_sendsGroupsInBatches(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.url("")).unittest("test_groups")
}

func TestCelery_killedNodeNeitherLosesNorDoublesATask(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	site := newCelerySite(t)
	p := newPair(t, "--workers", "0")
	site.env = append(site.env, p.nodeVariable())
	sender := site.start("", "-m unittest test_failover")
	sender.awaitText("sending")
	p.a.kill()
	writeText(t, filepath.Join(site.dir, "killed"), "")
	if code := sender.wait(celeryTimeout); code != 0 {
		t.Errorf("exit code %d:\n%s", code, tail(sender.log.String(), 20_000))
	}
}
