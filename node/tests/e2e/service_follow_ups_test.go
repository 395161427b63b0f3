//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// limitedPair is a pair with keys and a low limit. Its producers and workers share one client token.
type limitedPair struct {
	*closedPair
	env []string // NAME=VALUE
}

func newLimitedPair(t *testing.T, flags ...string) limitedPair {
	t.Helper()
	p := newClosedPair(t, append(flags, "--workers", "1", "--log-level", "info")...)
	return limitedPair{p, []string{
		"WORKMANAGER_NODE=https://" + p.addr["a"] + ",https://" + p.addr["b"],
		"WORKMANAGER_TOKEN=" + p.made.Tokens["client"],
		"WORKMANAGER_CA=" + filepath.Join(p.keys, "ca.crt"),
	}}
}

// start runs a shell command with the client's variables.
func (p limitedPair) start(t *testing.T, command string) *harness.Process {
	t.Helper()
	return harness.Launch(t, command, slices.Concat([]string{"env"}, p.env, []string{"sh", "-c", "exec " + command})...)
}

// drainSteps runs a command that submits first steps up to the limit, and then a worker.
// Each first step submits a second, and both must run once.
func (p limitedPair) drainSteps(t *testing.T, fill, work string) {
	t.Helper()
	c := &client.Client{URLs: []string{"https://" + p.addr["a"]}, Token: p.made.Tokens["client"], CAFile: filepath.Join(p.keys, "ca.crt")}
	defer c.Close()
	steps := func() []jobs.View {
		page, err := c.Jobs(t.Context(), jobs.ListQuery{Limit: 1000})
		jobstest.Check(t, err)
		return slices.DeleteFunc(page.Jobs, func(j jobs.View) bool { return j.Kind == "" })
	}

	p.start(t, fill).MustSucceed()
	harness.Poll(t, convergeTimeout, "both nodes have the first steps", func() string {
		if a, b := p.status(p.a).OpenJobs, p.status(p.b).OpenJobs; a != b {
			return fmt.Sprintf("got %d and %d", a, b)
		}
		return ""
	})
	firstSteps := len(steps())
	if firstSteps < 10 {
		t.Fatalf("got %d first steps, want about 50", firstSteps)
	}

	worker := p.start(t, work)
	harness.PollSlowly(t, 2*time.Minute, "each step has completed in one attempt", func() string {
		completed := slices.DeleteFunc(steps(), func(j jobs.View) bool { return j.State() != jobs.StateCompleted || j.Attempts != 1 })
		if len(completed) != 2*firstSteps {
			return fmt.Sprintf("got %d, want %d\n%s", len(completed), 2*firstSteps, harness.Tail(worker.Log.String(), 2000))
		}
		return ""
	})
}

var limitsScript = "env PYTHONPATH='" + jobstest.Path("web/clients") + "' python3 -B testdata/clients/client_limits.py "

// Guarantee: overload.
func TestClients_pythonStepsDrainAtTheLimit(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3")
	for route, prefix := range workerPrefixes() {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			p := newLimitedPair(t, "--max-client-jobs", "50")
			p.drainSteps(t, limitsScript+"fill", prefix+" "+limitsScript+"work")
		})
	}
}

// Guarantee: overload.
func TestDjango_stepsDrainAtTheLimit(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, limit := range []struct {
		flag, value  string
		paddingBytes int // a task's output repeats its arguments
	}{{"max-client-jobs", "50", 0}, {"max-content-bytes", "2MiB", 10_000}} {
		for route, prefix := range workerPrefixes() {
			t.Run(limit.flag+" "+route, func(t *testing.T) {
				t.Parallel()
				site := newDjangoSiteAt(t, "WORKMANAGER_E2E_DJANGO", nil)
				manage := "env -C " + shellWord(site.dir) + " DJANGO_SETTINGS_MODULE=steps_settings " + shellWord(site.python) + " -m django "

				fill := fmt.Sprintf("shell -c 'from shop.steps import fill; fill(%d)'", limit.paddingBytes)
				newLimitedPair(t, "--"+limit.flag, limit.value).drainSteps(t, manage+fill, prefix+" "+manage+"workmanager_worker")
			})
		}
	}
}

// Guarantee: overload.
func TestCelery_chainsAndRetriesDrainAtTheLimit(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	limits := []struct {
		flag, value, refusal string
		paddingBytes         int
	}{
		{flag: "max-client-jobs", value: "50", refusal: "--max-client-jobs"},
		{flag: "max-content-bytes", value: "8MiB", refusal: `client "`, paddingBytes: 20_000},
	}
	for _, limit := range limits {
		for _, pool := range []string{"prefork", "solo", "threads", "gevent"} {
			t.Run(limit.flag+" "+pool, func(t *testing.T) {
				t.Parallel()
				site := newCelerySite(t, "SITE_POOL="+pool, "SITE_REFUSAL="+limit.refusal, fmt.Sprint("SITE_PADDING=", limit.paddingBytes))
				site.env = append(site.env, newLimitedPair(t, "--"+limit.flag, limit.value).env...)
				site.unittest("test_limits")
			})
		}
	}
}

// Guarantee: overload.
func TestClients_pythonWorkerRunsWhileCallersHaveAllLongPolls(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3")
	p := newLimitedPair(t, "--max-waiters", "8")
	p.env = append(p.env, "WORKMANAGER_NODE=https://"+p.addr["a"]) // each node has its own long polls
	p.start(t, limitsScript+"wait").MustSucceed()
}
