package runner_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/input"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/template"
)

func sh(script string) []string { return []string{"sh", "-c", script} }

func TestRun_fileThatJobsWriteIsNoChange(t *testing.T) {
	withTestbeds(t, func(t *testing.T, m *testbed) {
		m.test(t, "resume", func(t *testing.T) {
			command := sh("cat ref | tee -a log; test {} != c")
			writeFile(t, "ref", "old\n")
			m.run(t, 1, Config{Inputs: abc}, command...)
			m.run(t, 1, Config{Inputs: abc}, command...)
			m.expect(t, "old\nold\n", "!changed")
			writeFile(t, "ref", "new\n")
			m.expectRefusal(t, Config{Inputs: abc}, "ref changed since", command...)
		})
	})
}

// In each case, the directories have the given files, and a job of the second reuses the result only if they are equal.
func TestRun_keyComparesContentInEachDirectory(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	type files map[string]string
	cases := []struct {
		name          string
		first, second files
		cfg           Config
	}{
		{name: "a word", first: files{"s.fq": "1"}, second: files{"s.fq": "2"}},
		{name: "equal", first: files{"s.fq": "1"}, second: files{"s.fq": "1"}},
		{name: "only here", second: files{"s.fq": "2"}},
		{name: "only there", first: files{"s.fq": "1"}},
		{name: "a line names a file here", second: files{"s": "2"}},
		{name: "a line names a file there", first: files{"s": "1"}},
		{name: "needs", first: files{"idx": "1"}, second: files{"idx": "2"}, cfg: Config{Needs: []string{"id?"}}},
	}
	withTestbeds(t, func(t *testing.T, m *testbed) {
		for _, tc := range cases {
			m.test(t, tc.name, func(t *testing.T) {
				dirs := []string{t.TempDir(), t.TempDir()}
				contents := []files{tc.first, tc.second}
				for i, dir := range dirs {
					for name, text := range contents[i] {
						writeFile(t, filepath.Join(dir, name), text)
					}
				}
				cfg := tc.cfg
				cfg.Key = tc.name
				for step, i := range []int{0, 1, 0, 1} {
					t.Chdir(dirs[i])
					m.base.Executor = newExecutor(t)
					cfg.Inputs = lines("s")
					sum := m.run(t, 0, cfg, sh(`cat {}.fq {} $(printf i%s dx) 2>/dev/null; echo`)...)
					m.expect(t, contents[i]["s.fq"]+contents[i]["s"]+contents[i]["idx"]+"\n", "!warning")
					isReused := step > 1 || step == 1 && tc.name == "equal"
					if isReused != (sum.Before == 1) {
						t.Errorf("step %d: got %+v", step, sum)
					}
				}
			})
		}
		m.test(t, "a file of the command", func(t *testing.T) {
			for step, text := range []string{"1", "2", "2"} {
				if step < 2 {
					t.Chdir(t.TempDir())
					writeFile(t, "ref", text)
					m.base.Executor = newExecutor(t)
				}
				sum := m.run(t, 0, Config{Inputs: lines("s"), Key: "ref"}, sh("cat ref")...)
				if warns := strings.Contains(display.List(sum.Doubts), "ref changed"); warns != (step > 0) {
					t.Errorf("step %d: got %+v", step, sum)
				}
			}
		})
	})
}

func TestGaps_warn(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	t.Chdir(dir)
	for _, name := range []string{".venv/pyvenv.cfg", ".venv/bin/py", ".venv/bin/activate", outside + "/conda-meta/history", outside + "/bin/tool"} {
		writeFile(t, name, "")
		if err := os.Chmod(name, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, "seed.sh", "#!/bin/sh\necho $SEED")
	writeFile(t, "plain.py", "SEED = 1")
	writeFile(t, "direct.py", "#!"+dir+"/.venv/bin/py")
	writeFile(t, "found.py", "#!/usr/bin/env tool")
	t.Setenv("SEED", "7")
	t.Setenv("SLURM_JOB_ID", "7")
	t.Setenv("PATH", outside+"/bin:"+os.Getenv("PATH"))
	slurm := func(args string, login ...link.Spec) Hosts {
		return hosts.New(link.Config{Hosts: login, Slurm: &link.Slurm{Args: args}}, nil)
	}
	const variable, venv = "$SEED is set here and is not passed", "virtual environment"
	const unsent = "ref is not sent"
	writeFile(t, "ref", "")
	for _, tc := range []struct {
		command []string
		cfg     Config
		want    string
	}{
		{command: sh("sim $SEED"), want: variable},
		{command: []string{"./seed.sh"}, want: variable},
		{command: sh("sim $SEED"), cfg: Config{Shared: true, Elsewhere: true}, want: variable},
		{command: sh("sim $SEED"), cfg: Config{Hosts: slurm("--export=NONE")}, want: variable},
		{command: sh("sim $SEED"), cfg: Config{Hosts: slurm("", link.Spec{Name: "login"})}, want: variable},
		{command: sh("sim $SEED"), cfg: Config{Hosts: slurm("")}},
		{command: sh("sim $SEED"), cfg: Config{Env: []string{"SEED"}}},
		{command: sh("sim $HOME $SLURM_JOB_ID $UNSET")},
		{command: sh("SEED=1 ./seed.sh")},
		{command: []string{"env", "SEED=1", "./seed.sh"}},
		{command: []string{"python3", "plain.py", "SEED", "$SEED"}},

		{command: []string{".venv/bin/py"}, want: venv},
		{command: []string{"tool"}, want: venv},
		{command: []string{"nice", "-n", "5", "tool"}, want: venv},
		{command: []string{"./direct.py"}, want: venv},
		{command: []string{"./found.py"}, want: venv},
		{command: sh("cat {} | A=1 tool"), want: venv},
		{command: sh(". .venv/bin/activate; py"), want: venv},
		{command: []string{"tool"}, cfg: Config{Sharing: pool.Shared}, want: venv},
		{command: []string{"tool"}, cfg: Config{Sharing: pool.Shared, Env: []string{"PATH"}}},
		{command: []string{"tool"}, cfg: Config{Sharing: pool.MaybeShared, Hosts: slurm("")}},
		{command: []string{".venv/bin/py"}, cfg: Config{Sharing: pool.Shared}},
		{command: []string{".venv/bin/py"}, cfg: Config{With: []string{".venv"}}},
		{command: []string{outside + "/bin/tool"}},
		{command: sh(". /opt/env/bin/activate; tool")},
		{command: sh("echo tool " + dir + "/.venv/bin/py")},

		{command: sh("cat ref {} | sort"), want: unsent},
		{command: sh("cat $PWD/r*f"), want: unsent},
		{command: sh("sim --db=ref"), cfg: Config{Shared: true, Elsewhere: true}, want: unsent},
		{command: sh("cat ref"), cfg: Config{Sharing: pool.Shared}},
		{command: sh("cat ref"), cfg: Config{With: []string{"."}}},
		{command: sh("cat ref"), cfg: Config{Needs: []string{"r*"}}},
		{command: append(sh("cat ./ref"), "sh", "ref")},
		{command: sh("python3 plain.py >ref; wc ref")},
		{command: sh("ref " + dir + "/ref")},
	} {
		cfg := tc.cfg
		cfg.Observer = new(observer)
		if cfg.Hosts == nil && !cfg.Shared {
			cfg.Hosts = hosts.New(link.Config{}, nil)
		}
		got := GapWarnings(t, cfg, tc.command...)
		if len(got) != min(len(tc.want), 1) || !strings.Contains(display.List(got), tc.want) {
			t.Errorf("%q: got %q, want %q", tc.command, got, tc.want)
		}
	}
}

// newExecutor returns an executor whose supervisor inherits the current directory.
func newExecutor(t *testing.T) *exec.Executor {
	e := new(exec.Executor)
	t.Cleanup(e.Close)
	return e
}

func TestRun_changedFunctionWarns(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		t.Setenv("BASH_FUNC_outer%%", "() { inner-step; }")
		t.Setenv("BASH_FUNC_inner-step%%", "() { echo $LEVEL || outer; }")
		t.Setenv("LEVEL", "1")
		run := func() Summary { return m.run(t, 0, Config{Inputs: abc, Key: "k"}, sh("true || outer {}")...) }
		expectWarning(t, run(), "")
		t.Setenv("BASH_FUNC_unused%%", "() { true; }")
		expectWarning(t, run(), "")
		t.Setenv("LEVEL", "2")
		expectWarning(t, run(), "$LEVEL changed; 3 results")
		t.Setenv("LEVEL", "1")
		t.Setenv("BASH_FUNC_inner-step%%", "() { echo $LEVEL; }")
		expectWarning(t, run(), "the function inner-step changed; 3 results")
	})
}

// Each case follows the hint of the warning about a changed command.
func TestRun_hintKeepsResultsAndEndsWarning(t *testing.T) {
	touch := func(t *testing.T, _ *Config) {
		later := time.Now().Add(time.Second)
		for _, name := range []string{"a.out", "b.out"} {
			if err := os.Chtimes(name, later, later); err != nil {
				t.Fatal(err)
			}
		}
	}
	m := newTestbed(t)
	for _, tc := range []struct {
		name, hint string
		cfg        Config
		failures   int // of c, until the hint is followed
		follow     func(*testing.T, *Config)
	}{
		{name: "update", hint: "end this warning, touch the results", cfg: Config{Update: true, Out: "{}.out"}, follow: touch},
		{name: "resume with update", hint: "touch the results and let this run finish", cfg: Config{Update: true, Out: "{}.out"}, failures: 1, follow: touch},
		{name: "key", hint: "use another --key with --update", cfg: Config{Key: "k", Out: "{}.out"}, follow: func(t *testing.T, cfg *Config) {
			touch(t, cfg)
			cfg.Key = "other"
			cfg.Update = true
		}},
		{name: "key with stdout", hint: "undoing the change", cfg: Config{Key: "stdout"}, follow: func(t *testing.T, _ *Config) { t.Setenv("REF", "old") }},
	} {
		m.test(t, tc.name, func(t *testing.T) {
			cfg := tc.cfg
			cfg.Inputs = abc[:2+tc.failures]
			command := sh(": $REF; cat {}; test {} != c || test -d fixed")
			t.Setenv("REF", "old")
			m.run(t, tc.failures, cfg, command...)
			t.Setenv("REF", "new")
			expectWarning(t, m.run(t, tc.failures, cfg, command...), tc.hint)
			if tc.follow != nil {
				tc.follow(t, &cfg)
			}
			writeFile(t, "fixed/file", "")
			if sum := m.run(t, 0, cfg, command...); sum.Before != 2 {
				t.Errorf("got %+v, want 2 results kept", sum)
			}
			expectWarning(t, m.run(t, 0, cfg, command...), "")
		})
	}
}

func TestRun_hintStartsOverUnderKeyWithUpdate(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		const script, hint = "printf $REF", "another --key without --update starts over"
		t.Setenv("REF", "old")
		m.runLogged(t, Config{Out: "{}.out", Key: "first", Update: true}, script, "abc")
		t.Setenv("REF", "new")
		m.runLogged(t, Config{Out: "{}.out", Key: "first", Update: true}, script, "", hint)
		m.runLogged(t, Config{Out: "{}.out", Key: "second", Update: true}, script, "", hint)
		m.runLogged(t, Config{Out: "{}.out", Key: "third"}, script, "abc")
		m.runLogged(t, Config{Out: "{}.out", Key: "third", Update: true}, script, "")
		expectFile(t, "a.out", "new")
	})
}

func TestRun_logAfterShellNameIsNoChangedScript(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		run := func(isFresh bool) Summary {
			cfg := Config{Inputs: abc, Out: "{}.out", Update: true, Fresh: isFresh}
			return m.run(t, 0, cfg, "sh", "-c", `cat {}; echo {} >>"$1"`, "sh", "run.log")
		}
		for _, isFresh := range []bool{false, false, true, false} {
			expectWarning(t, run(isFresh), "")
		}
		writeFile(t, "run.log", "edited\n")
		expectWarning(t, run(false), "run.log changed")
	})
}

func TestRun_touchedResultIsWatchedAgain(t *testing.T) {
	m := newTestbed(t)
	for name, cfg := range map[string]Config{"out": {Out: "{1}.res"}, "return": {Return: []string{"{1}.r*"}}} {
		m.test(t, name, func(t *testing.T) {
			script := "cat ref {2} >{1}.res; echo {1} | tee -a {1}.log >/dev/null"
			run := func(wantRun int, warning string) {
				t.Helper()
				cfg.Update, cfg.Columns = true, new(template.Columns)
				cfg.Inputs = &input.Table{List: input.List{Paths: []string{"rows.csv"}}, Comma: ','}
				sum := m.run(t, 0, cfg, sh(script)...)
				expectWarning(t, sum, warning)
				if ran := sum.Done - sum.Before; ran != wantRun {
					t.Fatalf("%d jobs ran, want %d", ran, wantRun)
				}
			}
			writeFile(t, "rows.csv", "x,a\ny,b\n")
			writeFile(t, "ref", "1\n")
			run(2, "")
			for _, version := range []string{"2\n", "3\n"} {
				writeFile(t, "ref", version)
				touch(t, "x.res")
				touch(t, "y.res")
				run(0, "")
				run(0, "")
			}
			writeFile(t, "x.log", "") // the job writes this file, so it is no input
			run(0, "")
			writeFile(t, "rows.csv", "x,a\ny,c\n")
			run(1, "")
			expectFile(t, "y.res", "3\nc\n")
			script += "; :"
			run(2, "")
		})
	}
}

func TestRun_acceptedEditIsKeptUnderKey(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		keyed := Config{Key: "k", Out: "{}.out", Return: []string{"{}.res"}}
		const script = "tee {}.res <{}"
		m.runLogged(t, keyed, script, "abc")
		writeFile(t, "a.out", "edited\n")
		writeFile(t, "b.res", "edited\n")
		m.runLogged(t, Config{Update: true, Out: keyed.Out, Return: keyed.Return}, script, "")
		m.runLogged(t, keyed, script, "", "a.out has changed since its job wrote it")
		expectFile(t, "a.out", "edited\n")
	})
}

func TestRun_touchedSharedResultStaysUpToDate(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		cfg := Config{Update: true, Return: []string{"all"}, Jobs: 3}
		const script = `mkdir -p all; cp {} all; until test "$(ls all | wc -l)" -eq 3; do sleep 0.01; done`
		m.runLogged(t, cfg, script, "abc")
		for _, name := range abc {
			touch(t, filepath.Join("all", name))
		}
		m.runLogged(t, cfg, script, "")
		m.runLogged(t, cfg, script, "")
	})
}

// Every job matches every file of a shared directory, but only the job that wrote a file may record it again.
func TestRun_acceptancesGrowWithResultsOnly(t *testing.T) {
	tier.Slow(t)
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		var names input.Files
		for i := range 40 {
			names = append(names, fmt.Sprint("in", i))
			writeFile(t, names[i], "")
		}
		run := func(pattern string) (stateBytes int64) {
			m.run(t, 0, Config{Inputs: names, Update: true, Return: []string{pattern}, Jobs: 1}, sh("mkdir -p all; cp {} all")...)
			return treeSize(t, m.base.State)
		}
		before := run("all")
		for _, name := range names {
			touch(t, filepath.Join("all", name))
		}
		if after := run("all/*"); after > 3*before {
			t.Errorf("the state has grown from %d to %d bytes", before, after)
		}
	})
}

func treeSize(t *testing.T, root string) (size int64) {
	t.Helper()
	err := filepath.Walk(root, func(_ string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return size
}
