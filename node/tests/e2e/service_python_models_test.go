//go:build linux

package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestClients_pydanticModelsHaveFixedForms(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	python := needTool(t, "WORKMANAGER_E2E_FASTAPI")
	harness.Launch(t, "models", "env", "PYTHONPATH="+jobstest.Path("web/clients"),
		python, "-B", jobstest.Path("node/tests/e2e/testdata/clients/client_models.py")).MustSucceed()
}

func TestClients_modelsArriveEqualOrTheLostFieldIsNamed(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	python := needTool(t, "WORKMANAGER_E2E_FASTAPI")

	dir := t.TempDir()
	harness.WriteText(t, filepath.Join(dir, "released.py"), releasedLibrary(t, lastRelease, ".py"))
	harness.Launch(t, "fields", "env", "PYTHONPATH="+jobstest.Path("web/clients")+":"+dir,
		python, "-B", jobstest.Path("node/tests/e2e/testdata/clients/client_fields.py")).MustSucceed()
}

func TestDocs_fastAPIServiceRetriesAFailedOrder(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	python := needTool(t, "WORKMANAGER_E2E_FASTAPI")
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")

	dir := t.TempDir()
	harness.WriteText(t, filepath.Join(dir, "service.py"), sourceFiles(t, jobstest.Path("web/docs/fastapi.md"))["service.py"])
	path := "PYTHONPATH=" + jobstest.Path("web/clients") + ":" + dir
	harness.Launch(t, "resend", "env", "WORKMANAGER_NODE="+n.URL(""), path,
		python, "-B", jobstest.Path("node/tests/e2e/testdata/clients/check_fastapi_page.py")).MustSucceed()
}

// typeErrorLine matches an error of mypy or pyright in calls.py, and captures its line number.
var typeErrorLine = regexp.MustCompile(`calls\.py:(\d+)(?::|:\d+ -) error`)

func TestClients_typeCheckersRejectOnlyWrongAwaitableCalls(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	python := needTool(t, "WORKMANAGER_E2E_FASTAPI")
	pyright := filepath.Join(needTool(t, "WORKMANAGER_E2E_PYRIGHT"), "node_modules/.bin/pyright")

	dir := t.TempDir()
	calls := harness.ReadText(t, "testdata/clients/client_types.py")
	harness.WriteText(t, filepath.Join(dir, "calls.py"), calls)
	harness.WriteText(t, filepath.Join(dir, "workmanager.py"), harness.ReadText(t, jobstest.Path("web/clients/workmanager.py")))

	var want []string
	for i, line := range strings.Split(calls, "\n") {
		if strings.HasSuffix(line, "# error") {
			want = append(want, strconv.Itoa(i+1))
		}
	}

	for name, argv := range map[string][]string{
		"mypy":    {python, "-m", "mypy", "--strict", "--cache-dir", "/dev/null", "calls.py"},
		"pyright": {pyright, "--pythonpath", python, "calls.py"},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
			cmd.Dir = dir
			out, err := cmd.CombinedOutput() // it fails because of the wrong calls

			var got []string
			for _, m := range typeErrorLine.FindAllStringSubmatch(string(out), -1) {
				got = append(got, m[1])
			}
			if got = slices.Compact(got); !slices.Equal(got, want) {
				t.Errorf("errors in lines %v, want %v: %v\n%s", got, want, err, out)
			}
		})
	}
}
