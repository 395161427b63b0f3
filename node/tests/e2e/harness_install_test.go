//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// .ci/install runs with a table of its own, and with installers that record their calls.
func TestHarness_installFallsBackCachesAndNamesAMissingTool(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "timeout")
	dir := t.TempDir()
	for name, text := range map[string]string{
		"install":    harness.ReadText(t, jobstest.Path(".ci/install")),
		"tools":      "wm-found npm found\nwm-found conda found\nwm-absent npm absent\n",
		"npm":        "#!/bin/sh\necho npm >>calls; exit 1",
		"micromamba": "#!/bin/sh\necho conda >>calls; mkdir -p \"$5/bin\"; touch \"$5/bin/wm-found\"",
		"sleep":      "#!/bin/sh",
	} {
		if err := harness.WriteExecutable(filepath.Join(dir, name), []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		args        []string
		fails       bool
		says, calls string
	}{
		{[]string{"wm-found"}, false, "PATH=" + dir + "/cache/", "npm conda"},
		{nil, true, "cannot install wm-absent", "npm conda npm npm npm"},
	} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "install"), step.args...)
		cmd.Dir = dir
		cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin", "XDG_CACHE_HOME=" + dir + "/cache"}
		out, err := cmd.CombinedOutput()
		if (err != nil) != step.fails || !strings.Contains(string(out), step.says) {
			t.Errorf("install %v: %v, want %q in:\n%s", step.args, err, step.says, out)
		}
		calls, err := os.ReadFile(filepath.Join(dir, "calls"))
		if got := strings.Join(strings.Fields(string(calls)), " "); got != step.calls {
			t.Errorf("install %v: calls so far %q, %v, want %q", step.args, got, err, step.calls)
		}
	}
}

func TestHarness_installReplacesAnOldNodeJS(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "timeout")
	for version, want := range map[string]bool{"v8.17.0": true, "v24.11.0": true, "v26.10.0": false} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			"node":       "echo " + version,
			"npm":        "",
			"micromamba": `mkdir -p "$5/bin"; touch "$5/bin/node" "$5/bin/npm"`,
		} {
			if err := harness.WriteExecutable(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text)); err != nil {
				t.Fatal(err)
			}
		}

		cmd := exec.CommandContext(t.Context(), jobstest.Path(".ci/install"), "node,npm")
		cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin", "XDG_CACHE_HOME=" + dir + "/cache"}
		out, err := cmd.CombinedOutput()
		if got := strings.Contains(string(out), "PATH="+dir+"/cache/"); err != nil || got != want {
			t.Errorf("Node.js %s: got replaced %t, %v, want %t:\n%s", version, got, err, want, out)
		}
	}
}
