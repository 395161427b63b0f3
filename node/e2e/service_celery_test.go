package e2e

import (
	"encoding/json"
	"maps"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// celeryTimeout is how long a script of the site may take on a busy machine.
const celeryTimeout = 10 * time.Minute

// celeryPython returns a Python interpreter that has Celery, or skips the test.
func celeryPython(t *testing.T) string {
	t.Helper()
	python := os.Getenv("WORKMANAGER_E2E_CELERY")
	if python == "" {
		t.Skip("set WORKMANAGER_E2E_CELERY to a Python interpreter with its packages of .ci/tools")
	}
	return python
}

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
	python := celeryPython(t)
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

// startRedis starts a Redis server without persistence, and returns its URL.
func startRedis(t *testing.T) string {
	t.Helper()
	need(t, false, "redis-server")
	addr := jobstest.ReserveAddr(t)
	host, port, _ := net.SplitHostPort(addr) // the address is valid
	server := launch(t, "redis-server", "redis-server", "--bind", host, "--port", port, "--dir", t.TempDir(), "--save", "")
	poll(t, upTimeout, "Redis listens", func() string {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err.Error() + "\n" + server.out.String()
		}
		_ = conn.Close() // nothing was sent
		return ""
	})
	return "redis://" + addr
}

// TestCelery_behavesAsOnRedis runs one application on both brokers, and compares what happened to each task.
func TestCelery_behavesAsOnRedis(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, backend := range []string{"redis", "sqlite"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			run := func(broker ...string) *process {
				// An eta without a zone is UTC, whatever the machine's zone.
				site := newCelerySite(t, append(broker, "TZ=EST5")...)
				if backend == "sqlite" {
					return site.start("", "differential.py")
				}
				return site.start("env CELERY_RESULT_BACKEND="+startRedis(t), "differential.py --all-pools")
			}
			n := start(t, t.TempDir(), nil, "--workers", "0")
			onRedis := run("CELERY_BROKER_URL=" + startRedis(t))
			onNode := run("CELERY_BROKER_URL=workmanager.celery://", "WORKMANAGER_NODE="+n.url(""))

			want, got := celeryOutcomes(t, "Redis", onRedis), celeryOutcomes(t, "workmanager", onNode)
			if len(got) != len(want) {
				t.Errorf("%d tasks on workmanager, and %d on Redis", len(got), len(want))
			}
			for _, id := range slices.Sorted(maps.Keys(want)) {
				if string(got[id]) != string(want[id]) {
					t.Errorf("task %s differs:\nworkmanager: %s\nRedis:       %s", id, got[id], want[id])
				}
			}
		})
	}
}

// celeryOutcomes waits for a run of differential.py, and returns its report by task ID.
func celeryOutcomes(t *testing.T, broker string, script *process) map[string]json.RawMessage {
	t.Helper()
	if code := script.wait(celeryTimeout); code != 0 {
		t.Fatalf("on %s: exit code %d:\n%s", broker, code, tail(script.log.String(), 20_000))
	}
	var outcomes map[string]json.RawMessage
	if err := json.Unmarshal([]byte(script.out.String()), &outcomes); err != nil || len(outcomes) == 0 {
		t.Fatalf("on %s: no report (%v) in %q", broker, err, script.out.String())
	}
	return outcomes
}
