package runner_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	. "workmanager/node/runner"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/input"
	"workmanager/node/runner/pool"
)

// withHosts returns a Config with no local slots and a host for each line of --via.
func (m *testbed) withHosts(t *testing.T, cfg Config, script string, vias ...string) Config {
	t.Helper()
	links := link.Config{Slots: func(count, _ int, _ int64) (int, error) { return max(count, 1), nil }}
	for _, via := range vias {
		spec, err := link.ParseVia(via)
		if err != nil {
			t.Fatal(err)
		}
		links.Hosts = append(links.Hosts, spec)
	}
	slots := cfg.Jobs
	cfg = m.configure(cfg, "sh", "-c", script)
	cfg.Hosts, cfg.Jobs = hosts.New(links, nil), slots
	return cfg
}

func (m *testbed) runOnHosts(t *testing.T, failed int, cfg Config, script string, vias ...string) Summary {
	t.Helper()
	sum, err := Run(t.Context(), m.withHosts(t, cfg, script, vias...))
	if err != nil || sum.Failed != failed {
		t.Fatalf("got %+v and %v, want %d failed\n%s", sum, err, failed, &m.messages)
	}
	return sum
}

// installOnHosts puts the test binary into a new cache. Sending it is tested in package link, and slow
// with the race detector.
func installOnHosts(t *testing.T) {
	cache := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", cache)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	hash, err := exec.Command(self, "check-link").Output()
	dir := filepath.Join(cache, "workmanager", "bin", strings.TrimSpace(string(hash)))
	if err := errors.Join(err, os.MkdirAll(dir, 0o700), os.Symlink(self, filepath.Join(dir, "workmanager"))); err != nil {
		t.Fatal(err)
	}
}

func numbers(n int) input.Source {
	var entries []string
	for i := range n {
		entries = append(entries, strconv.Itoa(i+1))
	}
	return lines(entries...)
}

func TestHosts(t *testing.T) {
	tier.Slow(t)
	m, tempDir := newTestbed(t), t.TempDir()
	installOnHosts(t)
	sh := "env TMPDIR=" + tempDir + " sh"
	testHostFiles(t, m, sh)
	testHostFaults(t, m, sh)
	testChangingStdin(t, m, func(t *testing.T, failed int, cfg Config, script string) Summary {
		return m.runOnHosts(t, failed, cfg, script, sh)
	})
	if left, _ := os.ReadDir(tempDir); len(left) > 0 {
		t.Errorf("the hosts left %v", left)
	}
}

func TestHosts_getVariablesAndReturnFiles(t *testing.T) {
	m := newTestbed(t)
	installOnHosts(t)
	sh := "env TMPDIR=" + t.TempDir() + " sh"

	m.test(t, "a host gets the named variables and no token", func(t *testing.T) {
		t.Setenv("WORKMANAGER_TOKEN", "secret")
		t.Setenv("PASSED", "a b\n")
		m.runOnHosts(t, 0, Config{Inputs: lines("x"), Env: []string{"PASSED"}}, `echo "$WORKMANAGER_TOKEN,$PASSED,$WORKMANAGER_SLOT"`, "env -u PASSED "+sh[4:])
		m.expect(t, ",a b\n,1\n")
	})
	m.test(t, "returned files arrive under any name", func(t *testing.T) {
		names := input.Files{"in/a [1].txt", "in/*.txt", "in/$(touch x).txt"}
		for _, name := range names {
			writeFile(t, name, name)
		}
		writeFile(t, "res/keep", "")
		m.runOnHosts(t, 0, Config{Inputs: names, Return: []string{"res/{/.}.*", "{.}.d"}}, `cp {} res/{/.}.out; mkdir {.}.d; echo x >{.}.d/tool; chmod +x {.}.d/tool`, sh)
		expectFile(t, "res/a [1].out", names[0])
		expectFile(t, "res/*.out", names[1])
		if info, err := os.Stat("in/*.d/tool"); err != nil || info.Mode()&0o100 == 0 {
			t.Errorf("got %v and %v, want an executable", info, err)
		}
	})
}

// Guarantee: run.
func TestHosts_resultArrivesOrJobFails(t *testing.T) {
	tier.Slow(t)
	m := newTestbed(t)
	installOnHosts(t)
	sh := "env TMPDIR=" + t.TempDir() + " sh"

	m.test(t, "a file that is named after the input is not declared", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1], Retries: 2}, `cp {} {}.out; echo done`, sh)
		m.expect(t, "", "the program changed a.out", "add --return", "!retry")
	})
	m.test(t, "an edit keeps the size and the mtime", func(t *testing.T) {
		m.runOnHosts(t, 0, Config{Inputs: abc[:1], Return: []string{"{}"}}, `cp -p {} old; echo A >{}; touch -r old {}; rm old`, sh)
		expectFile(t, "a", "A\n")
	})
	m.test(t, "a file of --with changes", func(t *testing.T) {
		writeFile(t, "res/a.csv", "old\n")
		cfg := Config{Inputs: abc[:1], With: []string{"."}, Return: []string{"res/{}.*"}, Retries: 2}
		m.runOnHosts(t, 1, cfg, `echo new >res/{}.csv; : >res/{}.log`, sh)
		m.expect(t, "", "refusing to replace res/a.csv", "!retry")
		m.runOnHosts(t, 0, cfg, `echo old >res/{}.csv; : >res/{}.log`, sh)
		expectFile(t, "res/a.log", "")
	})
	m.test(t, "two jobs return one name", func(t *testing.T) {
		cfg := Config{Inputs: abc[:2], Return: []string{"res"}, Retries: 2}
		for range 2 {
			m.runOnHosts(t, 1, cfg, `mkdir -p res; cp {} res/all`, sh)
			m.expect(t, "", "FAILED b: res/all is the result of another job too", "!retry")
			expectFile(t, "res/all", "a\n")
		}
	})
	for name, cfg := range map[string]Config{"key": {Key: "k"}, "update": {Update: true}} {
		m.test(t, "a left file is declared under "+name, func(t *testing.T) {
			cfg.Inputs = abc[:1]
			for _, step := range []struct {
				pattern string
				reused  int
			}{{"{}.1", 0}, {"{}.1", 1}, {"{}.[12]", 0}, {"{}.[12]", 1}} {
				cfg.Return = []string{step.pattern}
				if sum := m.runOnHosts(t, 0, cfg, `tee {}.1 {}.2 scratch <{} >/dev/null`, sh); sum.Before != step.reused {
					t.Fatalf("%+v: got %+v", step, sum)
				}
			}
			expectFile(t, "a.2", "a\n")
		})
	}
	m.test(t, "a key repeats no job for a file that the user has removed", func(t *testing.T) {
		cfg := Config{Inputs: abc[:1], Key: "removed", Return: []string{"{}.1"}}
		m.runOnHosts(t, 0, cfg, `cp {} {}.1`, sh)
		remove(t, "a.1")
		cfg.Return = []string{"{}.[12]"}
		if sum := m.runOnHosts(t, 0, cfg, `cp {} {}.1`, sh); sum.Before != 1 {
			t.Errorf("got %+v, want the job to be reused", sum)
		}
	})
}

func testHostFiles(t *testing.T, m *testbed, sh string) {
	m.test(t, "stdin, stdout and stderr are those of a local job", func(t *testing.T) {
		large := string(bytes.Repeat([]byte("\x00\xff\r\n"), 1<<20))
		writeFile(t, "b", large)
		m.runOnHosts(t, 0, Config{Inputs: abc}, `cat; echo warning >&2`, "2/"+sh)
		m.expect(t, "a\n"+large+"c\n", "warning\n")
	})
	m.test(t, "a host reports the usage", func(t *testing.T) {
		sum := m.runOnHosts(t, 1, Config{Inputs: lines("1", "192")}, largeIf192, sh)
		for host := range sum.Hosts {
			m.expectLargest(t, sum, jobs.CleanHost(host))
		}
	})
	m.test(t, "a pattern that matches only the input fails the job, here and on a host", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1], Return: []string{"{}*"}}, `cat {}`, sh)
		m.expect(t, "", `no regular file that matches --return "a*"`)
		m.run(t, 1, Config{Inputs: abc[:1], Return: []string{"{}.out"}}, "true", "{}")
		m.expect(t, "", `no regular file that matches --return "a.out"`)
	})
	m.test(t, "files that no pattern matches fail a silent job without a retry", func(t *testing.T) {
		sum := m.runOnHosts(t, 1, Config{Inputs: abc, Retries: 2}, `mkdir __pycache__; : >__pycache__/x; case {} in b) : >sim.log;; c) : >sim.log; echo c; esac`, sh)
		if m.expect(t, "c\n", "FAILED b: the program changed sim.log", "!retry"); len(sum.LostFiles) != 1 || sum.LostFiles[0] != "sim.log" {
			t.Errorf("the lost files are %q, want sim.log", sum.LostFiles)
		}
	})
	m.test(t, "a removal on a host is not a result", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1]}, `rm {}`, sh)
		m.expect(t, "", "the program changed a")
	})
	m.test(t, "a missing local file suggests --with", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1]}, `cat {} b`, sh)
		m.expect(t, "", "which hosts do not have; add --with b\n")
	})
	m.test(t, "an input is edited in place, and a program may write its --out", func(t *testing.T) {
		m.runOnHosts(t, 0, Config{Inputs: abc, Return: []string{"{}"}, Out: "{}.res"}, `test {} = a || echo more >>{}; cp {} {}.res`, sh)
		expectFile(t, "a.res", "a\n")
		expectFile(t, "b", "b\nmore\n")
		expectFile(t, "b.res", "b\nmore\n")
		m.runOnHosts(t, 1, Config{Inputs: abc[:1], Out: "big"}, `: >big; head -c 2000000 /dev/zero`, sh)
		m.expect(t, "", "wrote big itself and also printed")
	})
	m.test(t, "each job finds the scripts and the --with directory unchanged", func(t *testing.T) {
		writeFile(t, "lib/deep/data", "data")
		writeFile(t, "tool", "#!/bin/sh\ncat lib/deep/data; ls | tr -d '\\n'; echo changed >lib/deep/data; rm tool; mkdir d; : >d/f; chmod 0 d")
		m.runOnHosts(t, 0, Config{Inputs: abc, With: []string{"lib"}}, `./tool {}`, sh)
		m.expect(t, "dataalibtooldatablibtooldataclibtool")
		expectFile(t, "lib/deep/data", "data")
	})
	m.test(t, "a host waits for the process group, and names what it kills", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1], Return: []string{"late"}}, leavesChildren, sh)
		m.expect(t, "", "killed sleep (pid ")
		expectFile(t, "late", "late\n")
	})
	m.test(t, "a host kills the process group of a job without results too", func(t *testing.T) {
		m.runOnHosts(t, 1, Config{Inputs: abc[:1]}, `sleep 600 >/dev/null 2>&1 &`, sh)
		m.expect(t, "", "killed sleep (pid ")
	})
	m.test(t, "the directory of --out may be a link", func(t *testing.T) {
		if err := os.Symlink(t.TempDir(), "o"); err != nil {
			t.Fatal(err)
		}
		m.runOnHosts(t, 0, Config{Inputs: lines("1"), Out: "o/{}", Return: []string{"r/{}"}}, "echo {} >o/{}; echo {} >r/{}", sh)
		expectFile(t, "o/1", "1\n")
		expectFile(t, "r/1", "1\n")
	})
	m.test(t, "a host cannot replace the program, or write through a link", func(t *testing.T) {
		const tool = "#!/bin/sh\nmkdir -p out; echo new >$(cat)"
		outside := t.TempDir()
		writeFile(t, "tool", tool)
		if err := errors.Join(os.Symlink("tool", "alias"), os.Symlink(outside, "out")); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]string{"tool": "refusing to replace tool", "alias": "refusing to replace alias", "out/x": "outside the current directory"} {
			m.runOnHosts(t, 1, Config{Inputs: lines(name), Return: []string{strings.Replace(name, "out/", "o*/", 1)}}, "./tool", sh)
			m.expect(t, "", want)
		}
		expectFile(t, "tool", tool)
		if _, err := Run(t.Context(), m.withHosts(t, Config{Inputs: abc, Return: []string{"../{}"}}, "true", sh)); err == nil || !strings.Contains(err.Error(), "not below the current directory") {
			t.Errorf("got %v", err)
		}
	})
	m.test(t, "inputs may be absolute, outside or directories", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		outside := filepath.Join(t.TempDir(), "d")
		writeFile(t, outside+"/e", "e\n")
		m.runOnHosts(t, 0, Config{Inputs: input.Files{here + "/a", outside}, Return: []string{"{/}.out"}}, `find {} -type f -exec cat '{''}' + >{/}.out`, sh)
		expectFile(t, "a.out", "a\n")
		expectFile(t, "d.out", "e\n")
	})
	m.test(t, "a shared file system needs no copies", func(t *testing.T) {
		m.runOnHosts(t, 0, Config{Inputs: abc, Sharing: pool.MaybeShared}, `cat - b >>all`, sh)
		expectFile(t, "all", "a\nb\nb\nb\nc\nb\n")
	})
	m.test(t, "a run resumes without hosts, and replaces a missing returned file", func(t *testing.T) {
		const script = `test {} != c || test -e ok && cp {} {}.out && echo {} >&2`
		cfg := Config{Inputs: abc, Return: []string{"{}.out"}}
		m.runOnHosts(t, 1, cfg, script, sh)
		writeFile(t, "ok/file", "")
		if err := os.Remove("b.out"); err != nil {
			t.Fatal(err)
		}
		if sum := m.run(t, 0, cfg, "sh", "-c", script); sum.Before != 1 {
			t.Errorf("got %+v, want one job from before", sum)
		}
		expectFile(t, "b.out", "b\n")
	})
}

func testHostFaults(t *testing.T, m *testbed, sh string) {
	const unreachable = "echo >>tried; echo no route >&2; exit 255"
	// killHost ends the far end, and waits to be stopped. The supervisor's parent would be the wrong
	// target: once the far end has died, that is the machine's init.
	const killHost = `kill $FAR_END; exec sleep 60`
	sh += ` -c 'FAR_END=$$ exec sh'`

	m.test(t, "an unreachable host is reported once, and ends a run without other slots", func(t *testing.T) {
		writeFile(t, "tried", "")
		m.runOnHosts(t, 0, Config{Inputs: abc}, "cat", unreachable, "until [ $(wc -l <tried) -ge 2 ]; do sleep 0.01; done; "+sh)
		if m.expect(t, "a\nb\nc\n"); strings.Count(m.messages.String(), "exit 255: no route\n") != 1 {
			t.Errorf("the messages are %q", &m.messages)
		}
		if _, err := Run(t.Context(), m.withHosts(t, Config{Inputs: abc}, "cat", unreachable)); err == nil || !strings.Contains(err.Error(), "255: no route") {
			t.Errorf("got %v", err)
		}
	})
	m.test(t, "the jobs of a lost host use no retry, and the host rejoins", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		m.runOnHosts(t, 0, Config{Inputs: abc}, `if mkdir `+here+`/once 2>/dev/null; then trap '' TERM; kill $FAR_END; exec sleep 1.5; fi; cat`, sh)
		m.expect(t, "a\nb\nc\n", "connection lost", "!retry")
	})
	m.test(t, "the output of a lost attempt is discarded", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		m.runOnHosts(t, 0, Config{Inputs: abc[:1], Out: "out"}, `if mkdir `+here+`/once 2>/dev/null; then head -c 9000000 /dev/zero; `+killHost+`; fi; cat`, sh)
		expectFile(t, "out", "a\n")
	})
	m.test(t, "a job that kills its host fails at the third loss", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		m.runOnHosts(t, 1, Config{Inputs: abc, Retries: 2}, `test {} != b || { printf x >>`+here+`/log; `+killHost+`; }; cat {}`, sh)
		m.expect(t, "a\nc\n", "FAILED b: the host was lost 3 times")
		// A slow third attempt passes the probation, and the count starts over.
		if log, err := os.ReadFile("log"); len(log) != 3 && len(log) != 5 {
			t.Errorf("the job ran %d times (%v), want 3", len(log), err)
		}
	})
	m.test(t, "a host that lacks the program uses no retry and is set aside", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		writeFile(t, "bin/only-here", "#!/bin/sh\nuntil [ $(wc -c <"+here+"/log) -ge 3 ]; do sleep 0.01; done; cat")
		writeFile(t, "log", "")
		sum := m.runOnHosts(t, 0, Config{Inputs: numbers(12)}, `command -v only-here >/dev/null || printf x >>`+here+`/log; only-here`, sh, "2/PATH="+here+"/bin:$PATH "+sh)
		if !strings.Contains(m.messages.String(), "is set aside: 3 jobs failed there") || len(sum.Hosts) != 1 {
			t.Errorf("got %+v with the messages %q", sum, &m.messages)
		}
		m.runOnHosts(t, 1, Config{Inputs: abc[:1], Retries: 2}, "nowhere", sh, sh)
		m.expect(t, "", "nowhere", "not found", "!retry ")
	})
	m.test(t, "an interruption stops the programs before the run returns", func(t *testing.T) {
		here, _ := os.Getwd() // Run reports the error
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			for !Exists("started") && ctxtime.Sleep(ctx, 5*time.Millisecond) == nil {
			}
			stop()
		}()
		sum, err := Run(ctx, m.withHosts(t, Config{Inputs: abc}, `trap 'echo stopped >`+here+`/log; exit' TERM; : >`+here+`/started; while :; do sleep 0.05; done`, sh))
		if !errors.Is(err, context.Canceled) || len(sum.CutOff) != 1 {
			t.Errorf("got %+v and %v", sum, err)
		}
		expectFile(t, "log", "stopped\n")
	})
}
