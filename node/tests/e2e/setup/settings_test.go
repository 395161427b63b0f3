//go:build linux

package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

func TestDeploy_workersAreOmittedUnlessGivenOrSaved(t *testing.T) {
	tier.Soak(t)
	// The script prints WORKMANAGER_WORKERS during the worker test and afterwards.
	const script = `
		. ./setup/flags.sh; . ./setup/settings.sh; . ./lib.sh
		node_field() { :; }; price() { :; }
		default_types=c7a.large tmp=$0
		read_flags --state "$0" --ssh-cidr 203.0.113.7/32 "$@"
		settle_flags
		save node_workers "$node_workers"
		: >"$tmp/set"
		for phase in worker_test final; do
			config a b | grep ^WORKMANAGER_WORKERS= || echo omitted
		done`
	for _, c := range []struct{ name, saved, flags, want string }{
		{"new", "", "", "omitted\nomitted\n"},
		{"of 0.11.0", "node_workers=0\n", "", "0\n0\n"},
		{"none", "", "--node-workers 0", "0\n0\n"},
		{"two", "", "--node-workers 2", "0\n2\n"},
	} {
		state := t.TempDir()
		if err := os.WriteFile(filepath.Join(state, "settings"), []byte(c.saved), 0o600); err != nil {
			t.Fatal(err)
		}
		for run, flags := range []string{c.flags, ""} {
			cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script, state}, strings.Fields(flags)...)...)
			cmd.Dir = jobstest.Path("scripts")
			out, err := cmd.CombinedOutput()
			if got := strings.ReplaceAll(string(out), "WORKMANAGER_WORKERS=", ""); err != nil || got != c.want {
				t.Errorf("%s, run %d: got %q, %v; want %q", c.name, run+1, got, err, c.want)
			}
		}
	}
}
