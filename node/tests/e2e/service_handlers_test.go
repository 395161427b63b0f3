//go:build linux

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// These tests run the programs of the conformance suite as handler processes.

var (
	allLanguages    = []string{".py", ".mjs", ".go"}
	scriptLanguages = []string{".py", ".mjs"}
)

type handlerScenario struct {
	name      string
	languages []string
	run       func(*conformance)
}

// Guarantee: applications.
func TestHandlers_isolateJobs(t *testing.T) {
	tier.Long(t)
	runHandlerScenarios(t, []handlerScenario{
		{"a segfault fails only its own job", allLanguages, (*conformance).segfault},
		{"a job has its fields and the worker's environment", allLanguages, (*conformance).jobAndEnvironment},
		{"a job's log has only its own output", allLanguages, (*conformance).ownOutput},
	})
}

// Guarantee: applications.
func TestHandlers_areSupervised(t *testing.T) {
	tier.Long(t)
	runHandlerScenarios(t, []handlerScenario{
		{"a hang is killed", allLanguages, (*conformance).hang},
		{"a blocked interpreter keeps its lease", scriptLanguages, (*conformance).blockedInterpreter},
		{"a job behind a blocked loop is released", scriptLanguages, (*conformance).blockedLoop},
		{"a cancellation spares the process", allLanguages, (*conformance).cancellation},
		{"a running job has a log", allLanguages, (*conformance).liveLog},
		{"a leak is replaced", allLanguages, (*conformance).leak},
		{"the worker decides about signals", allLanguages, (*conformance).signals},
		{"a script that stops fails no job", allLanguages, (*conformance).ownStop},
		{"coroutines keep their loop", []string{".py"}, (*conformance).coroutines},
		{"a coroutine's hung thread is killed", []string{".py"}, (*conformance).hungThread},
		{"a job that runs alone has the main thread", []string{".py"}, (*conformance).mainThread},
		{"a closed socket is named", allLanguages, (*conformance).closedSocket},
	})
}

func runHandlerScenarios(t *testing.T, scenarios []handlerScenario) {
	t.Parallel()
	for _, s := range scenarios {
		for _, language := range s.languages {
			t.Run(s.name+language, func(t *testing.T) {
				t.Parallel()
				s.run(newConformance(t, language, directly, harness.Binary))
			})
		}
	}
}

// isolated returns a driver that runs the program under a worker with the given flags.
func (d driver) isolated(flags ...string) driver {
	d.argv = slices.Concat([]string{harness.Binary, "worker", "--handlers"}, flags, []string{"--"}, d.argv)
	return d
}

// startIsolated starts a worker with one handler process.
func (c *conformance) startIsolated(flags ...string) *harness.Process {
	return c.isolated(append(flags, "-j", "1")...).start("work", "4")
}

// await returns a job that must end in the given state.
func (c *conformance) await(id, state string) api.Job {
	c.t.Helper()
	c.node.AwaitJob(id, "finished", func(j api.Job) bool { return j.State != "queued" && j.State != "leased" })
	job := c.node.Job(id)
	if job.State != state {
		c.t.Fatalf("the job has %s, want %s: %s", job.State, state, job.Error)
	}
	return job
}

// perform runs a job without retries, and returns its ID once it has completed.
func (c *conformance) perform(action, argument string) string {
	c.t.Helper()
	return c.await(c.add("a", action, argument, "retries=0", ""), "completed").ID
}

// file returns a job's "output" or "stderr".
func (c *conformance) file(id, name string) string {
	c.t.Helper()
	return string(c.node.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/"+name, nil).Body)
}

func (c *conformance) handlerPID() int {
	c.t.Helper()
	pid, err := strconv.Atoi(c.file(c.perform("shell", "printf $PPID"), "output"))
	if err != nil {
		c.t.Fatal(err)
	}
	return pid
}

func (c *conformance) checkContains(what, text, want string) {
	c.t.Helper()
	if !strings.Contains(text, want) {
		c.t.Errorf("%s is %q, want %q in it", what, harness.Tail(text, 2000), want)
	}
}

func (c *conformance) segfault() {
	finish := filepath.Join(c.t.TempDir(), "finish")
	healthy := c.add("a", "await", finish, "retries=0", "healthy")
	worker := c.isolated("-j", "2").start("work", "4") // the script's concurrency shares no process
	worker.AwaitText("started " + healthy)
	crashed := c.await(c.add("a", "crash", "", "retries=0", ""), "failed")
	log := c.file(crashed.ID, "stderr")
	c.checkContains("the log", log, "started "+crashed.ID)
	if c.language == ".go" { // its runtime catches the signal, and exits
		c.checkContains("the log", log, "SIGSEGV")
	} else {
		c.checkContains("the error", crashed.Error, "segmentation fault")
	}
	c.perform("echo", "")
	harness.WriteText(c.t, finish, "")
	c.node.AwaitOutput(healthy, "healthy")
	c.checkStarts(worker, healthy, 1)
}

func (c *conformance) jobAndEnvironment() {
	c.driver = c.with("DATABASE_URL=postgres:")
	c.startIsolated()
	described := c.node.AwaitOutput(c.add("a", "describe", "", "name=a.jpg&timeout=90.5s", ""), `["a.jpg",1,90.5]`)
	if want := "application/json"; described.OutputType != want && c.language != ".go" { // a Go handler returns bytes
		c.t.Errorf("the media type is %q, want %q", described.OutputType, want)
	}
	const inherited = `printf %s "$DATABASE_URL" "$WORKMANAGER_HANDLER_FD"; find /proc/$$/fd -lname 'socket:*' ! -name '[012]'`
	c.node.AwaitOutput(c.perform("shell", inherited), "postgres:")
	if c.language == ".py" {
		c.node.AwaitOutput(c.perform("fork", ""), "-15")
	}
	if next := c.node.Job(c.file(c.perform("submit", "next"), "output")); next.Kind != "next" {
		c.t.Errorf("the follow-up job is %+v", next)
	}
	c.checkContains("the error of a second call", c.await(c.add("a", "work", "", "retries=0", ""), "failed").Error, "only once")
}

func (c *conformance) ownOutput() {
	trigger := filepath.Join(c.t.TempDir(), "trigger")
	first := c.add("a", "print later", trigger, "", "")
	worker := c.startIsolated()
	c.await(first, "completed")
	harness.WriteText(c.t, trigger, "")
	worker.AwaitText("starting")
	worker.AwaitText("between jobs")
	second := c.perform("echo", "")
	flood := c.add("a", "flood", "", "", "")
	for _, id := range []string{first, second, c.perform("echo", "")} {
		if got, want := c.file(id, "stderr"), "started "+id+" a\n"; got != want {
			c.t.Errorf("the log is %q, want %q", harness.Tail(got, 200), want)
		}
	}
	c.await(flood, "completed")
	c.checkContains("the log", c.file(flood, "stderr"), "x the end")

	failed := c.await(c.add("a", "raise", "plain", "retries=0", ""), "failed")
	if log := c.file(failed.ID, "stderr"); c.language != ".go" && !strings.Contains(log, "conformance"+c.language) {
		c.t.Errorf("the log has no traceback: %s", log)
	}
}

func (c *conformance) hang() {
	c.startIsolated()
	before := c.handlerPID()
	hung := c.await(c.add("a", "hang", "", "retries=0&timeout=1s", ""), "failed")
	c.checkContains("the error", hung.Error, "timed out")
	if c.handlerPID() == before || syscall.Kill(before, 0) == nil {
		c.t.Error("the hung process is alive")
	}
}

func (c *conformance) blockedInterpreter() {
	worker := c.isolated("-j", "2").start("work", "1")
	id := c.perform("block", "10") // a lease lasts 7 s
	c.checkStarts(worker, id, 1)
	if attempts := c.node.Job(id).Attempts; attempts != 1 {
		c.t.Errorf("the job took %d attempts", attempts)
	}
}

func (c *conformance) blockedLoop() {
	command := map[string]string{".py": "work_async", ".mjs": "work"}[c.language]
	worker := c.isolated("-j", "2", "--per-process", "2").start(command, "2")
	gate := filepath.Join(c.t.TempDir(), "gate")
	blocker := c.add("a", "shell", "until [ -e '"+gate+"' ]; do sleep 0.1; done", "retries=0", "")
	c.checkStarts(worker, blocker, 1)
	id := c.add("b", "describe", "", "retries=0&timeout=2s&name=late", "")
	harness.Poll(c.t, harness.SyncTimeout, "the job is released or has failed", func() string {
		if log := worker.Log.String(); !strings.Contains(log, "job released") && !strings.Contains(log, "job failed") {
			return "the log is " + log
		}
		return ""
	})
	if err := os.WriteFile(gate, nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.await(blocker, "completed")
	c.await(id, "completed")
	c.checkContains("the name and attempt", c.file(id, "output"), `["late",1,`)
	c.checkStarts(worker, id, 1)

	// A handler that has begun still times out.
	hung := c.await(c.add("b", "await", gate+".never", "retries=0&timeout=100ms", ""), "failed")
	c.checkContains("the error", hung.Error, "timed out after 0.1 s")
}

func (c *conformance) cancellation() {
	worker := c.startIsolated()
	before := c.handlerPID()
	id := c.add("a", "await", "/none", "", "")
	worker.AwaitText("started " + id)
	c.node.Must(http.StatusOK, "DELETE", "/v1/jobs/"+id, nil)
	if c.handlerPID() != before {
		c.t.Error("the process was replaced")
	}
}

func (c *conformance) liveLog() {
	finish := filepath.Join(c.t.TempDir(), "finish")
	id := c.add("a", "await", finish, "", "")
	c.startIsolated()
	c.node.AwaitJob(id, "at 40%", func(j api.Job) bool { return j.Progress == 0.4 })
	logs := harness.Launch(c.t, "job logs", harness.Binary, "job", "logs", "-f", id, "--node", c.node.URL(""))
	logs.AwaitText("started " + id)
	harness.WriteText(c.t, finish, "")
	logs.MustSucceed()
	c.checkStarts(logs, id, 1)
}

func (c *conformance) leak() {
	c.startIsolated("--max-rss", "250MiB")
	before := c.handlerPID()
	if c.handlerPID() != before {
		c.t.Error("a small process was replaced")
	}
	c.perform("leak", "")
	if c.handlerPID() == before {
		c.t.Error("the process that leaks was not replaced")
	}
}

// signals sends SIGINT and SIGTERM to the handler process too, as a service manager may.
func (c *conformance) signals() {
	worker := c.startIsolated("--shutdown-timeout", "1m")
	pid := c.handlerPID()
	finish := filepath.Join(c.t.TempDir(), "finish")
	id := c.add("a", "await", finish, "retries=0", "finished")
	worker.AwaitText("started " + id)
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if err := jobstest.Kill(pid, signal); err != nil {
			c.t.Fatal(err)
		}
	}
	worker.Signal(syscall.SIGTERM)
	harness.WriteText(c.t, finish, "")
	c.await(id, "completed")
	worker.MustSucceed()
	if syscall.Kill(pid, 0) == nil {
		c.t.Error("the handler process has outlived the worker")
	}
}

func (c *conformance) ownStop() {
	worker := c.startIsolated()
	before := c.handlerPID()
	ids := []string{c.add("a", "stop", "", "retries=0&delay=1s", "")}
	for range 20 {
		ids = append(ids, c.add("a", "shell", "sleep 0.02", "retries=0&delay=1s", ""))
	}
	for _, id := range ids {
		c.await(id, "completed")
		c.checkStarts(worker, id, 1)
	}
	if c.handlerPID() == before {
		c.t.Error("the process has not stopped")
	}
}

func (c *conformance) coroutines() {
	for _, command := range []string{"work", "work_async"} {
		worker := c.isolated("-j", "1").start(command, "4")
		before := c.handlerPID()
		c.await(c.add("a", "count loops", "3600", "retries=0&timeout=1s", ""), "failed")
		c.node.AwaitOutput(c.perform("count loops", "0"), "1")
		if c.handlerPID() != before {
			c.t.Errorf("%s: the coroutine was not cancelled", command)
		}
		worker.Signal(syscall.SIGTERM)
		worker.MustSucceed()
	}
}

func (c *conformance) hungThread() {
	c.startIsolated()
	before := c.handlerPID()
	c.perform("sleep in thread", "0")
	c.await(c.add("a", "call back from thread", "", "retries=0&timeout=1s", ""), "failed")
	if c.handlerPID() != before {
		c.t.Error("a thread that needed the event loop in order to end was killed")
	}
	c.await(c.add("a", "sleep in thread", "3600", "retries=0&timeout=1s", ""), "failed")
	if c.handlerPID() == before {
		c.t.Error("the next job ran in the process of the hung thread")
	}
}

func (c *conformance) mainThread() {
	worker := c.isolated("-j", "2", "--per-process", "2").start("work", "4")
	for range 3 {
		c.node.AwaitOutput(c.perform("alarm", ""), "interrupted")
	}
	finish := filepath.Join(c.t.TempDir(), "finish")
	first := c.add("a", "await", finish, "retries=0", "")
	worker.AwaitText("started " + first)
	second := c.await(c.add("a", "alarm", "", "retries=0", ""), "failed")
	c.checkContains("the error of a second job in the process", second.Error, "main thread")
	harness.WriteText(c.t, finish, "")
	c.await(first, "completed")
	c.perform("alarm", "")
}

func (c *conformance) closedSocket() {
	c.argv = append([]string{"sh", "-c", `exec "$@" 3>&-`, "wrapper"}, c.argv...)
	c.isolated("-j", "1").mustFail("is not an open socket", "work", "1")
}
