//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// An actor returns the command that cancels or purges the jobs with the label "acct", and prints the counts as JSON.
// Unless kind is empty, it is a second filter.
type actor func(do, kind string) []string

// actors has the interfaces that repeat a purge. The command line uses the Go client.
var actors = map[string]actor{
	"cli": func(do, kind string) []string {
		argv := []string{harness.Binary, "job", "cancel", "--label", "acct", "-o", "json", fmt.Sprint("--purge=", do == api.DoPurge)}
		if kind != "" {
			argv = append(argv, "--kind", kind)
		}
		return argv
	},
	"python": func(do, kind string) []string {
		const script = `import json, sys, workmanager
more = {"kind": sys.argv[2]} if sys.argv[2] else {}
print(json.dumps(getattr(workmanager.Client(), sys.argv[1])(label="acct", **more)))`
		return []string{"PYTHONPATH=" + jobstest.Path("web/clients"), "python3", "-B", "-c", script, do, kind}
	},
	"javascript": func(do, kind string) []string {
		const script = `const [library, action, kind] = process.argv.slice(1);
const { Client } = await import(library);
console.log(JSON.stringify(await new Client()[action]({ label: "acct", ...(kind && { kind }) })));`
		return []string{"node", "--input-type=module", "-e", script, jobstest.Path("web/clients/workmanager.mjs"), do, kind}
	},
}

func forEachActor(t *testing.T, test func(*testing.T, actor)) {
	harness.Need(t, false, "python3", "node")
	for name, a := range actors {
		t.Run(name, func(t *testing.T) { test(t, a) })
	}
}

func (a actor) start(t *testing.T, nodeVariable, do, kind string) *harness.Process {
	return harness.Launch(t, do, append([]string{"env", nodeVariable}, a(do, kind)...)...)
}

// requirePurged checks that an actor succeeds, and reports count matched and purged jobs.
func requirePurged(t *testing.T, p *harness.Process, count int64) {
	t.Helper()
	p.MustSucceed()
	var got struct{ Matched, Changed, Purged int64 }
	jobstest.Check(t, json.Unmarshal([]byte(p.Out.String()), &got))
	if got.Matched != count || got.Changed+got.Purged != count {
		t.Fatalf("got %s, want %d purged jobs", p.Out.String(), count)
	}
}

// Guarantee: restarts.
func TestClients_purgeOfALabelOutlastsARestart(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	countAt := func(n *pairNode) int64 {
		var page api.JobList
		jobstest.Check(t, n.Page("/v1/jobs?label=acct&order=oldest&limit=1", &page))
		return page.Totals.Queued
	}

	forEachActor(t, func(t *testing.T, a actor) {
		// If the purge ends before the node stops, the next one is longer.
		for count, left := int64(3000), int64(0); left == 0; count *= 2 {
			for range count / 1000 {
				lines := strings.Repeat(`{"kind":"k","label":"acct","data":""}`+"\n", 1000)
				p.a.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(lines), "Content-Type", api.MediaNDJSON)
			}
			p.inStep()

			purge := a.start(t, p.nodeVariable(), api.DoPurge, "")
			jobstest.Await(t, func() int64 { return countAt(p.a) }, func(n int64) bool { return n < count })
			purge.Signal(syscall.SIGSTOP)
			p.a.Stop()
			left = countAt(p.b)
			purge.Signal(syscall.SIGCONT)
			p.a.up()

			requirePurged(t, purge, count)
			p.inStep()
			for _, n := range p.nodes() {
				jobstest.Await(t, func() int64 { return countAt(n) }, func(n int64) bool { return n == 0 })
			}
		}
	})
}

// scriptedActions is a node whose first action on 10 jobs changes 3, and is then reported with the given response.
// A second action finds 6 jobs, and changes them.
type scriptedActions struct {
	status int
	body   string

	mu    sync.Mutex
	begun int
}

func (s *scriptedActions) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	if r.Method != http.MethodPost {
		if s.status != http.StatusOK {
			w.Header().Set("Content-Type", api.MediaProblem)
		}
		w.WriteHeader(s.status)
		fmt.Fprint(w, s.body)
		return
	}

	s.begun++
	if s.begun == 1 {
		fmt.Fprint(w, `{"id":"A","jobs":10,"changed":3,"skipped":0,"ended":false}`)
		return
	}
	fmt.Fprint(w, `{"id":"B","jobs":6,"changed":6,"skipped":0,"ended":true}`)
}

func TestClients_repeatOnlyAnInterruptedPurgeOfALabel(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const (
		ended    = `{"id":"A","jobs":10,"changed":4,"skipped":0,"ended":true,"error":"the reason","code":%q}`
		problem  = `{"status":%d,"code":%q,"detail":"the reason"}`
		purge, k = api.DoPurge, "k"
	)
	forEachActor(t, func(t *testing.T, a actor) {
		for _, test := range []struct {
			do, kind   string
			status     int
			body       string
			isRepeated bool
		}{
			{purge, "", 200, fmt.Sprintf(ended, "stopping"), true},
			{purge, "", 404, fmt.Sprintf(problem, 404, "not_found"), true},
			{purge, "", 503, fmt.Sprintf(problem, 503, "unavailable"), true},
			{purge, "", 200, fmt.Sprintf(ended, "disk_full"), false},
			{purge, "", 403, fmt.Sprintf(problem, 403, "forbidden"), false},
			{purge, k, 200, fmt.Sprintf(ended, "stopping"), false},
			{api.DoCancel, "", 200, fmt.Sprintf(ended, "stopping"), false},
			{api.DoCancel, "", 404, fmt.Sprintf(problem, 404, "not_found"), false},
		} {
			node := &scriptedActions{status: test.status, body: test.body}
			server := httptest.NewServer(node)
			p := a.start(t, "WORKMANAGER_NODE="+server.URL, test.do, test.kind)
			code := p.Wait(harness.SyncTimeout)
			server.Close()

			if test.isRepeated {
				requirePurged(t, p, 10)
			} else if code == 0 || node.begun != 1 || !strings.Contains(p.Log.String(), "the reason") {
				t.Errorf("%+v: exit code %d after %d actions, want a failure after one:\n%s", test, code, node.begun, p.Log.String())
			}
		}
	})
}
