package runner_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
)

// expectRefusal checks that a run is refused before its first job, with an error that contains want.
func (m *testbed) expectRefusal(t *testing.T, cfg Config, want string, command ...string) {
	t.Helper()
	sum, err := Run(t.Context(), m.configure(cfg, command...))
	if !isRefusal(err) || !strings.Contains(err.Error(), want) || sum.Done+sum.Failed > 0 {
		t.Fatalf("got %+v and %v, want a refusal with %q", sum, err, want)
	}
}

func isRefusal(err error) bool {
	return err != nil && strings.Contains(err.Error(), "--fresh starts over, and --resume keeps")
}

// Guarantee: run.
func TestRun_changedScriptIsRefusedOnlyIfAResultWouldBeReused(t *testing.T) {
	m := newTestbed(t)
	config := func() Config {
		return Config{Inputs: lines("c", "b"), Return: []string{"{}.res"}, Needs: []string{"{}.fq"}}
	}
	for name, prepare := range map[string]func(*testing.T, *Config){
		"fresh":          func(_ *testing.T, cfg *Config) { cfg.Fresh = true },
		"update":         func(_ *testing.T, cfg *Config) { cfg.Update = true },
		"other inputs":   func(_ *testing.T, cfg *Config) { cfg.Inputs = lines("c") },
		"changed input":  func(t *testing.T, _ *Config) { writeFile(t, "b", "edited") },
		"further input":  func(t *testing.T, _ *Config) { writeFile(t, "b.fq", "") },
		"removed result": func(t *testing.T, _ *Config) { remove(t, "b.res") },
	} {
		m.test(t, name, func(t *testing.T) {
			writeFile(t, "tool", "#!/bin/sh\ntest $1 != c && echo old >$1.res\n")
			m.run(t, 1, config(), "./tool", "{}")
			writeFile(t, "tool", "#!/bin/sh\necho new >$1.res\n")
			m.expectRefusal(t, config(), "./tool changed", "./tool", "{}")

			cfg := config()
			prepare(t, &cfg)
			if sum := m.run(t, 0, cfg, "./tool", "{}"); sum.Before != 0 {
				t.Errorf("got %+v, want no reused result", sum)
			}
		})
	}
}

// Guarantee: run.
func TestResume_resultOfALineAgesAfterAFailure(t *testing.T) {
	type source = func(*testing.T) Config
	words := func(*testing.T) Config { return Config{Inputs: lines("x", "b")} }
	with := func(change func(*Config)) source {
		return func(t *testing.T) Config {
			cfg := words(t)
			change(&cfg)
			return cfg
		}
	}
	for _, tc := range []struct {
		name      string
		config    source
		isRefused bool
	}{
		{"lines", words, true},
		{"rows", func(t *testing.T) Config { return withCommand(csvRows(t, "1,x\n2,b\n"), "echo", "{2}") }, true},
		{"rows that name files", func(t *testing.T) Config { return withCommand(csvRows(t, "1,a\n2,b\n"), "echo", "{2}") }, false},
		{"lines that name files", with(func(cfg *Config) { cfg.Inputs = lines("a", "b") }), false},
		{"resume", with(func(cfg *Config) { cfg.Resume = true }), false},
		{"key", with(func(cfg *Config) { cfg.Key = "k" }), false},
		{"update", with(func(cfg *Config) { cfg.Update, cfg.Out = true, "{}.out" }), false},
	} {
		withFixtures(t, tc.name, false, func(t *testing.T, f *fixture) {
			writeFile(t, "a", "")
			synctest.Test(t, func(t *testing.T) {
				f.t, f.program = t, failing(9, failure("exit 1", exec.Unknown))
				for range 2 { // the second failure does not make the result younger
					f.mustRun(tc.config(t))
					time.Sleep(7 * time.Hour)
				}

				sum, err := f.run(tc.config(t))
				if isRefusal(err) != tc.isRefused || !tc.isRefused && sum.Before != 1 {
					t.Errorf("got %+v and %v", sum, err)
				}
			})
		})
	}
}

func withCommand(cfg Config, command ...string) Config {
	cfg.Command = command
	return cfg
}

func TestResume_resultAgesOnlyFromALaterFailure(t *testing.T) {
	withFixtures(t, "lines", false, func(t *testing.T, f *fixture) {
		synctest.Test(t, func(t *testing.T) {
			f.t, f.program = t, failing(1, failure("exit 1", exec.Unknown))
			f.mustRun(Config{Inputs: lines("a", "b")})

			f.program = blockOn("y", func() { f.stop(context.Canceled) })
			time.Sleep(time.Hour)
			if _, err := f.run(Config{Inputs: lines("x", "y")}); err != context.Canceled {
				t.Fatalf("got %v, want an interruption", err)
			}

			time.Sleep(7 * 24 * time.Hour)
			if sum := f.mustRun(Config{Inputs: lines("x", "y")}); sum.Before != 1 {
				t.Errorf("got %+v, want x to be reused", sum)
			}
		})
	})
}

func TestResume_slowStreamFailsOnlyItsOutdatedLines(t *testing.T) {
	withFixtures(t, "lines", false, func(t *testing.T, f *fixture) {
		synctest.Test(t, func(t *testing.T) {
			f.t, f.program = t, failing(1, failure("exit 1", exec.Unknown))
			f.mustRun(Config{Inputs: lines("a", "b")})
			time.Sleep(24 * time.Hour)

			r, w := io.Pipe()
			go func() {
				defer w.Close()
				for _, line := range []string{"b\n", "a\n", "c\n"} {
					_, _ = io.WriteString(w, line) // the outputs show a lost line
					time.Sleep(time.Minute)
				}
			}()

			f.mustRun(Config{Inputs: &input.List{Paths: []string{input.Stdin}, Stdin: r}})
			f.expect(t, "b;c;", "FAILED a: this run ended with failures at")
		})
	})
}

// Guarantee: run.
func TestRun_updateRerunsAfterAChangedCommand(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "a command and its file", func(t *testing.T) {
		cfg := Config{Update: true, Out: "{}.out"}
		writeFile(t, "ref", "old")
		m.runLogged(t, cfg, "cat ref", "abc")
		writeFile(t, "ref", "new")
		m.runLogged(t, cfg, "cat ref", "abc")
		m.runLogged(t, cfg, "cat ref ref", "abc")
		m.runLogged(t, cfg, "cat ref ref", "")
		expectFile(t, "c.out", "newnew")
	})
	m.test(t, "a variable and a program on the PATH only warn", func(t *testing.T) {
		cfg, bin := Config{Update: true, Out: "{}.out"}, t.TempDir()
		t.Setenv("PATH", bin+":/usr/bin:/bin")
		for _, step := range []struct {
			version, ran string
			warnings     []string
		}{{"1", "abc", nil}, {"2", "", []string{"$TOKEN, tool, wrapped changed"}}} {
			t.Setenv("TOKEN", step.version)
			writeFile(t, bin+"/tool", "#!/bin/sh\necho $TOKEN "+step.version)
			writeFile(t, bin+"/wrapped", "#!/bin/sh\necho "+step.version)
			m.runLogged(t, cfg, "tool; nice wrapped", step.ran, step.warnings...)
		}
	})
	m.test(t, "an edit in place only warns", func(t *testing.T) {
		cfg := Config{Update: true, Return: []string{"{}"}, Fresh: true}
		m.runLogged(t, cfg, "echo 1 >>{}", "abc")
		cfg.Fresh = false
		m.runLogged(t, cfg, "echo 2 >>{}", "", "the command changed")
		expectFile(t, "a", "a\n1\n")
	})
	m.test(t, "a file that the jobs write only warns", func(t *testing.T) {
		const script = "cat ref; sh add {} db"
		cfg := Config{Update: true, Out: "{}.out"}
		writeFile(t, "add", "echo $1 >>$2")
		writeFile(t, "ref", "old")
		writeFile(t, "db", "")
		m.runLogged(t, cfg, script, "abc")

		remove(t, "db")
		m.runLogged(t, cfg, script, "", "db changed")
		writeFile(t, "db", "another program's row\n")
		m.runLogged(t, cfg, script, "", "db changed")

		writeFile(t, "ref", "new")
		m.runLogged(t, cfg, script, "abc")
	})
	m.test(t, "a file that the jobs write repeats no job of an unfinished run", func(t *testing.T) {
		cfg := Config{Update: true, Out: "{}.out", Inputs: abc}
		command := sh("test {} != c && sh add {} db")
		writeFile(t, "add", "echo $1 >>$2")
		m.run(t, 1, cfg, command...)

		writeFile(t, "db", "")
		expectWarning(t, m.run(t, 1, cfg, command...), "db changed")
		expectFile(t, "db", "")
	})
	m.test(t, "a cell names the result", func(t *testing.T) {
		for i, word := range []string{"1", "2", "3"} {
			cfg := csvRows(t, "x,a\ny,new\n")
			cfg.Update, cfg.Fresh, cfg.Return = true, i == 0, []string{"{2}"}
			m.run(t, 0, cfg, sh("echo "+word+" >>{2}")...)
		}
		expectFile(t, "a", "a\n1\n")
		expectFile(t, "new", "1\n2\n3\n")
	})
	m.test(t, "a part that the new command does not write", func(t *testing.T) {
		cfg := Config{Update: true, Return: []string{"{}.part*"}, Inputs: abc[:1]}
		m.runLogged(t, cfg, "touch {}.part1 {}.part2", "a")
		m.runLogged(t, cfg, "echo new >{}.part1", "a", "did not write a.part2 again")
		m.runLogged(t, cfg, "echo new >{}.part1", "", "in doubt (a.part2: ")
	})
}

// Release 0.17.0 submitted a line unquoted, under the same key.
func TestResume_lineThatWasSubmittedUnquoted(t *testing.T) {
	f := newFixture(t)
	synctest.Test(t, func(t *testing.T) {
		f.t = t
		f.queue.onSubmit = func(j *fakeJob) { j.task.Args[1] = "echo " + j.task.Name }
		f.mustRun(Config{Inputs: lines("a b", "it's"), Command: sh("echo {}"), Shared: true, Detach: true})
		f.queue.change("a b", func(j *fakeJob) { j.complete("old;") })
		f.queue.change("it's", func(j *fakeJob) { j.Rank = jobs.Failed })

		f.queue.onSubmit = func(j *fakeJob) { j.complete(j.task.Args[1]) }
		f.mustRun(Config{Inputs: lines("a b", "it's"), Command: sh("echo {}"), Shared: true, Elsewhere: true})
		f.expect(t, `old;echo 'it'\''s'`)
	})
}
