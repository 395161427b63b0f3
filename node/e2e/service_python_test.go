//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
)

// TestClients_python runs the tests of gathered submits, headers, contexts, logging, asyncio, signals, forks and FakeClient.
func TestClients_python(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3")
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	cmd := exec.CommandContext(t.Context(), "python3", "-B", "testdata/clients/client_test.py")
	cmd.Env = append(os.Environ(), "WORKMANAGER_NODE="+n.URL(""), "PYTHONPATH=../../web/clients")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
