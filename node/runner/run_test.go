package runner_test

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/shared"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestMain(m *testing.M) {
	command.Supervise()
	link.Serve("")
	os.Exit(m.Run())
}

// testbed runs real programs, and may have a real node.
type testbed struct {
	observer
	base     Config
	client   *client.Client // nil without a node
	requests *atomic.Int64  // made by client
}

func newTestbed(t *testing.T) *testbed { return &testbed{base: Config{State: t.TempDir()}} }

// withTestbeds runs a test with and without a node.
func withTestbeds(t *testing.T, test func(*testing.T, *testbed)) {
	t.Run("local", func(t *testing.T) { test(t, newTestbed(t)) })
	t.Run("node", func(t *testing.T) { test(t, newNodeTestbed(t)) })
}

func newNodeTestbed(t *testing.T) *testbed {
	state, err := os.MkdirTemp("", "run") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { jobstest.Check(t, os.RemoveAll(state)) })
	socket := filepath.Join(state, "socket")
	nodetest.Start(t, node.Parts{}, func(cfg *node.Config) { cfg.Listen = "unix:" + socket })
	requests := new(atomic.Int64)
	c := &client.Client{URLs: []string{"http://localhost"}, HTTP: &http.Client{Transport: &http.Transport{
		Proxy: func(r *http.Request) (*url.URL, error) {
			if !strings.HasPrefix(r.URL.Path, "/v1/work") && !strings.HasPrefix(r.URL.Path, "/v1/leases") && !strings.HasPrefix(r.URL.Path, "/v1/runs/") { // those of workers and timers
				requests.Add(1)
			}
			return nil, nil
		},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}}
	t.Cleanup(c.Close)
	return &testbed{requests: requests, client: c, base: Config{State: state, Node: "http://localhost"}}
}

// run runs a command, given as arguments, and fails the test unless failed jobs fail.
func (m *testbed) run(t *testing.T, failed int, cfg Config, command ...string) Summary {
	t.Helper()
	sum, err := Run(t.Context(), m.configure(cfg, command...))
	if err != nil || sum.Failed != failed {
		t.Fatalf("got %+v and %v, want %d failed\n%s", sum, err, failed, &m.messages)
	}
	return sum
}

func (m *testbed) configure(cfg Config, command ...string) Config {
	m.observer = observer{}
	cfg.Client, cfg.State, cfg.Node, cfg.Executor = shared.NewNode(m.client), m.base.State, m.base.Node, m.base.Executor
	cfg.Command, cfg.Worker, cfg.Jobs, cfg.Observer, cfg.Stdout = command, "test", max(cfg.Jobs, 1), &m.observer, &m.stdout
	if cfg.MaxOutput == 0 {
		cfg.MaxOutput = 1 << 30
	}
	return cfg
}

// test runs f in a new directory that has the files a, b and c.
func (m *testbed) test(t *testing.T, name string, f func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		t.Chdir(t.TempDir())
		m.base.Executor = new(exec.Executor) // its supervisor inherits the directory
		defer m.base.Executor.Close()
		for _, name := range abc {
			writeFile(t, name, name+"\n")
		}
		f(t)
	})
}

// largeIf192 is a script whose child uses as many MiB as the input says, and that fails for 192. Every
// job reports at least the size of its supervisor, which the race detector inflates.
const largeIf192 = `dd if=/dev/zero of=/dev/null bs=$(({} << 20)) count=1 2>/dev/null; test {} != 192`

// expectLargest checks the usage of the job "192" of largeIf192, in a run with one slot.
func (m *testbed) expectLargest(t *testing.T, sum Summary, host string) {
	t.Helper()
	p := sum.Largest
	if p.Input != "192" || p.MaxRSSBytes < 192<<20 || p.CPUSeconds == 0 || p.Host != host || p.Slot != 1 || sum.Slowest.Seconds < p.Seconds || p.Seconds == 0 {
		t.Fatalf("got %+v", sum)
	}
	if m.client == nil {
		return
	}
	if try := jobstest.Must(m.client.Job(t.Context(), p.ID, 0)).Task.LastTry(); try.Usage != p.Usage {
		t.Errorf("the node has %+v, want %+v", try, p)
	}
}

var abc = input.Files{"a", "b", "c"}

// logged is a script that logs its input, prints the file, and fails for c until "ok" exists. Tests create a
// directory of that name, since a new file would be a change of the command.
const logged = `printf '%s ' {} >>log; test {} != c || test -e ok && cat {}`

// Guarantee: run.
func TestRun_outputFiles(t *testing.T) { withTestbeds(t, testOutputFiles) }

func testOutputFiles(t *testing.T, m *testbed) {
	m.test(t, "the program's own file is kept", func(t *testing.T) {
		writeFile(t, "b.res", "stale")
		m.run(t, 0, Config{Inputs: abc, Out: "{.}.res"}, "cp", "{}", "{.}.res")
		expectFile(t, "a.res", "a\n")
		expectFile(t, "b.res", "b\n")
		m.run(t, 0, Config{Inputs: abc, Out: "{.}.res"}, "sh", "-c", "test -e {.}.res || cp {} {.}.res") // as make does
		expectFile(t, "a.res", "a\n")
	})
	m.test(t, "a program that writes the file and prints fails once", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc[:1], Out: "{}.res", Retries: 2}, "sh", "-c", "cp {} {}.res; echo copied")
		m.expect(t, "", "the program wrote a.res itself and also printed 7 bytes", "copied\n", "!retry")
		expectFile(t, "a.res", "a\n")
	})
	m.test(t, "a file from a failed invocation is kept when the program skips it", func(t *testing.T) {
		writeFile(t, "build", "#!/bin/sh\ntest -e $1.res || { cp $1 $1.res; exit 1; }\n")
		m.run(t, 1, Config{Inputs: abc[:1], Out: "{}.res"}, "./build", "{}")
		m.run(t, 0, Config{Inputs: abc[:1], Out: "{}.res"}, "./build", "{}")
		expectFile(t, "a.res", "a\n")
	})
	m.test(t, "an empty output replaces a stale file", func(t *testing.T) {
		writeFile(t, "a.res", "stale")
		m.run(t, 0, Config{Inputs: abc[:1], Out: "{}.res"}, "sed", "-n", "/z/p", "{}")
		expectFile(t, "a.res", "")
	})
	m.test(t, "a large output has no limit and no copy", func(t *testing.T) {
		cfg := Config{Inputs: abc, Out: "out/{}", MaxOutput: 1000, LiftOutLimit: true, NodeLimit: 1 << 20}
		script := `printf '%s ' {} >>log; test {} != c || test -e ok && yes {} | head -c 3000000`
		m.run(t, 1, cfg, "sh", "-c", script)
		if err := filepath.WalkDir(m.base.State, func(path string, _ fs.DirEntry, err error) error {
			if journal.Stat(path).Size == 3_000_000 && m.base.Node == "" {
				t.Errorf("%s is a copy of an output", path)
			}
			return err
		}); err != nil {
			t.Error(err)
		}
		writeFile(t, "ok/file", "")
		if err := os.Remove("out/b"); err != nil {
			t.Fatal(err)
		}
		m.run(t, 0, cfg, "sh", "-c", script)
		expectFile(t, "out/b", strings.Repeat("b\n", 1_500_000))
		if log, _ := os.ReadFile("log"); strings.Count(string(log), "a") != 1 {
			t.Errorf("ran %s", log)
		}
		if files, err := os.ReadDir("out"); err != nil || len(files) != 3 {
			t.Errorf("out has %v (%v)", files, err)
		}
	})
	m.test(t, "an explicit limit holds", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc[:1], Out: "out", MaxOutput: 2 << 20, Retries: 2}, "yes")
		m.expect(t, "", "--max-output raises the limit", "!retry")
		if files, _ := filepath.Glob(".*.part"); len(files) > 0 || Exists("out") {
			t.Errorf("files remain: %q", files)
		}
	})
	m.test(t, "an absolute path inside the directory", func(t *testing.T) {
		dir, _ := os.Getwd()
		m.run(t, 1, Config{Inputs: lines(dir+"/a", dir+"/../a"), Out: "{}.copy"}, "cat", "{}")
		m.expect(t, "", "outside the current directory")
		expectFile(t, "a.copy", "a\n")
	})
	m.test(t, "a constant name is refused before any job", func(t *testing.T) {
		_, err := Run(t.Context(), m.configure(Config{Inputs: lines("1", "2"), Out: "all"}, "touch", "ran"))
		if err == nil || !strings.Contains(err.Error(), "add a placeholder") || Exists("ran") {
			t.Errorf("got %v", err)
		}
	})
}

func TestRun_commands(t *testing.T) { withTestbeds(t, testCommands) }

func testCommands(t *testing.T, m *testbed) {
	m.test(t, "a file name is never executed", func(t *testing.T) {
		const name = "$(touch x).txt"
		writeFile(t, name, "safe\n")
		for _, source := range []input.Source{input.Files{name}, lines(name)} {
			m.run(t, 0, Config{Inputs: source}, "sh", "-c", `cat {} "{}" '{}'`)
			if m.expect(t, "safe\nsafe\nsafe\n", "!warning"); Exists("x") {
				t.Error("the name was executed")
			}
		}
	})
	m.test(t, "the summary and the node have the usage of a failed job", func(t *testing.T) {
		sum := m.run(t, 1, Config{Inputs: lines("1", "192", "2")}, "sh", "-c", largeIf192)
		m.expectLargest(t, sum, exec.Hostname())
	})
	m.test(t, "another placeholder", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: abc[:1], Placeholder: "@"}, "echo", "interface{}", "@", "{1}")
		m.expect(t, "interface{} a {1}\n", "{1} is not a placeholder")
	})
	m.test(t, "lines that name files go to stdin with a warning", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: lines("a", "b")}, "tr", "a-z", "A-Z")
		m.expect(t, "A\nB\n", "use --files-from", `!"b"`)
	})
	m.test(t, "a list in a file has a total", func(t *testing.T) {
		writeFile(t, "list", "a\nb\n")
		m.run(t, 0, Config{Inputs: &input.List{Paths: []string{"list"}, Files: true}}, "cat")
		if m.expect(t, "a\nb\n", "!warning"); m.total != 2 {
			t.Errorf("the total is %d", m.total)
		}
	})
	m.test(t, "stderr is complete and grouped", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: abc, Jobs: 3}, "sh", "-c", "yes {} | head -n 200000 >&2")
		m.expect(t, "", strings.Repeat("a\n", 200_000), strings.Repeat("c\n", 200_000))
	})
	m.test(t, "a job that is cancelled just before it ends has failed", func(t *testing.T) {
		cfg := m.configure(Config{Inputs: abc[:1], Label: "late"}, "cat")
		cfg.Observer = cancelAtExit{&m.observer, t, &m.base, m.client}
		if sum, err := Run(t.Context(), cfg); err != nil || sum.Failed != 1 {
			t.Errorf("got %+v and %v", sum, err)
		}
		m.expect(t, "", "the job was cancelled")
	})
	m.test(t, "an exported function gets a hint", func(t *testing.T) {
		t.Setenv("BASH_FUNC_convert_one%%", "() { :; }")
		if _, err := Run(t.Context(), m.configure(Config{Inputs: abc}, "convert_one", "{}")); err == nil || !strings.Contains(err.Error(), `bash -c 'convert_one "$1"' bash {}`) {
			t.Errorf("got %v", err)
		}
	})
	m.test(t, "a dry run prints the commands", func(t *testing.T) {
		writeFile(t, "x y", "")
		for want, cfg := range map[string]Config{
			"gzip < 'x y' > 'x y.gz'\n":      {Inputs: input.Files{"x y"}, Out: "{}.gz", Command: []string{"gzip"}},
			"cp a a.bak\n":                   {Inputs: abc[:1], Out: "{}.bak", Command: []string{"cp", "{}", "{}.bak"}},
			"printf '%s\\n' '1 2' | wc -w\n": {Inputs: lines("1 2"), Command: []string{"wc", "-w"}},
		} {
			if err := DryRun(t.Context(), m.configure(cfg, cfg.Command...), &m.stdout); err != nil {
				t.Error(err)
			}
			m.expect(t, want)
		}
	})
}

func TestRun_resume(t *testing.T) {
	tier.Slow(t)
	withTestbeds(t, testResume)
}

func testResume(t *testing.T, m *testbed) {
	unfinished := func(t *testing.T) []journal.Info {
		dir, _ := filepath.EvalSymlinks(jobstest.Must(os.Getwd()))
		return slices.DeleteFunc(jobstest.Must(journal.List(m.base.State)), func(r journal.Info) bool { return r.Invocation != nil && string(r.Invocation.Dir) != dir })
	}
	m.test(t, "one file alone does not erase the larger run", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc}, "sh", "-c", logged)
		writeFile(t, "ok/file", "")
		m.run(t, 0, Config{Inputs: abc[2:]}, "sh", "-c", logged)
		if runs := unfinished(t); len(runs) != 1 || runs[0].Done != 2 {
			t.Errorf("unfinished: %+v", runs)
		}
		m.run(t, 0, Config{Inputs: abc}, "sh", "-c", logged)
		m.expect(t, "a\nb\nc\n", "2 of 3 jobs already done")
		expectFile(t, "log", "a b c c c ")
		if runs := unfinished(t); len(runs) != 0 {
			t.Errorf("unfinished: %+v", runs)
		}
		m.run(t, 0, Config{Inputs: abc}, "sh", "-c", logged)
		expectFile(t, "log", "a b c c c a b c ")
	})
	m.test(t, "jobs whose file is gone are forgotten", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc}, "sh", "-c", "test {} != c || test -e ok && rm {}")
		writeFile(t, "ok/file", "")
		m.run(t, 0, Config{Inputs: abc[2:]}, "sh", "-c", "test {} != c || test -e ok && rm {}")
		if runs := unfinished(t); len(runs) != 0 {
			t.Errorf("unfinished: %+v", runs)
		}
	})
	m.test(t, "a line that named a removed file stays a file name", func(t *testing.T) {
		writeFile(t, "x; touch y", "")
		for range 2 {
			m.run(t, 1, Config{Inputs: lines("x; touch y", "absent")}, "sh", "-c", "rm {}")
			m.expect(t, "", "FAILED absent")
		}
	})
	m.test(t, "fresh starts over, for its own inputs", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: abc}, "sh", "-c", logged)
		m.run(t, 1, Config{Inputs: abc, Fresh: true}, "sh", "-c", logged)
		m.expect(t, "a\nb\n", "!resuming")
		m.run(t, 1, Config{Inputs: abc[1:], Fresh: true}, "sh", "-c", logged)
		m.run(t, 1, Config{Inputs: abc}, "sh", "-c", logged)
		expectFile(t, "log", "a b c a b c b c c ")
	})
	m.test(t, "a changed script is named", func(t *testing.T) {
		for _, command := range [][]string{{"./tool", "{}"}, {"sh", "tool", "{}"}, {"sh", "-c", "echo >>log; ./tool {}"}} {
			writeFile(t, "tool", "#!/bin/sh\ntest $1 != c && echo old\n")
			m.run(t, 1, Config{Inputs: abc}, command...)
			writeFile(t, "tool", "#!/bin/sh\necho new\n")
			m.expectRefusal(t, Config{Inputs: abc}, "tool changed since", command...)
			sum := m.run(t, 0, Config{Inputs: abc, Resume: true}, command...)
			if m.expect(t, "old\nold\nnew\n", "!warning"); sum.Outdated != 2 || len(sum.Changed) != 1 {
				t.Errorf("%q: got %+v", command, sum)
			}
		}
	})
	m.test(t, "a directory runs again if a file below it changed", func(t *testing.T) {
		writeFile(t, "x/sub/f", "1")
		writeFile(t, "y/sub/f", "1")
		cfg := Config{Inputs: input.Files{"x", "y", "c"}, Out: "{}/copy"}
		m.run(t, 1, cfg, "sh", "-c", "printf '%s ' {} >>log; cat {}/sub/f")
		overwrite(t, "y/sub/f", "2")
		m.run(t, 1, cfg, "sh", "-c", "printf '%s ' {} >>log; cat {}/sub/f")
		orders := []string{"x y c y c "}
		if m.client != nil { // at a node, c must first be reopened, so it does not wait for its turn
			orders = append(orders, "x y c c y ")
		}
		if log := string(jobstest.Must(os.ReadFile("log"))); !slices.Contains(orders, log) {
			t.Errorf("the jobs ran as %q, want one of %q", log, orders)
		}
		expectFile(t, "y/copy", "2")
	})
	m.test(t, "large outputs wait for their turn and for a resume", func(t *testing.T) {
		var want strings.Builder
		for i, size := range []int{100_000, 2_000_000} {
			want.WriteString(strings.Repeat(fmt.Sprintln(i), size/2))
		}
		for range 2 {
			m.run(t, 1, Config{Inputs: lines("0 100000", "1 2000000", "x y"), Jobs: 2}, "sh", "-c", "read n size; yes $n | head -c $size")
			m.expect(t, want.String())
		}
	})
}

// cancelAtExit cancels the jobs labelled "late" between a program's exit and its report.
type cancelAtExit struct {
	*observer
	t      *testing.T
	base   *Config
	client *client.Client
}

func (c cancelAtExit) Stopped(input.Record) {
	if node := c.client; node != nil {
		page, _, err := node.Find(c.t.Context(), client.Search{JobFilter: api.JobFilter{Label: "late"}})
		jobstest.Must(node.Cancel(c.t.Context(), jobstest.Must(page, err).Jobs[0].ID, false, jobs.AckDefault))
		return
	}
	if err := cancelLocalJob(c.base.State, "a"); err != nil {
		c.t.Error(err)
	}
}
