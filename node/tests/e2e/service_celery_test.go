//go:build linux

package e2e

import (
	"encoding/json"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// celeryTimeout is how long a script of the site may take on a busy machine.
const celeryTimeout = 10 * time.Minute

// celeryBroker is the URL that selects our transport.
const celeryBroker = "workmanager.celery://"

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
	harness.Need(t, false, "setpriv")
	dir := t.TempDir()
	for _, source := range []string{"testdata/celery_site", jobstest.Path("web/clients")} {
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
func (s celerySite) start(prefix, args string) *harness.Process {
	s.t.Helper()
	line := "exec " + prefix + " " + shellWord(s.python) + " " + args
	return harness.Launch(s.t, "python "+args, slices.Concat([]string{"env", "-C", s.dir}, s.env, []string{"sh", "-c", line})...)
}

// unittest runs a module of the site's tests, which must pass.
func (s celerySite) unittest(module string) {
	s.t.Helper()
	tests := s.start("", "-m unittest -v "+module)
	if code := tests.Wait(celeryTimeout); code != 0 {
		s.t.Errorf("exit code %d:\n%s", code, harness.Tail(tests.Log.String(), 20_000))
	}
}

// startRedis starts a Redis server without persistence, and returns its URL.
func startRedis(t *testing.T) string {
	t.Helper()
	harness.Need(t, false, "redis-server")
	addr := jobstest.ReserveAddr(t)
	host, port, _ := net.SplitHostPort(addr) // the address is valid
	server := harness.Launch(t, "redis-server", "redis-server", "--bind", host, "--port", port, "--dir", t.TempDir(), "--save", "")
	harness.Poll(t, harness.UpTimeout, "Redis listens", func() string {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err.Error() + "\n" + server.Out.String()
		}
		_ = conn.Close() // nothing was sent
		return ""
	})
	return "redis://" + addr
}

// TestCelery_behavesAsOnRedis runs one application on both brokers, and compares its tasks, replies and events.
func TestCelery_behavesAsOnRedis(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		compareOnPair(t, celeryPython(t))
	})
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		compareOnOneNode(t, celeryPython(t))
	})
}

func TestCelery_oldestVersionBehavesAsOnRedis(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	python := os.Getenv("WORKMANAGER_E2E_CELERY_OLDEST")
	if python == "" {
		t.Skip("set WORKMANAGER_E2E_CELERY_OLDEST to a Python interpreter with its packages of .ci/soak-tools")
	}
	compareOnPair(t, python)
}

// compareOnOneNode compares the brokers with the prefork pool, and with results in SQLite.
func compareOnOneNode(t *testing.T, python string) {
	t.Helper()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	onRedis := newDifferentialSite(t, python, startRedis(t)).start("", "differential.py")
	onNode := newDifferentialSite(t, python, celeryBroker, "WORKMANAGER_NODE="+n.URL("")).start("", "differential.py")
	compareCeleryOutcomes(t, onRedis, onNode)
}

// compareOnPair compares the brokers with every pool, and with results in Redis.
// The pair has keys, and each of its nodes is killed and restarted.
func compareOnPair(t *testing.T, python string) {
	t.Helper()
	const script = "differential.py --all-pools --long-calls"
	p := newClosedPair(t, "--workers", "0", "--log-level", "info")
	onRedis := newDifferentialSite(t, python, startRedis(t), "CELERY_RESULT_BACKEND="+startRedis(t)).start("", script)
	site := newDifferentialSite(t, python, celeryBroker, "CELERY_RESULT_BACKEND="+startRedis(t),
		"WORKMANAGER_NODE=https://"+p.addr["a"]+",https://"+p.addr["b"],
		"SITE_OPERATOR_TOKEN="+p.made.Tokens["operator"],
		"WORKMANAGER_TOKEN="+p.made.Tokens["client"], "WORKMANAGER_CA="+filepath.Join(p.keys, "ca.crt"))
	onPair := site.start("", script+" --faults")

	onRequest := func(fault string, inject func()) {
		harness.Poll(t, celeryTimeout, "the script requests "+fault, func() string {
			if !onPair.Running() {
				t.Fatalf("the script exited before %s:\n%s", fault, harness.Tail(onPair.Log.String(), 20_000))
			}
			if !strings.Contains(onPair.Log.String(), "fault: "+fault) {
				return "it has not"
			}
			return ""
		})
		inject()
		harness.WriteText(t, filepath.Join(site.dir, fault), "")
	}
	onRequest("kill-a", p.a.Kill)
	onRequest("start-a", func() {
		p.a = p.up("a")
		p.inStep()
	})
	onRequest("kill-b", p.b.Kill)
	onRequest("start-b", func() {
		p.b = p.up("b")
		p.inStep()
	})
	compareCeleryOutcomes(t, onRedis, onPair)
}

// newDifferentialSite returns a site for differential.py on the given interpreter and broker.
func newDifferentialSite(t *testing.T, python, broker string, env ...string) celerySite {
	t.Helper()
	// An eta without a zone is UTC, whatever the machine's zone.
	site := newCelerySite(t, append(env, "CELERY_BROKER_URL="+broker, "TZ=EST5")...)
	site.python = python

	released := t.TempDir()
	harness.OutputIn(t, jobstest.Path(), `git archive "$1" | tar -x -C "$2"`, needCommit(t, lastRelease)+":web/clients", released)
	site.env = append(site.env, "SITE_RELEASED_CLIENTS="+released)
	return site
}

// compareCeleryOutcomes waits for two runs of differential.py, whose reports must be equal.
func compareCeleryOutcomes(t *testing.T, onRedis, onNodes *harness.Process) {
	t.Helper()
	want, got := celeryOutcomes(t, "Redis", onRedis), celeryOutcomes(t, "workmanager", onNodes)
	if len(got) != len(want) {
		t.Errorf("%d cases on workmanager, and %d on Redis", len(got), len(want))
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if string(got[name]) != string(want[name]) {
			t.Errorf("%s differs:\nworkmanager: %s\nRedis:       %s", name, got[name], want[name])
		}
	}
}

// celeryOutcomes waits for a run of differential.py, and returns its report by case.
func celeryOutcomes(t *testing.T, broker string, script *harness.Process) map[string]json.RawMessage {
	t.Helper()
	if code := script.Wait(celeryTimeout); code != 0 {
		t.Fatalf("on %s: exit code %d:\n%s", broker, code, harness.Tail(script.Log.String(), 20_000))
	}
	var outcomes map[string]json.RawMessage
	if err := json.Unmarshal([]byte(script.Out.String()), &outcomes); err != nil || len(outcomes) == 0 {
		t.Fatalf("on %s: no report (%v) in %q", broker, err, script.Out.String())
	}
	return outcomes
}
