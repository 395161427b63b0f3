//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestClients_packagesInstallAndRunAJob uses each package outside the checkout.
//
// Guarantee: applications.
func TestClients_packagesInstallAndRunAJob(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const python = "/usr/bin/python3"
	harness.Need(t, false, "git", "npm")
	if err := exec.CommandContext(t.Context(), python, "-c", "import setuptools, pip, wheel").Run(); err != nil {
		t.Skipf("needs %s with pip, setuptools and wheel: %v", python, err)
	}
	tools := os.Getenv("WORKMANAGER_E2E_NPM")
	if tools == "" {
		t.Skip("set WORKMANAGER_E2E_NPM to a directory with the npm packages of .ci/tools")
	}
	dist := t.TempDir()
	harness.OutputIn(t, jobstest.Path(), `scripts/packaging/clients.sh "$1" v1.2.3-rc.1`, dist)
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	examples := jobstest.Path("node/tests/e2e/testdata/clients/installed")

	harness.OutputIn(t, dist, `mkdir -p repo/web; cp -R "$1" repo/web; cd repo
		git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -q -m test`, jobstest.Path("web/clients"))
	wheel := filepath.Join(dist, "workmanager-1.2.3rc1-py3-none-any.whl")
	for name, source := range map[string]string{
		"wheel": wheel,
		"git":   "git+file://" + dist + "/repo#subdirectory=web/clients",
	} {
		t.Run(name, func(t *testing.T) {
			got := harness.OutputIn(t, t.TempDir(), `"$1" -m pip install -q --no-index --no-build-isolation --target site "$2"
				ls site/workmanager/py.typed site/workmanager_django/management/commands/workmanager_worker.py >&2
				cp "$3/app.py" .; PYTHONPATH=site WORKMANAGER_NODE=$4 "$1" app.py`, python, source, examples, n.URL(""))
			if got != "HELLO" {
				t.Errorf("the job's output is %q, want HELLO", got)
			}
		})
	}

	t.Run("tag_stamps_the_exposed_version", func(t *testing.T) {
		got := harness.OutputIn(t, t.TempDir(), `PYTHONPATH=$2 "$1" -c 'import workmanager; print(workmanager.__version__)'
			tar -xzf "$3"/workmanager-1.2.3-rc.1.tgz
			node -p 'require("./package").VERSION'
			node -e 'import("./package/workmanager.mjs").then((m) => console.log(m.VERSION))'`, python, wheel, dist)
		if want := "1.2.3rc1\n1.2.3-rc.1\n1.2.3-rc.1"; got != want {
			t.Errorf("Python, CommonJS and ESM printed %q, want %q", got, want)
		}
	})

	t.Run("celery", func(t *testing.T) {
		got := harness.OutputIn(t, t.TempDir(), `"$1" -m pip install -q --no-index --target site "$2"
			ls site/workmanager_celery/py.typed >&2
			grep -q '^Provides-Extra: celery' site/*.dist-info/METADATA
			cp "$3/celery_app.py" .; export PYTHONPATH=site CELERY_BROKER_URL=workmanager.celery:// WORKMANAGER_NODE=$4
			"$5" -c 'import sys, workmanager; assert not {"celery", "kombu"} & set(sys.modules)'
			"$5" celery_app.py`, python, wheel, examples, n.URL(""), celeryPython(t))
		if got != "HELLO" {
			t.Errorf("the task's result is %q, want HELLO", got)
		}
	})

	t.Run("npm", func(t *testing.T) {
		got := harness.OutputIn(t, t.TempDir(), `cp "$2"/* .; echo '{}' >package.json; export WORKMANAGER_NODE=$4
			npm install --silent --offline --no-audit "$1"/workmanager-1.2.3-rc.1.tgz
			"$3/.bin/jest" >&2
			cp app.mjs typed.mts; cp app.mjs typed.cts
			"$3/.bin/tsc" --strict --exactOptionalPropertyTypes --skipLibCheck --target es2026 --module node20 --typeRoots "$3/@types" --types node typed.mts typed.cts kinds.mts
			node typed.mjs; node typed.cjs`, dist, examples, filepath.Join(tools, "node_modules"), n.URL(""))
		if got != "HELLO\nHELLO" {
			t.Errorf("ESM and CommonJS printed %q, want HELLO twice", got)
		}
	})
}
