//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// tenantPair is a pair that requires tokens, with the clients alice and bob and an operator.
type tenantPair struct {
	*closedPair
	clients map[string]*client.Client // by name@node
}

func newTenantPair(t *testing.T, flags ...string) *tenantPair {
	t.Helper()
	o := &tenantPair{clients: map[string]*client.Client{}}
	o.closedPair = newClosedPairBy(t, func(p *closedPair) {
		p.flags = append(flags, "--workers", "1")
		for _, name := range []string{"alice", "bob"} {
			p.made.Tokens[name] = strings.TrimSpace(harness.Command(t, "token", "create", "--keys", p.keys, "--role", "client", "--name", name).Out.String())
		}
	})
	for who, token := range o.made.Tokens {
		for at, addr := range o.addr {
			c := &client.Client{URLs: []string{"https://" + addr}, Token: token, CAFile: filepath.Join(o.keys, "ca.crt")}
			t.Cleanup(c.Close)
			o.clients[who+"@"+at] = c
		}
	}
	return o
}

// expect runs a command in a worker's environment and checks its exit code and output, which must
// be safe to print.
func (o *tenantPair) expect(who string, code int, want string, args ...string) string {
	o.t.Helper()
	c := o.clients[who]
	p := harness.LaunchBy(o.t, func(cmd *exec.Cmd) error {
		cmd.Dir = o.data
		cmd.Env = append(cmd.Env, "WORKMANAGER_NODE="+c.URLs[0], "WORKMANAGER_CA="+c.CAFile, "WORKMANAGER_TOKEN="+c.Token, "XDG_STATE_HOME="+o.data,
			"WORKMANAGER_OUTPUT=table", "WORKMANAGER_KIND=other", "WORKMANAGER_NAME=other")
		return harness.StartHere(cmd)
	}, args[0], append([]string{harness.Binary}, args...)...)
	got := p.Wait(convergeTimeout)
	said := p.Out.String() + p.Log.String()
	if got != code || !strings.Contains(said, want) || strings.ContainsAny(said, "\x1b\u202e\u061c") {
		o.t.Errorf("%s %q: exit code %d, %q; want %d, %q", who, args, got, said, code, want)
	}
	return said
}

func (o *tenantPair) submit(who string, task client.Task) jobs.ID {
	o.t.Helper()
	v, err := o.clients[who].Submit(o.t.Context(), task)
	if err != nil {
		o.t.Fatal(err)
	}
	return v.ID
}

// tryWork runs a job if one is ready. The job fails with why, unless why is nil.
func (o *tenantPair) tryWork(who, kind, worker string, why error) bool {
	done, _ := o.clients[who].Work(o.t.Context(), kind, client.WorkOptions{Worker: worker}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return strings.NewReader("made"), why
	})
	return done
}

func (o *tenantPair) mustWork(who, kind, worker string, why error) {
	o.t.Helper()
	harness.Poll(o.t, convergeTimeout, worker+" gets a job of "+kind, func() string {
		return map[bool]string{false: "none"}[o.tryWork(who, kind, worker, why)]
	})
}

// awaitTotals waits until the counts, lists and groups of a run match want at both nodes.
func (o *tenantPair) awaitTotals(run string, want jobs.Totals, outputs int64) {
	o.t.Helper()
	ctx, f := o.t.Context(), api.JobFilter{Run: run}
	harness.Poll(o.t, convergeTimeout, "the tallies of "+run, func() string {
		var errs []string
		for _, at := range []string{"a", "b"} {
			c := o.clients["operator@"+at]
			l, totals, err := c.Find(ctx, client.Search{JobFilter: f, Limit: 1000})
			if err != nil || totals != want || int64(len(l.Jobs)) != min(want.Of(""), 1000) {
				return fmt.Sprintf("%s lists %d and counts %+v, want %+v (%v)", at, len(l.Jobs), totals, want, err)
			}
			r, err := c.Runs(ctx, f, 0)
			if first := append(r.Runs, api.Run{})[0]; err != nil || int64(len(r.Runs)) != min(want.Of(""), 1) || first.Totals != api.Totals(want) || first.OutputBytes != outputs {
				return fmt.Sprintf("%s has the runs %+v (%v)", at, r.Runs, err)
			}
			groups, err := c.Failures(ctx, f, 0)
			said := fmt.Sprint(err)
			for _, g := range groups.Failures {
				said += fmt.Sprint(g.ErrorKey, g.Jobs, g.Verdict, g.Workers)
			}
			errs = append(errs, said)
		}
		return map[bool]string{true: fmt.Sprintf("failures %q", errs)}[errs[0] != errs[1]]
	})
}

// The test follows a run through diagnosis, retry, purge and the loss of a disk.
func TestBrowse_failuresAreGroupedRetriedAndPurged(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	o := newTenantPair(t)
	const alice, odd = "alice@a", "\x1b[2J\u202e\u061c"
	add := func(name string, retries int) jobs.ID {
		return o.submit(alice, client.Task{Kind: "conv", Name: name, Run: "ep~1", Label: "pod", OutputName: "out.png", Retries: retries,
			Args: []string{"-", "it's", odd}, Input: client.Bytes([]byte("<html>" + name))})
	}
	add("good.jpg", -1)
	o.mustWork(alice, "conv", "w1", nil)
	gone := add("gone.jpg", 1) // its success on w1 is the evidence against w2
	o.mustWork(alice, "conv", "w2", fmt.Errorf("exit 1: no space left%s", odd))
	o.mustWork(alice, "conv", "w1", nil)
	add("page.jpg", 1)
	for _, w := range []string{"w1", "w2"} {
		o.mustWork(alice, "conv", w, fmt.Errorf("exit 1: page.jpg is invalid%s", odd))
	}
	strange := odd + strings.Repeat("🎧", 60)
	full := add(strange, -1)
	o.mustWork(alice, "conv", "w2", fmt.Errorf("exit 1: no space left%s", odd))
	o.awaitTotals("ep", jobs.Totals{Completed: 2, Failed: 2}, 8)

	said := o.expect("alice@b", 0, "several workers\n", "job", "ls", "--by", "error")
	said += o.expect("alice@b", 0, "w2\n", "job", "ls", "--by", "error", "--error", "SPACE")
	said += o.expect(alice, 0, "the input looks like HTML; same error on 2 workers\n", "job", "get", "page.jpg")
	said += o.expect("alice@b", 0, "out.png", "job", "get", "good.jpg")
	t.Log("\n" + said + o.expect(alice, 0, "ep~1", "job", "ls", "-o", "wide", "--label", "pod", "--since", "1h"))
	o.expect(alice, 0, "good.jpg", "job", "ls")
	o.expect(alice, 0, `conv - 'it'\''s' $'\033[2J`, "job", "get", strange)
	o.expect(alice, 0, "no space", "job", "explain", strange)
	o.expect(alice, 1, "no output", "job", "output", strange)
	o.expect(alice, 0, "made", "job", "output", "good.jpg")
	o.expect(alice, 0, "<html>page.jpg", "job", "input", "page.jpg")
	o.expect(alice, 2, "is not a job ID", "job", "get", full.String()[1:])
	o.expect(alice, 2, "no job has that name", "job", "get", strings.Repeat("🎧", 255))
	o.expect(alice, 2, "--run is empty", "job", "cancel", "--run", "")
	o.expect(alice, 2, "needs a job ID", "job", "cancel")

	// Bob sees none of these jobs.
	for _, path := range []string{"/v1/runs?", "/v1/failures?", "/v1/kinds?", "/v1/jobs?order=newest", "/v1/jobs?run=ep", "/v1/jobs?q=" + full.String(), "/v1/jobs/" + full.String() + "?details=true"} {
		for _, path := range []string{path, path + "&owner=alice"} {
			for who, sees := range map[string]bool{"alice": true, "operator": true, "bob": false, "worker": false} {
				r, err := o.b.AskTLS("GET", path, "", o.made.Tokens[who])
				var l api.JobList
				_ = json.Unmarshal(r.Body, &l) // only lists have totals
				if err != nil || (bytes.Contains(r.Body, []byte(`"conv"`)) || l.Totals != nil && l.Totals.Failed > 0) != sees {
					t.Errorf("%s gets %s: %v, %v", who, path, r, err)
				}
			}
		}
	}

	o.expect("alice@b", 0, "2 jobs would be queued again", "job", "retry", "--failed", "--dry-run")
	o.expect("alice@b", 0, "1 job queued again", "job", "retry", "--error", "No space")
	o.awaitTotals("ep", jobs.Totals{Completed: 2, Failed: 1, Queued: 1}, 8)
	o.expect(alice, 0, "", "job", "cancel", "--purge", gone.String())
	left := jobs.Totals{Completed: 1, Failed: 1, Queued: 1}
	o.awaitTotals("ep", left, 4)
	o.expect("alice@b", 2, "no job has that name", "job", "get", "gone.jpg")

	o.b.Kill()
	if err := os.RemoveAll(o.b.Dir); err != nil {
		t.Fatal(err)
	}
	o.b = o.up("b")
	o.awaitTotals("ep", left, 4)
	o.expect(alice, 0, "queued", "job", "retry", "page.jpg")
	o.expect(alice, 0, "3 jobs purged", "job", "cancel", "--purge", "--owner", "alice")
	o.expect(alice, 0, "0 jobs purged\nworkmanager: skipped 4 jobs", "job", "cancel", "--purge", "--owner", "alice")
	o.awaitTotals("ep", jobs.Totals{}, 0)
	for _, who := range []string{alice, "alice@b"} { // purged jobs stay in lists, and so in their totals
		for _, f := range []api.JobFilter{{}, {Kind: "conv"}} {
			if l, totals, err := o.clients[who].Find(t.Context(), client.Search{JobFilter: f}); err != nil || int64(len(l.Jobs)) != totals.Of("") {
				t.Errorf("%s lists %d jobs of %+v and counts %+v (%v)", who, len(l.Jobs), f, totals, err)
			}
		}
	}

	// job ls follows the cursor over several pages.
	const n = 1100
	batch := strings.Repeat(`{"kind":"conv","label":"l"}`+"\n", n)
	if r, err := o.a.AskAt("https://"+o.a.Addr+"/v1/jobs/batch", "POST", strings.NewReader(batch), "Authorization", "Bearer "+o.made.Tokens["alice"], "Content-Type", "application/x-ndjson"); err != nil || r.Status != 200 {
		t.Fatal(r, err)
	}
	ids := strings.Fields(o.expect(alice, 0, "", "job", "ls", "--label", "l", "--limit", "5000", "-o", "id"))
	if slices.Sort(ids); len(ids) != n || len(slices.Compact(ids)) != n {
		t.Errorf("%d jobs are listed, want %d different ones", len(ids), n)
	}

	// Repeating the command creates a second run with the same name.
	if err := os.WriteFile(filepath.Join(o.data, "in.txt"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		o.expect("alice@a", 0, "", "run", "in.txt", "--out", "{.}.copy", "--", "cat")
	}
	if l, err := o.clients["alice@a"].Runs(t.Context(), api.JobFilter{Run: "cat"}, 0); err != nil || len(l.Runs) != 2 {
		t.Errorf("%+v, %v", l, err)
	}
	if said := o.expect("alice@a", 0, "2 jobs have this name", "job", "get", "in.txt"); !strings.Contains(said, "in.copy") {
		t.Errorf("the output has no name: %s", said)
	}
}

// A pause applies to hash jobs and program jobs at both nodes, and outlasts restarts and
// retention.
func TestBrowse_pauseSurvivesRestartAndRetention(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	o := newTenantPair(t, "--retention", "2s")
	o.expect("alice@a", 4, "operator", "queue", "pause")
	o.expect("operator@a", 0, "PAUSED: the whole queue", "queue", "pause", "--reason", "new disks")
	id := o.submit("alice@a", client.Task{Kind: "conv", Name: "held", Run: "r"})
	for _, n := range []*harness.Node{o.b, o.a} {
		if r, err := n.AskTLS("PUT", "/enqueue?iterations=1000", n.Name, o.made.Tokens["bob"]); err != nil || r.Status != 200 {
			t.Fatal(r, err)
		}
	}
	chains := func(at string) []jobs.View {
		l, _, err := o.clients["bob@"+at].Find(t.Context(), client.Search{JobFilter: api.JobFilter{State: "queued"}})
		if err != nil {
			t.Fatal(err)
		}
		return l.Jobs
	}
	holds := func(when string, want int) {
		t.Helper()
		for _, at := range []string{"a", "b"} {
			_, lease, err := o.clients["alice@"+at].LeaseOwn(t.Context(), id, "w", time.Minute)
			if o.tryWork("alice@"+at, "conv", "w", nil) || o.tryWork("alice@"+at, "", "w", nil) || lease != nil || err != nil {
				t.Fatalf("%s %s hands out a paused job (%v, %v)", when, at, lease, err)
			}
			if l := chains(at); want > 0 && len(l) != want {
				t.Errorf("%s %d chains are queued at %s, want %d", when, len(l), at, want)
			}
		}
	}
	o.expect("alice@b", 4, "operator", "queue", "resume")
	o.expect("alice@b", 0, "PAUSED: the whole queue", "status")
	o.expect("alice@b", 0, "new disks", "job", "explain", "held")
	holds("at first", 2)
	o.a.Kill()
	o.b.Kill()
	o.a, o.b = o.up("a"), o.up("b")
	o.inStep()
	holds("after a restart", 2)

	o.submit("alice@a", client.Task{Kind: "conv", Run: "old"})
	o.expect("alice@a", 0, "1 job cancelled", "job", "cancel", "--run", "old")
	o.awaitTotals("old", jobs.Totals{}, 0)
	holds("past the retention", 2)
	o.expect("operator@a", 0, "1 job would be", "job", "cancel", "--kind", "conv", "--dry-run")

	o.expect("operator@b", 0, "Nothing is paused", "queue", "resume")
	o.expect("operator@b", 0, "PAUSED: conv", "queue", "pause", "--kind", "conv")
	harness.Poll(t, convergeTimeout, "the chains go on", func() string { return strings.Repeat("queued ", len(chains("a"))+len(chains("b"))) })
	o.submit("alice@a", client.Task{Kind: "conv@1"}) // a version of the paused kind
	holds("with one kind paused", 0)
	o.submit("alice@a", client.Task{Kind: "free"})
	o.mustWork("alice@a", "free", "w", nil)
	woken := make(chan string, 1)
	go func() {
		done, err := o.clients["alice@b"].Work(t.Context(), "conv", client.WorkOptions{Worker: "waits", Wait: jobs.MaxWait},
			func(_ context.Context, in io.Reader, _ client.Leased) (io.Reader, error) { return in, nil })
		woken <- fmt.Sprint(done, err)
	}()
	harness.Poll(t, convergeTimeout, "the worker waits", func() string {
		l, err := o.clients["alice@b"].Kinds(t.Context(), api.JobFilter{Kind: "conv"}, 0)
		return map[bool]string{false: fmt.Sprint(l, err)}[len(l.Kinds) == 1 && l.Kinds[0].Paused && slices.Contains(l.Kinds[0].Workers, "waits")]
	})
	o.expect("operator@a", 0, "Nothing is paused", "queue", "resume", "--kind", "conv")
	if got := <-woken; got != "true <nil>" {
		t.Errorf("the worker that waits at the other node: %s", got)
	}
	o.expect("operator@a", 0, "", "queue", "pause")
	o.expect("operator@a", 0, "", "job", "cancel", "--purge", "--since", "1h")
	o.expect("operator@b", 0, "PAUSED", "status") // a pause does not count as a job
}
