//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// startRollout starts "program add --wait" for a script.
func (f *handlerFleet) startRollout(t *testing.T, script string, flags ...string) *harness.Process {
	t.Helper()
	harness.WriteText(t, filepath.Join(f.dir, "app", "worker.py"), script)
	add := []string{harness.Binary, "program", "add", "app", "--serves", "thumbnail", "--as", "web", "--with", "app", "--wait"}
	return f.start("operator", slices.Concat(add, flags, []string{"--", "./app/start.sh"})...)
}

// expectRollout checks the exit code and the stderr of a rollout, and the versions that are then registered.
func (f *handlerFleet) expectRollout(p *harness.Process, code int, stderr, versions string) {
	f.t.Helper()
	if got := p.Wait(fleetTimeout); got != code || !strings.Contains(p.Log.String(), stderr) {
		f.t.Fatalf("exit code %d, want %d and %q:\n%s", got, code, stderr, p.Log.String())
	}
	if got := strings.Fields(f.operate("workmanager program ls -o id")); strings.Join(got, " ") != versions {
		f.t.Fatalf("registered: %q, want %q", got, versions)
	}
}

// The script deploys a good, a broken and a corrected version, at the node that does not lead.
// Only the first of its launches is within the hourly limit.
func TestFleet_rolloutScriptDeploysToAnEmptyFleet(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const script = `set -e
deploy() { workmanager program add app --serves thumbnail,publish --as web --with app --wait -- ./app/start.sh; }

cp worker.py app/worker.py
deploy                        # app@1

{ echo 'import missing_library'; cat worker.py; } >app/worker.py
if deploy; then exit 1; fi    # shows the traceback and removes app@2; app@1 serves

{ echo 'import json'; cat worker.py; } >app/worker.py
deploy                        # a new app@2
`
	f := newProcessFleet(t, nil, "--max-workers", "2", "--max-launches-per-hour", "1")
	f.nodes = "https://" + f.b.Addr
	harness.WriteText(t, filepath.Join(f.dir, "worker.py"), scriptReturning("'done'"))
	emptyFleetFirst := `fleet() { command workmanager fleet "$@" --node https://` + f.a.Addr + `; }
workmanager() {
	while id=$(fleet ls -o id); [ "$id" ]; do fleet drain $id >/dev/null 2>&1 || true; sleep 0.5; done
	command workmanager "$@"
}
`
	p := f.start("operator", "sh", "-c", emptyFleetFirst+script)
	f.expectRollout(p, 0, "removed app@2; app@1 serves", "app@1 app@2")
	if !strings.Contains(p.Log.String(), "No module named 'missing_library'") {
		t.Errorf("the start's output is missing:\n%s", p.Log.String())
	}
	if n := f.launches(); n != 3 {
		t.Errorf("%d workers were launched, want 3", n)
	}
	if st := f.fleet(f.b); !slices.ContainsFunc(st.Instances, func(i api.Instance) bool { return i.Handlers == "app@2 ready" }) {
		t.Errorf("the fleet at node b: %+v", st.Instances)
	}
}

func TestFleet_rolloutRemovesOnlyItsOwnFailure(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newProcessFleet(t, nil, "--max-workers", "1")
	const hangs = "import time; time.sleep(600)\n"
	f.expectRollout(f.startRollout(t, hangs, "--timeout", "1s"), 7, "app@1 stays registered", "app@1")
	p := f.startRollout(t, hangs)
	p.AwaitText("waiting for")
	p.Signal(syscall.SIGINT)
	f.expectRollout(p, 130, "app@1 stays registered", "app@1")
	p = f.startRollout(t, hangs)
	p.AwaitText("waiting for")
	f.operate("workmanager program rm app@1")
	f.expectRollout(p, 6, "has been removed", "")

	const exitsAfterHello = `import os
print("exits after its hello")
os.write(int(os.environ["WORKMANAGER_HANDLER_FD"]), b'{"type":"hello","protocol":1,"kinds":["thumbnail"]}\n')
`
	f.expectRollout(f.startRollout(t, exitsAfterHello, "--per-process", "2"), 1, "no version of app serves", "")
	if log, err := os.ReadFile(filepath.Join(f.data, "a", "workers.log")); !strings.Contains(string(log), `line="exits after its hello"`) {
		t.Errorf("workers.log lacks the handlers' output: %v\n%s", err, log)
	}
}

func TestFleet_rolloutFailsAtOnceWithoutLaunches(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newProcessFleet(t, nil, "--max-launches-per-hour", "0")
	script := scriptReturning("'done'")
	f.expectRollout(f.startRollout(t, script), 1, "--max-launches-per-hour is 0", "")
	f.run("operator", harness.Binary, "program", "add", "app", "--serves", "thumbnail", "--as", "web", "--with", "app", "--", "./app/start.sh")
	f.expectRollout(f.startRollout(t, script), 1, "app@1 was registered before this command", "app@1")
	f.operate("workmanager fleet pause")
	f.expectRollout(f.startRollout(t, script+"\n"), 1, "launches are paused", "app@1")
}

func TestUpgrade_rolloutBesideTheLastRelease(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	released := buildCommit(t, lastRelease)
	for _, older := range []string{"a", "b"} {
		t.Run(older+" is older", func(t *testing.T) {
			t.Parallel()
			f := newProcessFleet(t, map[string]string{older: released}, "--max-workers", "1")
			f.nodes = "https://" + f.b.Addr // a leads
			f.expectRollout(f.startRollout(t, scriptReturning("'done'")), 0, "app@1 is ready", "app@1")
		})
	}
}
