//go:build linux

package e2e

import (
	"net/http"
	"regexp"
	"strconv"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/internal/exec"
	"workmanager/node/tests/e2e/harness"
)

func TestNode_limitsItsHeapToTwoThirdsOfItsMemory(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	check := func(t *testing.T, want int64, prefix ...string) {
		t.Helper()
		n := harness.StartNode(t, t.TempDir(), prefix, "--workers", "0")
		metrics := n.Must(http.StatusOK, "GET", "/metrics", nil)
		sample := regexp.MustCompile(`(?m)^go_gc_gomemlimit_bytes (\S+)$`).FindStringSubmatch(string(metrics.Body))
		if sample == nil {
			t.Fatal("the metrics lack go_gc_gomemlimit_bytes")
		}

		got, err := strconv.ParseFloat(sample[1], 64)
		jobstest.Check(t, err)
		if got != float64(want) {
			t.Errorf("got a limit of %.0f bytes, want %d", got, want)
		}
	}

	t.Run("the machine", func(t *testing.T) { check(t, exec.MachineMemory()*2/3, "env", "-u", "GOMEMLIMIT") })
	t.Run("GOMEMLIMIT", func(t *testing.T) { check(t, 700<<20, "env", "GOMEMLIMIT=700MiB") })
	t.Run("a container", func(t *testing.T) {
		check(t, 512<<20, "env", "-u", "GOMEMLIMIT", "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, memoryCgroup(t, "768M"))
	})
}
