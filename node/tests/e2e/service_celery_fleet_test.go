//go:build linux

package e2e

import (
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_fleetGoesFromZeroWorkersToZero(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	site := newCelerySite(t)
	f := newProcessFleet(t, nil, "--max-workers", "1")
	harness.WriteText(t, filepath.Join(f.dir, "app", "start.sh"), "#!/bin/sh\n"+
		"export SITE_DIRECTORY="+shellWord(site.dir)+" PYTHONPATH="+shellWord(site.dir)+"\n"+
		"exec "+shellWord(site.python)+" -m celery -A test_fleet worker -c 2\n")
	f.operate("workmanager program add app --serves celery.celery,celery-revoked --slots 2 --per-process 2 --as web --with app -- sh app/start.sh")
	if n := f.launches(); n != 0 {
		t.Fatalf("%d workers were launched before the first task", n)
	}

	site.env = append(site.env, "WORKMANAGER_NODE="+f.nodes, "WORKMANAGER_TOKEN="+f.made.Tokens["web"],
		"WORKMANAGER_CA="+filepath.Join(f.keys, "ca.crt"))
	site.unittest("test_fleet")
	f.awaitNoWorkers()
}
