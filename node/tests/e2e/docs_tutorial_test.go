//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

var tutorialPage = jobstest.Path("web/docs/getting-started.md")

// tutorialPair runs the tutorial's example of a pair.
type tutorialPair struct {
	t            *testing.T
	dir          string // the working directory of the commands and the workers
	addrA, addrB string
	env          []string // replaces the default ports and the number of CPUs
	page         string
}

// newTutorialPair gives the example free ports and shorter jobs. The built binary stands in for "go build".
func newTutorialPair(t *testing.T) *tutorialPair {
	t.Helper()
	p := &tutorialPair{t: t, dir: t.TempDir()}
	if err := errors.Join(
		os.Symlink(jobstest.Path("web"), filepath.Join(p.dir, "web")),
		os.Symlink(harness.Binary, filepath.Join(p.dir, "workmanager")),
	); err != nil {
		t.Fatal(err)
	}
	p.addrA, p.addrB = jobstest.ReserveAddr(t), jobstest.ReserveAddr(t)
	gossipA := jobstest.ReserveAddr(t)
	p.env = []string{
		"WORKMANAGER_LISTEN=" + p.addrA, "WORKMANAGER_NODE=http://" + p.addrA,
		"WORKMANAGER_GOSSIP=" + gossipA, "WORKMANAGER_MAX_WORKERS=2",
	}
	p.page = strings.NewReplacer(
		"127.0.0.1:5001", p.addrB, "127.0.0.1:7946", gossipA, "127.0.0.1:7947", jobstest.ReserveAddr(t),
		"--iterations 2M", "--iterations 100000",
	).Replace(harness.ReadText(t, tutorialPage))
	t.Cleanup(func() {
		for pid := range p.processes() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	})
	return p
}

// start starts the command that contains text.
func (p *tutorialPair) start(text string) *harness.Process {
	p.t.Helper()
	m := regexp.MustCompile(`(?m)^(\./workmanager .*` + text + `.*)$`).FindStringSubmatch(p.page)
	if m == nil {
		p.t.Fatalf("no command of the tutorial has %q", text)
	}
	return harness.LaunchBy(p.t, func(cmd *exec.Cmd) error {
		cmd.Dir = p.dir
		cmd.Env = append(cmd.Env, p.env...)
		return harness.StartHere(cmd)
	}, text, "bash", "-c", "exec "+m[1])
}

// startNodes starts both nodes, and waits until they are in sync.
func (p *tutorialPair) startNodes() (a, b *harness.Node) {
	p.t.Helper()
	a = &harness.Node{Process: p.start("data/a"), Addr: p.addrA, HTTP: &http.Client{}}
	b = &harness.Node{Process: p.start("data/b"), Addr: p.addrB, HTTP: &http.Client{}}
	for _, n := range []*harness.Node{a, b} {
		harness.PollSlowly(p.t, harness.UpTimeout, n.Addr+" is in sync", func() string {
			if out, err := exec.CommandContext(p.t.Context(), "curl", "-fsS", n.URL("/readyz?sync=true")).CombinedOutput(); err != nil {
				return fmt.Sprintf("%v: %s", err, out)
			}
			return ""
		})
	}
	return a, b
}

// enqueue submits the backlog, and returns the IDs of its jobs.
func (p *tutorialPair) enqueue() []string {
	p.t.Helper()
	cmd := p.start("enqueue")
	cmd.MustSucceed()
	return strings.Fields(cmd.Out.String())
}

// interrupt stops a node as Ctrl-C does.
func (p *tutorialPair) interrupt(n *harness.Node) {
	p.t.Helper()
	n.Signal(syscall.SIGINT)
	n.MustSucceed()
}

// finish pulls the result of each file's job from n, stops n, and checks that no process is left.
func (p *tutorialPair) finish(n *harness.Node, files, ids []string) {
	p.t.Helper()
	if len(ids) != len(files) {
		p.t.Fatalf("got %d jobs for %d files", len(ids), len(files))
	}
	results := p.start("results")
	for i, file := range files {
		results.AwaitText(ids[i])
		results.AwaitText(harness.Chain(harness.ReadText(p.t, file), 100000))
	}
	results.Signal(syscall.SIGINT)
	results.Wait(harness.DownTimeout)
	p.interrupt(n)
	if left := p.processes(); len(left) > 0 {
		p.t.Fatalf("processes are left after Ctrl-C: %v", left)
	}
}

// processes returns the arguments of the example's live processes, by PID.
func (p *tutorialPair) processes() map[int][]string {
	found := map[int][]string{}
	dir, _ := filepath.EvalSymlinks(p.dir)    // it exists
	procs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, proc := range procs {
		if cwd, err := os.Readlink(proc + "/cwd"); err != nil || cwd != dir {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(proc))
		if line, err := os.ReadFile(proc + "/cmdline"); err == nil {
			found[pid] = strings.Split(string(line), "\x00")
		}
	}
	return found
}

// workers returns the names of the worker processes.
func (p *tutorialPair) workers() (names []string) {
	for _, args := range p.processes() {
		if slices.Contains(args, "worker") {
			names = append(names, args[slices.Index(args, "--name")+1])
		}
	}
	return names
}

func (p *tutorialPair) fleet(n *harness.Node) (f api.FleetStatus) {
	p.t.Helper()
	harness.Decode(p.t, n.Must(http.StatusOK, "GET", "/v1/fleet", nil), &f)
	return f
}

// screen returns what a command prints on a terminal.
func (p *tutorialPair) screen(n *harness.Node, args ...string) string {
	p.t.Helper()
	return (&fleetNode{Node: n}).cli(append(args, "-o", "table")...)
}

// awaitScreen waits until the output of a command matches every pattern.
func (p *tutorialPair) awaitScreen(n *harness.Node, line string, patterns ...string) {
	p.t.Helper()
	harness.PollSlowly(p.t, harness.UpTimeout, line+" at "+n.Addr, func() string {
		out := p.screen(n, strings.Fields(line)...)
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(out) {
				return fmt.Sprintf("no match for %q in\n%s", pattern, out)
			}
		}
		return ""
	})
}

// awaitShownOutput waits until the output of a command has the headings that the tutorial shows.
func (p *tutorialPair) awaitShownOutput(n *harness.Node, line string) {
	p.t.Helper()
	shown := harness.ShownOutputs(p.t, tutorialPage)[line]
	harness.PollSlowly(p.t, harness.UpTimeout, line+" at "+n.Addr, func() string {
		return harness.CompareHeadings(shown, p.screen(n, strings.Fields(line)...))
	})
}

// awaitBusyScreens waits until n shows these numbers of jobs, and the two worker processes with every lane in use.
func (p *tutorialPair) awaitBusyScreens(n *harness.Node, open, completed int) {
	p.t.Helper()
	p.awaitScreen(n, "fleet ls", `^2 running, [1-9]\d* wanted, limit 2 workers`, `(?s) working .* working `)
	workers := p.workers()
	if len(workers) != 2 {
		p.t.Fatalf("the worker processes are %v, want 2", workers)
	}
	lanes := map[string]int{} // each worker chooses its own kernel
	for _, i := range p.fleet(n).Instances {
		lanes[i.ID] = i.Lanes
	}
	running := 0
	for _, name := range workers {
		running += lanes[name]
		p.awaitScreen(n, "fleet ls", fmt.Sprintf(`%s +working +%d `, name, lanes[name]))
	}
	p.awaitScreen(n, "fleet explain --limit 1", `no change: the backlog.* needs [1-9]`)
	p.awaitScreen(n, "status", fmt.Sprintf(`WORKERS\n *%d +%d +%d +0 +0 +2 cores`, open-running, running, completed))
}

// TestDocs_tutorialPair runs the tutorial's example of a pair twice on the same data.
func TestDocs_tutorialPair(t *testing.T) {
	heavy(t)
	harness.Need(t, false, "bash", "curl")
	p := newTutorialPair(t)
	files, _ := filepath.Glob(jobstest.Path("web/docs/*.md")) // the pattern is valid
	for _, isCached := range []bool{false, true} {
		a, b := p.startNodes()
		ids := p.enqueue()
		harness.PollSlowly(t, harness.UpTimeout, "a worker is launched", func() string {
			if !isCached && len(p.workers()) == 0 {
				return "no worker process"
			}
			return ""
		})
		if !isCached {
			p.awaitShownOutput(a, "status")
			p.awaitShownOutput(a, "fleet explain")
		}
		p.interrupt(b)
		p.finish(a, files, ids)
	}
}

// TestDocs_tutorialPairScreens compares the screens of the tutorial's pair with the jobs that were submitted and the
// processes that exist, before and after node a is killed.
func TestDocs_tutorialPairScreens(t *testing.T) {
	tier.Soak(t)
	heavy(t)
	harness.Need(t, false, "bash", "curl")
	p := newTutorialPair(t)
	files, _ := filepath.Glob(jobstest.Path("web/docs/*.md")) // the pattern is valid
	a, b := p.startNodes()
	p.enqueue()

	// These jobs never finish, so the counts are stable on a machine of any speed.
	endless := make([]string, 40)
	for i := range endless {
		endless[i] = a.Enqueue(strconv.Itoa(i), 1e11)
	}
	p.awaitBusyScreens(a, len(endless), len(files))
	p.awaitBusyScreens(b, len(endless), len(files))

	a.Signal(syscall.SIGKILL)
	p.awaitScreen(b, "status", `Node a has been down`)
	harness.PollSlowly(t, harness.UpTimeout, "node b scales the fleet", func() string {
		if last := p.fleet(b).Decisions[0]; !last.Leader {
			return "its last decision is: " + last.Why
		}
		return ""
	})
	p.awaitBusyScreens(b, len(endless), len(files))

	p.screen(b, append([]string{"job", "cancel"}, endless...)...)
	pulled := string(b.Must(http.StatusOK, "POST", "/pullCompleted?top=1000", nil).Body)
	for _, file := range files {
		if !strings.Contains(pulled, harness.Chain(harness.ReadText(t, file), 100000)) {
			t.Errorf("node b lacks the result for %s", file)
		}
	}
	p.awaitScreen(b, "status", fmt.Sprintf(`WORKERS\n *0 +0 +%d +0 +%d `, len(files), len(endless)))
	p.interrupt(b)
}
