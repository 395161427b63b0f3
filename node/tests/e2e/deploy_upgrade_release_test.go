//go:build linux

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// lastRelease is the commit of the last release.
const lastRelease = "931c3ad1"

func TestUpgrade_mixedPairWithTheLastReleaseHasEveryFeature(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	released := buildCommit(t, lastRelease)
	for _, older := range []string{"a", "b"} {
		t.Run(older+" is older", func(t *testing.T) {
			t.Parallel()
			p := newReleasePair(t, map[string]string{older: released}, "--keep-inputs")
			p.beginWork("mixed", releaseFeatures)
			p.finishWork()
		})
	}
}

// Guarantee: deployment.
func TestUpgrade_finishesTheWorkOfTheLastRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, lastRelease)
	orders := [][]string{{"a", "b"}, {"b", "a"}}
	for _, order := range orders[:tier.Repeats(1, len(orders))] {
		t.Run(order[0]+" first", func(t *testing.T) {
			t.Parallel()
			p := newReleasePair(t, map[string]string{"a": released, "b": released}, "--keep-inputs")
			for _, name := range order {
				p.beginWork("before-"+name, releaseFeatures)
				p.upgrade(name)
			}
			p.finishWork()
		})
	}
}

// The schemas are equal, so the data directories stay in place, as upgrading.md says.
//
// Guarantee: deployment.
func TestUpgrade_lastReleaseFinishesTheWorkAfterARollback(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, lastRelease)
	p := newReleasePair(t, map[string]string{}, "--keep-inputs")
	p.beginWork("upgraded", releaseFeatures)

	for _, n := range p.nodes() {
		p.checkReplicas()
		n.Stop()
		p.startWith(n, released)
	}
	p.finishWork()
}

// Guarantee: deployment.
func TestUpgrade_workersOfTheLastReleaseGetMediumInputs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3", "node")
	dir := t.TempDir()
	for name, text := range map[string]string{
		"workmanager.py":  releasedLibrary(t, lastRelease, ".py"),
		"workmanager.mjs": releasedLibrary(t, lastRelease, ".mjs"),
		"echo.py":         `import sys, workmanager; workmanager.Client(sys.argv[1]).work("py", lambda job: job.input, concurrency=100)`,
		"echo.mjs":        `import { Client } from "./workmanager.mjs"; await new Client({ nodes: process.argv[2] }).work("js", (job) => job.input, { concurrency: 100 });`,
	} {
		harness.WriteText(t, filepath.Join(dir, name), text)
	}

	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	for kind, worker := range map[string][]string{
		"go": {buildCommit(t, lastRelease), "worker", "--node", n.URL(""), "--kind", "go=cat"},
		"py": {"python3", filepath.Join(dir, "echo.py"), n.URL("")},
		"js": {"node", filepath.Join(dir, "echo.mjs"), n.URL("")},
	} {
		inputs := map[string]string{}
		for i := range 120 { // more than one response carries
			input := mediumSized(fmt.Sprint(kind, i))
			inputs[n.Submit(kind, input)] = input
		}

		harness.Launch(t, kind+" worker", worker...)
		for id, input := range inputs {
			n.AwaitOutput(id, input)
		}
	}
}

// mediumSized returns a distinct input that the database stores, but not in its job's row.
func mediumSized(name string) string { return strings.Repeat(name+"\n", 20_000/len(name)) }

// A node appends zeros to its database before a commit, and a kill may leave them there.
func TestUpgrade_opensADatabaseOfTheLastReleaseWithAppendedZeros(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, lastRelease)
	p := newReleasePair(t, map[string]string{"a": released}, "--keep-inputs")
	p.beginWork("killed", features{"empty": releaseFeatures["empty"]})
	p.a.Kill()

	file := jobstest.Must(os.OpenFile(filepath.Join(p.a.Dir, "workmanager.db"), os.O_WRONLY|os.O_APPEND, 0))
	jobstest.Must(file.Write(make([]byte, 4<<20+1000)))
	jobstest.Check(t, file.Close())

	p.startWith(p.a, harness.Binary)
	p.finishWork()
}

// Both nodes are stopped, as upgrading.md says for these releases.
//
// Guarantee: deployment.
func TestUpgrade_finishesTheWorkOfOlderReleases(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, tc := range []struct {
		release, commit string
		features        features
		flags           []string
	}{
		{"0.5.0", "26caa0c4", schema9Features, nil},
		{"0.6.0", "ef5a8a64", schema10Features, []string{"--keep-inputs"}},
		{"0.7.0", "8b53eec8", releaseFeatures, []string{"--keep-inputs"}},
		{"0.8.0", "35f7402f", releaseFeatures, []string{"--keep-inputs"}},
		{"0.9.0", "907c9abd", releaseFeatures, []string{"--keep-inputs"}},
		{"0.10.0", "1cbd74df", releaseFeatures, []string{"--keep-inputs"}},
		{"0.11.0", "72d05dab", releaseFeatures, []string{"--keep-inputs"}},
		{"0.12.0", "89e06f09", releaseFeatures, []string{"--keep-inputs"}},
		{"0.13.0", "bbbdfcd0", releaseFeatures, []string{"--keep-inputs"}},
		{"0.14.0", "edeed75c", releaseFeatures, []string{"--keep-inputs"}},
		{"0.15.0", "a8a76005", releaseFeatures, []string{"--keep-inputs"}},
		{"0.16.0", "ff23bc86", releaseFeatures, []string{"--keep-inputs"}},
		{"0.17.0", "6db6954d", releaseFeatures, []string{"--keep-inputs"}},
		{"0.18.0", "9b260349", releaseFeatures, []string{"--keep-inputs"}},
		{"0.19.0", "22520776", releaseFeatures, []string{"--keep-inputs"}},
	} {
		t.Run(tc.release, func(t *testing.T) {
			t.Parallel()
			released := buildCommit(t, tc.commit)
			p := newReleasePair(t, map[string]string{"a": released, "b": released}, tc.flags...)
			p.beginWork("old", tc.features)
			p.checkReplicas()
			p.b.Stop()
			p.a.Stop()

			p.closed.builds["a"] = harness.Binary
			p.a.Node = p.as("client", p.closed.up("a"))
			p.startWith(p.b, harness.Binary)
			p.finishWork()
		})
	}
}

// features lists, by name, what a pair stores and replicates. Each function leaves unfinished work at
// node n, under a kind of its own, and returns the function that finishes and checks that work.
type features map[string]func(p *releasePair, n *harness.Node, kind string) (finish func(*harness.Node))

// with returns the features of both lists.
func (f features) with(more features) features {
	all := maps.Clone(f)
	maps.Copy(all, more)
	return all
}

// releaseFeatures are the features of lastRelease. The nodes need --keep-inputs.
var releaseFeatures = schema10Features.with(features{
	"headers": (*releasePair).beginJobWithHeaders,
	"started": (*releasePair).beginStartedJob,
	"empty":   (*releasePair).beginEmptyJobs,
})

// schema10Features are the features of the first release with schema 10.
var schema10Features = schema9Features.with(features{
	"kept":      (*releasePair).beginKeptInput,
	"unstarted": (*releasePair).beginUnstartedJob,
	"run-now":   (*releasePair).beginScheduleRun,
})

// schema9Features are the features of the last release with schema 9.
var schema9Features = features{
	"hash":     (*releasePair).beginHashJob,
	"blobs":    (*releasePair).beginLargeJobs,
	"medium":   (*releasePair).beginMediumJobs,
	"group":    (*releasePair).beginGroup,
	"unique":   (*releasePair).beginUniqueJobs,
	"schedule": (*releasePair).beginSchedule,
	"delay":    (*releasePair).beginDelayedJob,
	"program":  (*releasePair).beginRegisteredProgram,
	"limit":    (*releasePair).beginLimitedJobs,
	"failures": (*releasePair).beginFailedJobs,
	"waiting":  (*releasePair).beginWaitingJobs,
	"priority": (*releasePair).beginPrioritizedJobs,
}

// releasePair is a pair with keys, which registered programs need.
type releasePair struct {
	*pair      // its nodes send the client's token
	closed     *closedPair
	restarted  time.Time // the latest start of a node
	unfinished []func()
}

func newReleasePair(t *testing.T, builds map[string]string, flags ...string) *releasePair {
	p := &releasePair{pair: &pair{t: t}}
	p.closed = newClosedPairBy(t, func(c *closedPair) {
		c.builds = builds
		c.flags = append([]string{"--workers", "0", "--compare-interval", "1s"}, flags...)
	})
	p.a = &pairNode{Node: p.as("client", p.closed.a), label: "a", p: p.pair}
	p.b = &pairNode{Node: p.as("client", p.closed.b), label: "b", p: p.pair}
	p.restarted = time.Now()
	return p
}

// tokenTransport sends requests over TLS, with a token.
type tokenTransport struct {
	base  http.RoundTripper
	token string
}

func (t tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "https"
	r.Header.Set("Authorization", "Bearer "+t.token)
	return t.base.RoundTrip(r)
}

// as returns a node whose requests have the token of a role.
func (p *releasePair) as(role string, n *harness.Node) *harness.Node {
	c := harness.TLSClient(p.t, p.closed.keys)
	c.Transport = tokenTransport{c.Transport, p.closed.made.Tokens[role]}
	return &harness.Node{Process: n.Process, Dir: n.Dir, Addr: n.Addr, HTTP: c}
}

// upgrade restarts a node with the build under test.
func (p *releasePair) upgrade(name string) {
	n := map[string]*pairNode{"a": p.a, "b": p.b}[name]
	p.checkReplicas()
	n.Stop()
	p.startWith(n, harness.Binary)
}

// startWith starts a stopped node with the given program.
func (p *releasePair) startWith(n *pairNode, program string) {
	p.closed.builds[n.label] = program
	n.Node = p.as("client", p.closed.up(n.label))
	p.restarted = time.Now()
	p.awaitRedundant()
}

// beginWork begins every feature at each node. finishWork finishes it at the other node.
func (p *releasePair) beginWork(stage string, all features) {
	for _, n := range p.nodes() {
		for name, begin := range all {
			finish := begin(p, n.Node, name+"-"+stage+"-at-"+n.label)
			p.unfinished = append(p.unfinished, func() { finish(n.other().Node) })
		}
	}
	p.awaitRedundant()
}

func (p *releasePair) finishWork() {
	for _, finish := range p.unfinished {
		finish()
	}
	p.checkReplicas()
}

// checkReplicas checks that both nodes list the same jobs, and that their next comparison raises no alarm.
func (p *releasePair) checkReplicas() {
	p.awaitRedundant()
	p.equal()
	since := time.Now()
	for _, n := range p.nodes() {
		harness.Poll(p.t, harness.SyncTimeout, "node "+n.label+" compares its rows without an alarm", func() string {
			s := n.Status()
			c := s.Peer.Compare
			if c.At == nil || c.At.Before(since) || c.Error != "" || s.Alarms+c.Alarms > 0 {
				return fmt.Sprintf("%d alarms, %+v", s.Alarms, c)
			}
			return ""
		})
	}
}

// checkNoneReady checks that neither node leases a job of a kind.
func (p *releasePair) checkNoneReady(kind string) {
	p.t.Helper()
	for _, n := range p.nodes() {
		n.Must(http.StatusNoContent, "POST", "/v1/work/"+kind, nil)
	}
}

// runOnlyJob completes the one job of a kind that is ready, and checks its input and output.
func (p *releasePair) runOnlyJob(n *harness.Node, kind, input string) {
	p.t.Helper()
	lease, r := n.Take(kind, "lease=10m")
	if string(r.Body) != input {
		p.t.Fatalf("%s: leased %v, want %q", kind, r, harness.Tail(input, 100))
	}
	p.checkNoneReady(kind)
	n.Must(http.StatusOK, "PUT", lease, strings.NewReader(strings.ToUpper(input)))
	p.checkOutput(r.Header.Get(api.HeaderJob), strings.ToUpper(input))
}

func (p *releasePair) checkOutput(id, want string) {
	p.t.Helper()
	for _, n := range p.nodes() {
		n.AwaitOutput(id, want)
	}
}

func (p *releasePair) beginHashJob(n *harness.Node, data string) func(*harness.Node) {
	const iterations = 100_000
	id := n.Enqueue(data, iterations)
	return func(n *harness.Node) {
		worker := harness.Launch(p.t, "worker", harness.Binary, "worker", "--cores", "1", "--node", "https://"+n.Addr,
			"--ca", filepath.Join(p.closed.keys, "ca.crt"), "--token", p.closed.made.Tokens["worker"])
		for _, n := range p.nodes() {
			n.Completed(id, harness.Chain(data, iterations))
		}
		worker.Signal(syscall.SIGTERM)
		worker.Wait(harness.DownTimeout) // if an earlier worker did the job, the signal may precede its handler
	}
}

func (p *releasePair) beginLargeJobs(n *harness.Node, kind string) func(*harness.Node) {
	return p.beginJobsWithBlobs(n, kind, fileSized)
}

func (p *releasePair) beginMediumJobs(n *harness.Node, kind string) func(*harness.Node) {
	return p.beginJobsWithBlobs(n, kind, mediumSized)
}

// beginJobsWithBlobs leaves a completed, a failed, a leased and a queued job.
func (p *releasePair) beginJobsWithBlobs(n *harness.Node, kind string, sized func(string) string) func(*harness.Node) {
	blob := func(name string) string { return sized(kind + " " + name) }
	completed := n.Submit(kind, blob("completed"))
	p.runOnlyJob(n, kind, blob("completed"))
	failed := n.Submit(kind, blob("failed"))
	lease, _ := n.Take(kind, "")
	n.Must(http.StatusOK, "DELETE", lease+"?final=true", nil)
	leased := n.Submit(kind, blob("leased"))
	lease, _ = n.Take(kind, "lease=10m")
	n.Submit(kind, blob("queued"))
	return func(n *harness.Node) {
		p.checkOutput(completed, strings.ToUpper(blob("completed")))
		n.Must(http.StatusOK, "PUT", lease, strings.NewReader(blob("output")))
		p.checkOutput(leased, blob("output"))
		p.runOnlyJob(n, kind, blob("queued"))
		n.Must(http.StatusOK, "POST", "/v1/jobs/"+failed+"/retry", nil)
		p.runOnlyJob(n, kind, blob("failed"))
	}
}

func (p *releasePair) beginGroup(n *harness.Node, kind string) func(*harness.Node) {
	n.SubmitWith(kind, "group="+kind, "first")
	n.SubmitWith(kind, "group="+kind, "second")
	return func(n *harness.Node) {
		n.SubmitWith(kind, "group="+kind, "third")
		for _, input := range []string{"first", "second", "third"} {
			p.runOnlyJob(n, kind, input)
		}
	}
}

func (p *releasePair) beginUniqueJobs(n *harness.Node, kind string) func(*harness.Node) {
	replaced := n.SubmitWith(kind, "unique=true&delay=1h&group="+kind, "replaced")
	return func(n *harness.Node) {
		n.SubmitWith(kind, "unique=true&group="+kind, "newest")
		for _, n := range p.nodes() {
			n.AwaitJob(replaced, "cancelled", func(j api.Job) bool { return j.State == "cancelled" })
		}
		p.runOnlyJob(n, kind, "newest")
	}
}

// Both nodes submit the job of a slot, so their builds must give it the same ID.
func (p *releasePair) beginSchedule(n *harness.Node, kind string) func(*harness.Node) {
	n.PutJSON("/v1/schedules/"+kind, `{"cron": "* * * * *", "kind": "`+kind+`"}`)
	return func(n *harness.Node) {
		list := func() []api.Job {
			var page api.JobList
			harness.Decode(p.t, n.Must(http.StatusOK, "GET", "/v1/jobs?kind="+kind, nil), &page)
			return page.Jobs
		}
		harness.PollSlowly(p.t, convergeTimeout, kind+" submits a job after the latest restart", func() string {
			if !slices.ContainsFunc(list(), func(j api.Job) bool { return j.CreatedAt.After(p.restarted) }) {
				return "no such job"
			}
			return ""
		})
		n.Must(http.StatusNoContent, "DELETE", "/v1/schedules/"+kind, nil)
		p.awaitRedundant()
		slots := map[string]bool{}
		for _, j := range list() {
			if slots[j.Name] {
				p.t.Errorf("two jobs are named %q", j.Name)
			}
			slots[j.Name] = true
		}
		for _, n := range p.nodes() {
			n.Must(http.StatusNotFound, "GET", "/v1/schedules/"+kind, nil)
		}
	}
}

func (p *releasePair) beginDelayedJob(n *harness.Node, kind string) func(*harness.Node) {
	id := n.SubmitWith(kind, "delay=1h", "later")
	want := *n.Job(id).RunAt
	return func(n *harness.Node) {
		if got := n.Job(id).RunAt; got == nil || !got.Equal(want) {
			p.t.Errorf("%s: the job starts at %v, want %v", kind, got, want)
		}
		p.checkNoneReady(kind)
		n.Must(http.StatusOK, "POST", "/v1/jobs/"+id+"/reschedule", nil)
		p.runOnlyJob(n, kind, "later")
	}
}

func (p *releasePair) beginRegisteredProgram(n *harness.Node, kind string) func(*harness.Node) {
	script := "#!/bin/sh\n" + fileSized("# "+kind)
	operator := p.as("operator", n)
	sum := harness.Chain(script, 1)
	operator.Must(http.StatusNoContent, "PUT", "/v1/contents/"+sum, strings.NewReader(script))
	operator.PutJSON("/v1/programs/"+kind, `{"command": ["tool", "-v"], "files": [{"path": "tool", "sha512": "`+sum+`", "executable": true}]}`)
	id := n.Submit(kind, "in")
	return func(n *harness.Node) {
		worker := &client.Client{URLs: []string{"https://" + n.Addr}, CAFile: filepath.Join(p.closed.keys, "ca.crt"), Token: p.closed.made.Tokens["worker"], Worker: kind}
		defer worker.Close()
		printProgram := func(ctx context.Context, _ io.Reader, j client.Leased) (io.Reader, error) {
			var out bytes.Buffer
			fmt.Fprint(&out, j.Program, j.Args)
			return &out, j.ReadFile(ctx, j.Files[0], &out)
		}
		isLeased, err := worker.Work(p.t.Context(), kind, client.WorkOptions{Wait: 20 * time.Second}, printProgram)
		if !isLeased || err != nil {
			p.t.Fatalf("%s: leased: %t, error: %v", kind, isLeased, err)
		}
		p.checkOutput(id, "tool[-v]"+script)
	}
}

func (p *releasePair) beginLimitedJobs(n *harness.Node, kind string) func(*harness.Node) {
	p.as("operator", n).PutJSON("/v1/kinds/"+kind+"/limit", `{"concurrency": 1}`)
	n.Submit(kind, "limited")
	return func(n *harness.Node) {
		n.Submit(kind, "limited")
		p.awaitRedundant()
		p.runOnlyJob(n, kind, "limited")
		p.runOnlyJob(n, kind, "limited")
	}
}

// checkListed checks that a filter selects exactly the given jobs at both nodes.
func (p *releasePair) checkListed(filter string, want ...string) {
	p.t.Helper()
	want = slices.Sorted(slices.Values(want))
	for _, n := range p.nodes() {
		harness.Poll(p.t, harness.SyncTimeout, fmt.Sprintf("node %s lists %v for %s", n.label, want, filter), func() string {
			var page api.JobList
			harness.Decode(p.t, n.Must(http.StatusOK, "GET", "/v1/jobs?"+filter, nil), &page)
			var got []string
			for _, j := range page.Jobs {
				got = append(got, j.ID)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Sprint(got)
			}
			return ""
		})
	}
}

// endAttempt leases the next job of a kind, and ends the attempt without a result, as the query says.
func endAttempt(n *harness.Node, kind, query string, headers ...string) {
	n.T.Helper()
	lease, _ := n.Take(kind, "")
	n.Must(http.StatusOK, "DELETE", lease+"?"+query, nil, headers...)
}

// beginFailedJobs leaves three failed jobs with two causes. One error is longer than a key.
func (p *releasePair) beginFailedJobs(n *harness.Node, kind string) func(*harness.Node) {
	fail := func(reason string) string {
		id := n.Submit(kind, "failed")
		endAttempt(n, kind, "final=true&reason="+url.QueryEscape(reason))
		return id
	}
	declined := []string{fail("card of customer 100234 declined"), fail("card of customer 100777 declined")}
	deadlocked := fail("deadlock in" + strings.Repeat(" SELECT id FROM orders;", 15))
	return func(n *harness.Node) {
		p.checkListed("kind="+kind+"&error=declined", declined...)
		p.checkListed("kind="+kind+"&error=deadlock", deadlocked)
		var list api.FailureList
		harness.Decode(p.t, n.Must(http.StatusOK, "GET", "/v1/failures?kind="+kind, nil), &list)
		if len(list.Failures) != 2 || list.Failures[0].Jobs != 2 || list.Failures[1].Jobs != 1 {
			p.t.Fatalf("%s: the failures are %+v, want groups of 2 jobs and 1", kind, list.Failures)
		}
		byKey := "kind=" + kind + "&error_key=" + url.QueryEscape(list.Failures[0].ErrorKey)
		p.checkListed(byKey, declined...)
		n.Must(http.StatusOK, "POST", "/v1/jobs/"+deadlocked+"/retry", nil)
		p.runOnlyJob(n, kind, "failed")
		p.checkListed("kind="+kind+"&state=failed", declined...)
	}
}

// beginWaitingJobs leaves a job for each reason to wait, and a group in which one job has ended.
func (p *releasePair) beginWaitingJobs(n *harness.Node, kind string) func(*harness.Node) {
	ended := n.SubmitWith(kind, "group="+kind, "ended")
	p.runOnlyJob(n, kind, "ended")
	retrying := n.SubmitWith(kind, "group="+kind, "retrying")
	endAttempt(n, kind, "retry_after=1h&reason=connection+refused")
	held := n.SubmitWith(kind, "group="+kind, "held")
	snoozed := n.Submit(kind, "snoozed")
	endAttempt(n, kind, "retry_after=1h&back=true")
	scheduled := n.SubmitWith(kind, "delay=1h", "scheduled")
	return func(n *harness.Node) {
		p.checkListed("group="+kind, ended, retrying, held)
		p.checkListed("kind="+kind+"&state=retrying&error=refused", retrying)
		p.checkListed("kind="+kind+"&state=held", held)
		p.checkListed("kind="+kind+"&state=snoozed", snoozed)
		p.checkListed("kind="+kind+"&state=scheduled", scheduled)
		p.checkNoneReady(kind)
		n.Must(http.StatusOK, "POST", "/v1/jobs/"+retrying+"/reschedule", nil)
		p.runOnlyJob(n, kind, "retrying")
		p.runOnlyJob(n, kind, "held")
	}
}

// Jobs of priority 0 are found through another index than the rest.
func (p *releasePair) beginPrioritizedJobs(n *harness.Node, kind string) func(*harness.Node) {
	n.Submit(kind, "usual")
	n.SubmitWith(kind, "priority=5", "urgent")
	return func(n *harness.Node) {
		for _, want := range []string{"urgent", "usual"} {
			lease, r := n.Take(kind, "lease=10m")
			if string(r.Body) != want {
				p.t.Errorf("%s: leased %v, want %q", kind, r, want)
			}
			n.Must(http.StatusOK, "PUT", lease, nil)
		}
	}
}

func (p *releasePair) beginKeptInput(n *harness.Node, kind string) func(*harness.Node) {
	id := n.Submit(kind, "kept")
	p.runOnlyJob(n, kind, "kept")
	return func(*harness.Node) {
		for _, n := range p.nodes() {
			if r := n.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/input", nil); string(r.Body) != "kept" {
				p.t.Errorf("%s: the input at node %s is %v", kind, n.label, r)
			}
		}
	}
}

// beginUnstartedJob releases a job that no handler has seen, so its second lease is its first attempt.
func (p *releasePair) beginUnstartedJob(n *harness.Node, kind string) func(*harness.Node) {
	n.Submit(kind, "unstarted")
	endAttempt(n, kind, "back=true", api.HeaderUnstarted, "1")
	return func(n *harness.Node) {
		lease, r := n.Take(kind, "lease=10m")
		leases, attempts := r.Header.Get(api.HeaderAttempt), r.Header.Get(api.HeaderRunAttempt)
		if leases != "2" || attempts != "1" {
			p.t.Errorf("%s: lease %s is attempt %s, want 2 and 1", kind, leases, attempts)
		}
		n.Must(http.StatusOK, "PUT", lease, nil)
	}
}

func (p *releasePair) beginJobWithHeaders(n *harness.Node, kind string) func(*harness.Node) {
	n.Must(http.StatusCreated, "POST", "/v1/kinds/"+kind+"/jobs?label=gold", strings.NewReader("in"), api.HeaderHeaders, "trace=7f3a")
	return func(n *harness.Node) {
		n.Must(http.StatusOK, "PUT", takeTraced(n, kind, "7f3a"), nil)
	}
}

// takeTraced leases a job with headers, checks its header, and returns the lease's path.
func takeTraced(n *harness.Node, kind, wantTrace string) string {
	n.T.Helper()
	lease, r := n.Take(kind, "lease=10m")
	var job api.LeasedJob
	harness.Decode(n.T, n.Must(http.StatusOK, "GET", lease, nil), &job)
	if job.Headers["trace"] != wantTrace || r.Header.Get(api.HeaderLabel) != "gold" {
		n.T.Fatalf("node %s leased %s with the headers %v and the label %q, want the trace %q", n.Addr, kind, job.Headers, r.Header.Get(api.HeaderLabel), wantTrace)
	}
	return lease
}

// beginStartedJob fails an attempt that has reported its start, so the start of the next attempt is refused.
func (p *releasePair) beginStartedJob(n *harness.Node, kind string) func(*harness.Node) {
	n.Submit(kind, "started")
	lease, _ := n.Take(kind, "lease=10m")
	reportStart(n, lease, "")
	n.Must(http.StatusOK, "DELETE", lease+"?reason=lost", nil)
	return func(n *harness.Node) {
		lease, _ := n.Take(kind, "lease=10m")
		reportStart(n, lease, jobs.CodeAlreadyStarted)
		n.Must(http.StatusOK, "PUT", lease, nil)
	}
}

// beginEmptyJobs leaves a completed and a queued job, whose input, output and stderr are empty. The drivers of
// SQLite in 0.12.0 and in later releases read an empty BLOB differently.
func (p *releasePair) beginEmptyJobs(n *harness.Node, kind string) func(*harness.Node) {
	submitWithEmptyStderr := func() string {
		id := n.Submit(kind, "")
		lease, _ := n.Take(kind, "lease=10m")
		n.Must(http.StatusNoContent, "PUT", lease+"/stderr", nil)
		n.Must(http.StatusOK, "DELETE", lease+"?back=true", nil)
		return id
	}
	completed := submitWithEmptyStderr()
	p.runOnlyJob(n, kind, "")
	queued := submitWithEmptyStderr()

	return func(n *harness.Node) {
		p.runOnlyJob(n, kind, "")
		for _, id := range []string{completed, queued} {
			p.checkOutput(id, "")
			for _, n := range p.nodes() {
				if r := n.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/stderr", nil); len(r.Body) > 0 {
					p.t.Errorf("%s: the stderr at node %s is %q, want none", kind, n.label, r.Body)
				}
			}
		}
	}
}

// The jobs of a schedule form a group, so both builds must give it the same key.
func (p *releasePair) beginScheduleRun(n *harness.Node, kind string) func(*harness.Node) {
	path := "/v1/schedules/" + kind
	n.PutJSON(path, `{"cron": "0 0 29 2 *", "kind": "`+kind+`"}`)
	n.Must(http.StatusCreated, "POST", path+"/run", nil)
	return func(n *harness.Node) {
		n.Must(http.StatusCreated, "POST", path+"/run", nil)
		p.runOnlyJob(n, kind, "")
		p.runOnlyJob(n, kind, "")
		n.Must(http.StatusNoContent, "DELETE", path, nil)
	}
}
