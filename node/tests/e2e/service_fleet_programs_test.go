//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// as returns a command line that calls node b with a role's token.
func (p *ec2Pair) as(role string, args ...string) []string {
	return append([]string{"env", "HOME=" + p.t.TempDir(), "WORKMANAGER_NODE=https://" + p.b.Addr, "WORKMANAGER_CA=" + filepath.Join(p.keys, "ca.crt"),
		"WORKMANAGER_TOKEN=" + p.made.Tokens[role], harness.Binary}, args...)
}

// AwaitOutput repeats a command until it prints want, and returns its output.
func (p *ec2Pair) awaitOutput(role, want string, args ...string) (out string) {
	p.t.Helper()
	harness.Poll(p.t, 2*time.Minute, fmt.Sprintf("%q says %q", args, want), func() string {
		c := harness.Launch(p.t, args[0], p.as(role, args...)...)
		if c.Wait(time.Minute); c.Code != 0 {
			p.t.Fatalf("%q: exit code %d: %s", args, c.Code, c.Log.String())
		}
		if out = c.Out.String(); !strings.Contains(out, want) {
			harness.Pause(time.Second / 4)
			return "it says: " + out
		}
		return ""
	})
	return out
}

// startUpperRun registers a script that sleeps for the given seconds, and starts a client's run
// over files. The returned function waits for the run and checks every output.
func (p *ec2Pair) startUpperRun(files int, seconds string) (done func()) {
	p.t.Helper()
	dir := p.t.TempDir()
	write := func(name, text string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			p.t.Fatal(err)
		}
		return name
	}
	p.awaitOutput("operator", "shout@1", "program", "add", "shout", write("shout.sh", "#!/bin/sh\nsleep "+seconds+"\nexec tr a-z A-Z\n"))
	args, want := []string{"run"}, ""
	for i := range files {
		args, want = append(args, write(fmt.Sprint(i, ".txt"), fmt.Sprintln("file", i))), want+fmt.Sprintln("FILE", i)
	}
	run := harness.Launch(p.t, "run", p.as("client", append(args, "--", "shout")...)...)
	return func() {
		p.t.Helper()
		if run.Wait(5 * time.Minute); run.Code != 0 || run.Out.String() != want {
			p.t.Fatalf("run: exit code %d, %s\n%s", run.Code, run.Log.String(), harness.Tail(run.Out.String(), 500))
		}
	}
}

// Worker processes are launched for the jobs of a registered program, and each waiting job has an
// explanation.
func TestFleet_programs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	needSandbox(t)
	keys, addr := filepath.Join(t.TempDir(), "keys"), jobstest.ReserveAddr(t)
	p := &ec2Pair{closedPair: &closedPair{t: t, keys: keys, made: harness.InitKeys(t, keys), b: &harness.Node{Addr: addr, HTTP: harness.TLSClient(t, keys)}}} // a single node leads immediately
	p.b.Process = harness.Launch(t, "node", harness.Binary, "node", "--keys", filepath.Join(keys, "a"), "--listen", addr, "--gossip", "", "--data-dir", t.TempDir(),
		"--fleet", "process", "--max-workers", "1")
	defer p.b.Stop() // also stops its workers
	harness.Poll(t, harness.UpTimeout, "the node serves", func() string { return p.b.Answers("", "GET", "/readyz", 200) })
	submit := func(query string) string {
		r, err := p.b.AskTLS("PUT", "/enqueue?kind=shout"+query, "x", p.made.Tokens["client"])
		if err != nil {
			t.Fatal(err)
		}
		var w api.WorkID
		harness.Decode(t, r, &w)
		return w.ID
	}
	p.awaitOutput("operator", "", "fleet", "pause")
	done := p.startUpperRun(5, "0")
	p.awaitOutput("client", "workmanager fleet resume", "job", "explain", submit(""))
	large := submit("&cores=3")
	p.awaitOutput("client", "no type fits: 3 cores", "job", "explain", large)
	if st := p.awaitOutput("client", "7 program jobs queued", "status", "-o", "json"); strings.Contains(st, "shout") {
		t.Errorf("a client's status names a kind: %s", st)
	}
	p.awaitOutput("client", "unserved_since", "status", "-o", "json")
	t.Log(p.awaitOutput("operator", "cannot run 1 shout job", "fleet", "explain", "-o", "table", "--limit", "1"))
	p.awaitOutput("operator", "", "fleet", "resume")
	done()
	p.awaitOutput("operator", "", "program", "rm", "shout")
	p.awaitOutput("client", "no worker offers shout", "job", "explain", large)
}

// TestFleet_programsAreBilled: instances come for 150 files and go. How near the forecast is to the
// bill depends on the load of this machine: TestPrograms_costForecastIsWithinAFifth in ec2 holds it in virtual time.
func TestFleet_programsAreBilled(t *testing.T) {
	tier.Soak(t)
	needSandbox(t)
	const price = 0.10264
	p, fake := newEC2Pair(t, nil, "--max-workers", "4", "--prices", fmt.Sprint("c7a.large=", price))
	done := p.startUpperRun(150, "1.5")
	var said, bill float64
	harness.Poll(t, 3*time.Minute, "runs have ended, and the cost is said", func() string {
		f := p.fleet(p.a)
		if f.Programs == nil || f.Programs.Dollars == nil || !f.Programs.Kinds[0].Measured {
			return fmt.Sprintf("%+v", f)
		}
		said = f.SpentToday + *f.Programs.Dollars
		return ""
	})
	for role, priced := range map[string]bool{"operator": true, "client": false} {
		harness.Poll(t, time.Minute, "what a run costs is shown to operators only", func() string {
			r, err := p.b.AskTLS("GET", "/v1/kinds", "", p.made.Tokens[role])
			if err != nil {
				return err.Error()
			}
			var l api.KindList
			harness.Decode(t, r, &l)
			const least = price / 2 * 1.5 / 3600 // one of two cores for 1.5 s
			if len(l.Kinds) == 0 || len(l.Kinds[0].RunSeconds) == 0 || priced && l.Kinds[0].Cost < least || !priced && l.Kinds[0].Cost != 0 {
				return fmt.Sprintf("%s: %+v", role, l)
			}
			return ""
		})
	}
	t.Log(p.awaitOutput("operator", "on top of today's", "fleet", "explain", "-o", "table", "--limit", "1"))
	done()
	p.left()
	for _, i := range fake.All() {
		bill += price * i.EndedAt.Sub(i.LaunchedAt).Hours()
	}
	t.Logf("%d instances: $%.5f said, $%.5f billed, %.2f of it", len(fake.All()), said, bill, bill/said)
}

// While 300 jobs run, one instance dies, one hangs and one is reclaimed. Every output is correct
// and no instance remains.
func TestFleet_programsSurviveInstanceFaults(t *testing.T) {
	tier.Soak(t)
	needSandbox(t)
	p, fake := newEC2Pair(t, nil, "--max-workers", "5", "--max-launches-per-hour", "100")
	done := p.startUpperRun(300, "0.6")
	killed := p.busy()
	killed.Kill()
	hung := p.busy(killed)
	if err := jobstest.Kill(-int(hung.Pgid.Load()), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	taken := p.busy(killed, hung)
	taken.Interrupt()
	done()
	p.left()
	if log := taken.Read("log"); !strings.Contains(log, "Spot notice") {
		t.Errorf("the instance that was taken back says:\n%s", harness.Tail(log, 4000))
	}
	t.Logf("%d instances came and went", len(fake.All()))
}

func needSandbox(t *testing.T) {
	t.Helper()
	if out, err := exec.Command("unshare", "-Urpnmf", "--mount-proc", "true").CombinedOutput(); err != nil {
		t.Skipf("unsupported: namespaces are not allowed here: %v: %s", err, out)
	}
}
