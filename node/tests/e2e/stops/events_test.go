//go:build linux

package stops

import (
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

const (
	shortGrace = time.Second
	longGrace  = 10 * time.Minute

	// outage is longer than any lease, and than a minute.
	outage = 65 * time.Second
	// fleetOutage is longer than a lease, but a process worker outlives it: it exits after 30 s without a node.
	fleetOutage = 15 * time.Second
)

// An event is something that happens to running jobs. Its function checks the rule for that event.
type event struct {
	name string
	run  func(*cell)
}

var events = []event{
	{"outage", outageEndsNoJob}, // first, since it takes longest
	{"stop", stopLetsJobsFinish},
	{"end of the grace", endOfGraceDiscardsTheResult},
	{"job ignores the stop", jobIsReleasedOnceItHasEnded},
	{"second signal", secondSignalEndsTheGrace},
	{"signal to all", signalToAllCompletesNothingCut},
	{"job fails at each stop", stopsExcuseThreeFailures},
	{"cancel", cancelDisturbsNoOtherJob},
	{"timeout", timeoutOfTheKindEndsAQueuedJob},
	{"new version", newVersionEndsNoJobAndAddsNoSlots},
}

// frameworkEvents are those that Django and Celery meet in the long tier. Their processes are slow to start, so the
// other events are left to the soak.
var frameworkEvents = []string{"stop", "end of the grace", "job fails at each stop"}

// activeCells is a semaphore that bounds the load on the machine.
var activeCells = make(chan struct{}, 6)

// pauseInactive lets another cell run during a long pause.
func pauseInactive(d time.Duration) {
	<-activeCells
	harness.Pause(d)
	activeCells <- struct{}{}
}

// Guarantee: lost-workers, restarts.
func TestWorker_keepsTheContractInEachSortAndEvent(t *testing.T) {
	tier.Long(t)

	// The cells mostly wait, so they run concurrently, whatever -parallel says.
	var all sync.WaitGroup
	for _, e := range events {
		for _, s := range sorts {
			activeCells <- struct{}{}
			all.Go(func() {
				defer func() { <-activeCells }()
				runCell(t, s, e)
			})
		}
	}
	all.Wait()
}

func runCell(t *testing.T, s sort, e event) {
	t.Run(s.name+"/"+e.name, func(t *testing.T) {
		if reason, ok := s.cannot[e.name]; ok {
			t.Log("does not apply: " + reason)
			return
		}
		if s.framework.python != "" && !slices.Contains(frameworkEvents, e.name) {
			tier.Soak(t)
		}

		e.run(newCell(t, s))
	})
}

func stopLetsJobsFinish(c *cell) {
	c.begin(longGrace, "a", "b", "c")
	c.submit("later")
	c.stopWorker()

	for _, name := range []string{"a", "b", "c"} {
		c.first(name).end(whole)
	}
	c.worker.MustSucceed()
	if len(c.executions.of("later")) > 0 {
		c.t.Error("the stopping worker has started a job")
	}

	c.replaceWorker()
	c.expectOnce("a", "b", "c", "later")
}

func endOfGraceDiscardsTheResult(c *cell) {
	c.begin(shortGrace, "a")
	c.stopWorker()

	c.awaitTold("a")
	c.first("a").end(half)

	c.replaceWorker()
	c.expectRepeat("a")
}

func jobIsReleasedOnceItHasEnded(c *cell) {
	c.begin(shortGrace, "a")
	c.stopWorker()

	switch {
	case c.isolation == goroutine:
		c.awaitTold("a")
		harness.Pause(time.Second)
		c.requireLeasedWhileRunning("a")
		c.first("a").end(half)
	case c.isolation == inWorker:
		c.awaitKilled("a") // the worker releases the job as it exits
	default:
		c.awaitTrue("job a is killed", func() bool { return !c.requireLeasedWhileRunning("a") })
	}

	c.replaceWorker()
	c.expectRepeat("a")
}

// requireLeasedWhileRunning reports whether the first execution of a job runs, and checks that the job is leased then.
func (c *cell) requireLeasedWhileRunning(name string) bool {
	c.t.Helper()
	r, err := c.node.AskTLS("GET", "/v1/jobs/"+c.ids[name], "", c.tokens["client"])
	if !c.first(name).isRunning() {
		return false
	}

	if err != nil || !strings.Contains(string(r.Body), `"state":"leased"`) {
		c.t.Fatalf("job %s still runs, but is not leased: %v, %v", name, r, err)
	}
	return true
}

// Each of the two stops arrives twice.
func secondSignalEndsTheGrace(c *cell) {
	c.begin(longGrace, "a")
	c.worker.SignalTwice(syscall.SIGTERM)
	c.awaitStopping()

	harness.Pause(harness.StopInterval)
	if e := c.first("a"); e.isTold.Load() || !e.isRunning() {
		c.t.Fatal("the first stop has ended the grace")
	}
	c.worker.SignalTwice(syscall.SIGTERM)

	c.awaitTold("a")
	c.first("a").end(half)

	c.replaceWorker()
	c.expectRepeat("a")
}

// A program gets the signal itself, and exits with 0. Celery's pool dies of it. Of two other handlers, one loses its
// child and the other finishes.
func signalToAllCompletesNothingCut(c *cell) {
	c.begin(longGrace, "a", "b")
	signalTree(c.worker, syscall.SIGTERM)
	c.awaitStopping()

	if strings.Contains(c.sort.worker, "--kind") || c.framework.isQuiet {
		for _, name := range []string{"a", "b"} {
			c.awaitTold(name)
			c.first(name).end(half)
		}
		c.replaceWorker()
		c.expectRepeat("a")
		c.expectRepeat("b")
		return
	}

	c.first("a").end(fail)
	c.first("b").end(whole)
	c.replaceWorker()
	c.expectRepeat("a")
	c.expectOnce("b")
}

// That is all that a worker sees of a job that signals it, and then fails.
func stopsExcuseThreeFailures(c *cell) {
	names := []string{"a"}
	if c.hasSteps {
		names = append(names, inStep)
	}
	c.begin(longGrace, names...)

	for start := 1; start <= jobs.MaxExcuses+1; start++ {
		for _, name := range names {
			c.awaitStart(name, start)
		}
		signalTree(c.worker, syscall.SIGTERM)
		c.awaitStopping()

		for _, name := range names {
			c.awaitStart(name, start).end(fail)
		}
		c.replaceWorker()
	}

	for _, name := range names {
		c.awaitStart(name, jobs.MaxExcuses+2).end(whole)
		c.expect(name, outcome{state: "completed", starts: jobs.MaxExcuses + 2, failures: 1, result: whole})
	}
}

// The cancelled job does not stop by itself.
func cancelDisturbsNoOtherJob(c *cell) {
	c.begin(longGrace, "a", "neighbour")
	c.request("DELETE", "/v1/jobs/"+c.ids["a"], "")

	if !c.framework.isQuiet {
		c.awaitTold("a")
	}
	switch c.isolation {
	case ownProcess:
		c.awaitKilled("a")
	case sharedProcess:
		harness.Pause(7 * time.Second) // past the moment at which a process of its own is killed
	}

	c.submit("new")
	c.expectOnce("new", "neighbour")

	if c.isolation == sharedProcess {
		c.awaitKilled("a")
	}
	c.first("a").end(half)
	c.expect("a", outcome{state: "cancelled", starts: 1})
}

// The timeout is set while the job is queued, and removed before its retry.
func timeoutOfTheKindEndsAQueuedJob(c *cell) {
	c.operate("queue pause")
	c.submit("a")
	c.operate("queue limit --default-timeout 3s --kind " + c.kind)
	c.operate("queue resume")
	c.startWorker(longGrace)

	c.first("a")
	c.operate("queue pause")
	c.awaitTold("a")
	c.first("a").end(half)
	c.awaitTrue("the attempt has failed", func() bool { return len(c.job("a").Tries) > 0 })

	c.operate("queue limit --default-timeout unset --kind " + c.kind)
	c.operate("queue resume")
	if c.framework.isQuiet { // Celery fails a task at its hard limit
		c.expect("a", outcome{state: "failed", starts: 1, failures: 1})
		return
	}
	c.awaitStart("a", 2).end(whole)
	c.expect("a", outcome{state: "completed", starts: 2, failures: 1, result: whole})
}

// Job a finishes during the outage, and job b after it.
func outageEndsNoJob(c *cell) {
	c.begin(longGrace, "a", "b")

	if c.isFleet {
		c.node.Signal(syscall.SIGSTOP) // the workers of a single node die with it
		c.first("a").end(whole)
		harness.Pause(fleetOutage)
		c.node.Signal(syscall.SIGCONT)
	} else {
		c.node.Kill()
		c.first("a").end(whole)
		pauseInactive(outage)
		c.startNode()
	}

	c.expectOnce("a", "b")
}

// The recorder checks the slots.
func newVersionEndsNoJobAndAddsNoSlots(c *cell) {
	c.begin(longGrace, "a", "b")
	c.deploy()
	c.awaitTrue("the new version is ready", func() bool { return strings.Contains(c.operate("fleet ls -o table"), "draining") })

	c.submit("c")
	c.first("c")
	c.submit("d")
	harness.Pause(time.Second) // time for a wrong start
	c.expectOnce("a", "b", "c", "d")
}
