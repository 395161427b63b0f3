//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client/workloop"
)

// longJobScript is a worker.py, given the directory of the events and the version. A job runs until a file with
// its ID exists there, and returns the version.
const longJobScript = `import os, workmanager
directory, version = %q, %q

def log(event, job):
    with open(directory + "/events", "a") as events:
        events.write(f"{event} {job.id}\n")

def handle(job):
    log("start", job)
    while not os.path.exists(f"{directory}/{job.id}"):
        if job.cancelled.wait(0.02):
            log("cancel", job)
            return "unfinished"
    log("end", job)
    return version

workmanager.Client().work("thumbnail", handle)
`

// longJobFleet is a process fleet whose jobs run until the test lets them finish.
type longJobFleet struct {
	*handlerFleet
	t         *testing.T
	directory string
}

// newLongJobFleet starts a pair whose fleet has up to maxWorkers workers, and registers version 1 with two slots.
func newLongJobFleet(t *testing.T, maxWorkers string) *longJobFleet {
	t.Helper()
	f := &longJobFleet{newProcessFleet(t, nil, "--max-workers", maxWorkers), t, t.TempDir()}
	f.addVersion("1")
	return f
}

func (f *longJobFleet) addVersion(version string) {
	f.t.Helper()
	harness.WriteText(f.t, filepath.Join(f.dir, "app", "worker.py"), fmt.Sprintf(longJobScript, f.directory, version))
	f.operate("workmanager program add app --serves thumbnail --slots 2 --as web --with app -- ./app/start.sh")
}

func (f *longJobFleet) events() string {
	text, _ := os.ReadFile(filepath.Join(f.directory, "events")) // absent at first
	return string(text)
}

func (f *longJobFleet) count(event, id string) int {
	return strings.Count(f.events(), event+" "+id+"\n")
}

func (f *longJobFleet) awaitEvent(event, id string) {
	f.t.Helper()
	harness.Poll(f.t, fleetTimeout, event+" of job "+id, func() string {
		if f.count(event, id) == 0 {
			return "the events are: " + f.events()
		}
		return ""
	})
}

// startJob submits a job without retries, and waits for its start.
func (f *longJobFleet) startJob() (id string) {
	f.t.Helper()
	id = f.submitThumbnail("web")
	f.awaitEvent("start", id)
	return id
}

func (f *longJobFleet) allowEnd(id string) {
	harness.WriteText(f.t, filepath.Join(f.directory, id), "")
}

// finish lets a job end, and checks which version has completed it, after how many starts.
func (f *longJobFleet) finish(id, version string, starts int) {
	f.t.Helper()
	f.allowEnd(id)
	if got := f.awaitJob(id); got != version || f.count("start", id) != starts {
		f.t.Errorf("job %s has returned %q, want %q after %d starts:\n%s", id, got, version, starts, f.events())
	}
}

// awaitVersions waits until the only worker has these versions.
func (f *longJobFleet) awaitVersions(want string) {
	f.t.Helper()
	harness.PollSlowly(f.t, fleetTimeout, "the worker has "+want, func() string {
		if all := f.fleet(f.a).Instances; len(all) != 1 || all[0].Handlers != want {
			return fmt.Sprintf("%+v", all)
		}
		return ""
	})
}

// mustPrecedeGrace fails the test if what has just happened may have waited for a grace that began after start.
func mustPrecedeGrace(t *testing.T, start time.Time, what string) {
	t.Helper()
	if took := time.Since(start); took >= workloop.DefaultShutdownTimeout {
		t.Errorf("%s took %v, as long as a grace", what, took)
	}
}

// Guarantee: restarts.
func TestFleet_stoppingNodeServesUntilItsWorkersHaveFinished(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newLongJobFleet(t, "1")
	id := f.startJob()

	// As after a kill by name, the worker gets a SIGTERM of its own, and then the node's.
	for _, pid := range fleetWorkers(f.keys) {
		jobstest.Check(t, jobstest.Kill(pid, syscall.SIGTERM))
	}
	jobstest.Eventually(t, "the worker waits for its job", func() bool {
		return strings.Contains(harness.ReadText(t, filepath.Join(f.a.Dir, "workers.log")), "waiting for running programs")
	})
	f.a.Signal(syscall.SIGTERM)
	f.a.AwaitText("stopping the fleet's workers")
	f.a.SignalAgain(syscall.SIGHUP) // a reload neither ends the grace nor kills the node

	f.awaitExplanation("this node starts to scale the fleet")
	if f.fleet(f.a).Leader {
		t.Error("the stopping node still leads")
	}
	f.finish(id, "1", 1)
	f.a.MustSucceed()

	// Node b now has a worker without a job.
	f.finish(f.startJob(), "1", 1)
	start := time.Now()
	f.b.Stop()
	mustPrecedeGrace(t, start, "the stop of an idle node")
	if pids := fleetWorkers(f.keys); len(pids) > 0 {
		t.Errorf("the workers %v have outlived their nodes", pids)
	}
}

func TestFleet_secondSignalEndsTheGraceAndTheNodeHandsOver(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newLongJobFleet(t, "1")
	id := f.startJob()
	f.awaitReplicated()

	start := time.Now()
	f.a.Signal(syscall.SIGTERM)
	f.a.AwaitText("stopping the fleet's workers")
	f.a.SignalAgain(syscall.SIGTERM)
	f.a.MustSucceed()
	mustPrecedeGrace(t, start, "a stop with two signals")
	if _, err := os.Stat(filepath.Join(f.a.Dir, "handed-over")); err != nil || f.count("cancel", id) != 1 {
		t.Errorf("the node has not handed over, or the handler was not told to stop: %v\n%s", err, f.events())
	}

	f.finish(id, "1", 2)
}

func TestFleet_terminateGivesNoGrace(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newLongJobFleet(t, "1")
	id := f.startJob()

	start := time.Now()
	f.operate("workmanager fleet terminate --node https://" + f.a.Addr + " " + f.fleet(f.a).Instances[0].ID)
	f.awaitEvent("cancel", id)
	mustPrecedeGrace(t, start, "the termination")

	f.finish(id, "1", 2)
}

func TestFleet_deploysBesideLongJobsAddNoSlotsAndARollbackServesAtOnce(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	f := newLongJobFleet(t, "1")
	first := f.startJob()
	f.addVersion("2")
	f.awaitVersions("app@1 draining, app@2 ready")
	second := f.startJob()

	// Both slots are busy, which does not delay the deploy.
	f.expectRollout(f.startRollout(t, fmt.Sprintf(longJobScript, f.directory, "3"), "--slots", "2"), 0, "app@3 is ready", "app@1 app@2 app@3")
	third := f.submitThumbnail("web")
	harness.Pause(2 * time.Second) // time for a wrong start
	f.finish(first, "1", 1)
	f.awaitEvent("start", third)
	if events := f.events(); strings.Index(events, "start "+third) < strings.Index(events, "end "+first) {
		t.Errorf("a job has started beside two others:\n%s", events)
	}

	// The job of the removed version continues, and takes no slot.
	f.operate("workmanager program rm app@3")
	f.finish(f.startJob(), "2", 1)
	f.finish(second, "2", 1)
	f.finish(third, "3", 1)
}
