//go:build linux

package stops

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// slots is the number of slots of every worker.
const slots = 3

// An isolation is what a worker can do to a job that does not stop.
type isolation int

const (
	ownProcess    isolation = iota // kill it
	sharedProcess                  // kill it with its neighbours
	inWorker                       // end it only by exiting
	goroutine                      // nothing: Serve waits for it
)

// A sort is one way to run jobs.
type sort struct {
	name      string
	worker    string // a shell command, which reads $GRACE; on a fleet, the arguments of "program add"
	framework framework
	isolation isolation

	isFleet      bool // the node launches the worker, and the test stops the node instead
	hasSteps     bool
	isAtMostOnce bool // a task that has started must not start again

	// cannot has the reason for each event whose rule this sort does not keep, by the event's name.
	cannot map[string]string
}

// A framework is how an application submits jobs and reads their results. The zero value uses HTTP.
type framework struct {
	kind    string
	python  string // the variable that names the interpreter, which becomes $PYTHON
	submit  string // a shell command that submits its arguments
	env     []string
	result  func(c *cell, name string) string
	isQuiet bool // its tasks are killed without being told
}

var (
	django = framework{kind: "django.default", python: "WORKMANAGER_E2E_DJANGO", submit: "$PYTHON -m django_app",
		env: []string{"DJANGO_SETTINGS_MODULE=django_app"}, result: djangoResult}

	lateCelery  = celery("true")
	earlyCelery = celery("false")
)

func celery(acksLate string) framework {
	return framework{kind: "celery.celery", python: "WORKMANAGER_E2E_CELERY", submit: "$PYTHON celery_app.py",
		env: []string{"ACKS_LATE=" + acksLate}, result: celeryResult, isQuiet: true}
}

func djangoResult(c *cell, name string) string {
	var call struct {
		Result string `json:"return_value"`
	}
	jobstest.Check(c.t, json.Unmarshal([]byte(c.output(name)), &call))
	return call.Result
}

func celeryResult(c *cell, name string) string {
	var meta struct{ Result string }
	jobstest.Check(c.t, json.Unmarshal([]byte(harness.ReadText(c.t, c.dir, "celery-task-meta-"+name)), &meta))
	return meta.Result
}

const (
	handlers     = `"$BINARY" worker --handlers -j 3 --shutdown-timeout $GRACE `
	celeryWorker = `$PYTHON -m celery -A celery_app worker -c 3 --without-mingle --without-gossip --without-heartbeat`
)

var notAFleet = map[string]string{"new version": "only a fleet has versions"}

var sorts = []sort{
	{name: "kind", worker: `"$BINARY" worker --cores 3 --shutdown-timeout $GRACE --kind "job=exec python3 '$PWD/remote.py'"`, cannot: notAFleet},
	{name: "handlers", worker: handlers + "-- python3 handler.py 0", hasSteps: true, cannot: notAFleet},
	{name: "per-process", worker: handlers + "--per-process 3 -- node handler.mjs 0", hasSteps: true, isolation: sharedProcess, cannot: notAFleet},
	{name: "fleet", worker: "--slots 3 -- python3 $PWD/handler.py 0", isFleet: true},
	{name: "Python", worker: "python3 handler.py $GRACE", hasSteps: true, isolation: inWorker, cannot: notAFleet},
	{name: "JavaScript", worker: "node handler.mjs $GRACE", hasSteps: true, isolation: inWorker, cannot: notAFleet},
	{name: "Django", worker: "$PYTHON -m django workmanager_worker --concurrency 3 --shutdown-timeout $GRACE",
		framework: django, isolation: inWorker, cannot: notAFleet},
	{name: "Go", worker: `"$TEST" serve $GRACE`, hasSteps: true, isolation: goroutine, cannot: with(notAFleet, map[string]string{
		"second signal": "Serve sees no signals",
	})},
	{name: "Celery", worker: celeryWorker, framework: lateCelery, cannot: with(notAFleet, map[string]string{
		"end of the grace": celerySignals, "job ignores the stop": celerySignals, "second signal": celerySignals, "signal to all": celerySignals,
		"job fails at each stop": celerySignals,
	})},
	{name: "Celery under handlers", worker: handlers + "--per-process 3 -- " + celeryWorker,
		framework: lateCelery, isolation: sharedProcess, cannot: notAFleet},
	{name: "Celery under handlers without acks_late", worker: handlers + "--per-process 3 -- " + celeryWorker,
		framework: earlyCelery, isolation: sharedProcess, isAtMostOnce: true, cannot: with(notAFleet, map[string]string{
			"job fails at each stop": "a stop excuses no failure of such a task",
		})},
}

const celerySignals = "Celery's own worker keeps Celery's signals"

func with(a, b map[string]string) map[string]string {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return all
}

// environment returns the variables of the sort's commands, or skips the test if a tool is missing.
func (s sort) environment(t *testing.T) []string {
	harness.Need(t, false, "python3", "node")
	env := append([]string{"BINARY=" + harness.Binary, "TEST=" + jobstest.Must(filepath.Abs(os.Args[0]))}, s.framework.env...)
	if s.framework.python == "" {
		return env
	}

	python := os.Getenv(s.framework.python)
	if python == "" {
		t.Skipf("set %s to a Python interpreter with its packages of .ci/tools", s.framework.python)
	}
	return append(env, "PYTHON="+python)
}
