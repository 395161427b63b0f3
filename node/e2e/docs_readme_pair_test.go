//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"io"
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
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// readmePair is a shell that runs the README's example of a pair, a few lines at a time.
type readmePair struct {
	t     *testing.T
	dir   string // the working directory of the shell, the nodes and the workers
	shell *harness.Process
	stdin io.WriteCloser
	lines []string // not yet run
	a, b  *harness.Node
}

// newReadmePair gives the example free ports and shorter jobs. The built binary stands in for "go build".
func newReadmePair(t *testing.T) *readmePair {
	t.Helper()
	p := &readmePair{t: t, dir: t.TempDir()}
	if err := errors.Join(
		os.Symlink(harness.RepoPath("web"), filepath.Join(p.dir, "web")),
		os.Symlink(harness.Binary, filepath.Join(p.dir, "workmanager")),
	); err != nil {
		t.Fatal(err)
	}
	addrA, addrB := jobstest.ReserveAddr(t), jobstest.ReserveAddr(t)
	changes := strings.NewReplacer(
		"127.0.0.1:5001", addrA, "127.0.0.1:7951", jobstest.ReserveAddr(t),
		"127.0.0.1:5002", addrB, "127.0.0.1:7952", jobstest.ReserveAddr(t),
		"go build .", "true", "--iterations 10M", "--iterations 100000",
	)
	for _, m := range harness.CodeBlock.FindAllStringSubmatch(harness.ReadText(t, "../../README.md"), -1) {
		if strings.Contains(m[3], "--fleet process") {
			p.lines = slices.Collect(strings.Lines(changes.Replace(m[3])))
		}
	}
	t.Cleanup(func() {
		for pid := range p.processes() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
	})
	p.shell = harness.LaunchBy(t, func(cmd *exec.Cmd) (err error) {
		cmd.Dir = p.dir
		cmd.WaitDelay = time.Second // after a failure, the nodes keep the shell's stdout open
		if p.stdin, err = cmd.StdinPipe(); err != nil {
			return err
		}
		return harness.StartHere(cmd)
	}, "shell", "env", "TMPDIR="+p.dir, "bash", "-e")
	p.a = &harness.Node{Process: p.shell, Addr: addrA, HTTP: &http.Client{}}
	p.b = &harness.Node{Process: p.shell, Addr: addrB, HTTP: &http.Client{}}
	return p
}

// runThrough runs the lines up to and including the next one that contains text.
func (p *readmePair) runThrough(text string) {
	p.t.Helper()
	n := 1 + slices.IndexFunc(p.lines, func(line string) bool { return strings.Contains(line, text) })
	if n == 0 {
		p.t.Fatalf("no line has %q: %q", text, p.lines)
	}
	marker := "finished " + text
	fmt.Fprintf(p.stdin, "%secho %s\n", strings.Join(p.lines[:n], ""), shellWord(marker))
	p.lines = p.lines[n:]
	harness.Poll(p.t, harness.UpTimeout, marker, func() string {
		if !p.shell.Running() {
			p.t.Fatalf("the shell exited before it had %s", marker)
		}
		if out := p.shell.Out.String(); !strings.Contains(out, marker) {
			return "stdout: " + out
		}
		return ""
	})
}

// processes returns the arguments of the example's live processes, by PID.
func (p *readmePair) processes() map[int][]string {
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
func (p *readmePair) workers() (names []string) {
	for _, args := range p.processes() {
		if slices.Contains(args, "worker") {
			names = append(names, args[slices.Index(args, "--name")+1])
		}
	}
	return names
}

func (p *readmePair) fleet(n *harness.Node) (f api.FleetStatus) {
	p.t.Helper()
	harness.Decode(p.t, n.Must(http.StatusOK, "GET", "/v1/fleet", nil), &f)
	return f
}

// screen returns what a command prints on a terminal.
func (p *readmePair) screen(n *harness.Node, args ...string) string {
	p.t.Helper()
	return (&fleetNode{Node: n}).cli(append(args, "-o", "table")...)
}

// awaitScreen waits until the output of a command matches every pattern.
func (p *readmePair) awaitScreen(n *harness.Node, line string, patterns ...string) {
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

// awaitBusyScreens waits until n shows these numbers of jobs, and the two worker processes with every lane in use.
func (p *readmePair) awaitBusyScreens(n *harness.Node, open, completed int) {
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

// TestDocs_readmePair runs the README's example of a pair. Between its lines, it compares the screens of both nodes
// with the jobs that were submitted and the processes that exist.
func TestDocs_readmePair(t *testing.T) {
	heavy(t)
	harness.Need(t, false, "bash")
	p := newReadmePair(t)
	files, _ := filepath.Glob("../../web/docs/*.md") // the pattern is valid
	p.runThrough(" enqueue ")

	// These jobs never finish, so the counts are stable on a machine of any speed.
	endless := make([]string, 40)
	for i := range endless {
		endless[i] = p.a.Enqueue(strconv.Itoa(i), 1e11)
	}
	p.runThrough("working")
	p.awaitBusyScreens(p.a, len(endless), len(files))
	p.awaitBusyScreens(p.b, len(endless), len(files))

	p.runThrough("kill -9")
	p.awaitScreen(p.b, "status", `Node a has been down`)
	harness.PollSlowly(t, harness.UpTimeout, "node b scales the fleet", func() string {
		if last := p.fleet(p.b).Decisions[0]; !last.Leader {
			return "its last decision is: " + last.Why
		}
		return ""
	})
	p.awaitBusyScreens(p.b, len(endless), len(files))

	p.screen(p.b, append([]string{"job", "cancel"}, endless...)...)
	p.runThrough("job wait")
	pulled := string(p.b.Must(http.StatusOK, "POST", "/pullCompleted?top=1000", nil).Body)
	for _, file := range files {
		if !strings.Contains(pulled, harness.Chain(harness.ReadText(t, file), 100000)) {
			t.Errorf("node b lacks the result for %s", file)
		}
	}
	p.awaitScreen(p.b, "status", fmt.Sprintf(`WORKERS\n *0 +0 +%d +0 +%d `, len(files), len(endless)))

	p.runThrough("kill $b")
	if workers := p.workers(); len(workers)+len(p.lines) > 0 {
		t.Errorf("at the end, the workers %v and the lines %q are left", workers, p.lines)
	}
	fmt.Fprintln(p.stdin, "wait $b; exit")
	if code := p.shell.Wait(harness.DownTimeout); code != 0 {
		t.Errorf("node b exited with code %d", code)
	}
}
