package e2e

import (
	"os"
	"slices"
	"testing"
	"time"
)

// celeryTimeout is how long a script of the site may take on a busy machine.
const celeryTimeout = 10 * time.Minute

// celerySite is a copy of testdata/celery_site and of the Python packages.
type celerySite struct {
	t      *testing.T
	python string
	dir    string
	env    []string // NAME=VALUE
}

// newCelerySite returns a site whose processes get the variables env.
// The caller starts the nodes, and names them in WORKMANAGER_NODE.
func newCelerySite(t *testing.T, env ...string) celerySite {
	t.Helper()
	python := os.Getenv("WORKMANAGER_E2E_CELERY")
	if python == "" {
		t.Skip("set WORKMANAGER_E2E_CELERY to a Python interpreter with its packages of .ci/tools")
	}
	need(t, false, "setpriv")
	dir := t.TempDir()
	for _, source := range []string{"testdata/celery_site", "../../web/clients"} {
		if err := os.CopyFS(dir, os.DirFS(source)); err != nil {
			t.Fatal(err)
		}
	}
	// Empty variables hide the developer's own broker and backend.
	defaults := []string{"CELERY_BROKER_URL=", "CELERY_BROKER_READ_URL=", "CELERY_BROKER_WRITE_URL=", "CELERY_RESULT_BACKEND=",
		"SITE_DIRECTORY=" + dir, "PYTHONPATH=" + dir}
	return celerySite{t: t, python: python, dir: dir, env: append(defaults, env...)}
}

// start runs Python in the site's directory, with a prefix before the command line. The shell splits both.
func (s celerySite) start(prefix, args string) *process {
	s.t.Helper()
	line := "exec " + prefix + " " + shellWord(s.python) + " " + args
	return launch(s.t, "python "+args, slices.Concat([]string{"env", "-C", s.dir}, s.env, []string{"sh", "-c", line})...)
}

// unittest runs a module of the site's tests, which must pass.
func (s celerySite) unittest(module string) {
	s.t.Helper()
	tests := s.start("", "-m unittest -v "+module)
	if code := tests.wait(celeryTimeout); code != 0 {
		s.t.Errorf("exit code %d:\n%s", code, tail(tests.log.String(), 20_000))
	}
}
