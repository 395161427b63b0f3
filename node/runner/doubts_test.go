package runner_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/template"
)

// logsJob precedes the script of runLogged.
const logsJob = `test {} != /dev/null || exit 1; echo {} >>ran; `

// runLogged runs a script over cfg.Inputs, or else a, b and c, and checks which jobs ran and that the warnings have the
// given texts, one each. Without --key and --update the run stays unfinished, since a further job fails.
func (m *testbed) runLogged(t *testing.T, cfg Config, script, wantRan string, warnings ...string) {
	t.Helper()
	if cfg.Inputs == nil {
		cfg.Inputs = abc
	}
	failed := 0
	if cfg.Key == "" && !cfg.Update {
		cfg.Inputs, failed = append(slices.Clone(cfg.Inputs.(input.Files)), "/dev/null"), 1
	}
	writeFile(t, "ran", "")
	sum := m.run(t, failed, cfg, sh(logsJob+script)...)
	if ran := slices.Compact(slices.Sorted(strings.FieldsSeq(string(jobstest.Must(os.ReadFile("ran")))))); strings.Join(ran, "") != wantRan {
		t.Fatalf("ran %q, want %q\n%s", ran, wantRan, &m.messages)
	}
	if !slices.EqualFunc(sum.Doubts, warnings, strings.Contains) {
		t.Fatalf("got the warnings %q, want %q", sum.Doubts, warnings)
	}
}

// withReuse runs a test for each way in which a run reuses results.
func withReuse(t *testing.T, test func(*testing.T, *testbed, Config)) {
	m := newTestbed(t)
	for name, cfg := range map[string]Config{"resume": {}, "key": {Key: "k"}, "update": {Update: true}} {
		m.base.State = t.TempDir()
		m.test(t, name, func(t *testing.T) { test(t, m, cfg) })
	}
}

func touch(t *testing.T, name string) {
	t.Helper()
	if err := os.Chtimes(name, time.Time{}, time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, name string) {
	t.Helper()
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
}

// replaceOnce returns a script that replaces a job's file with a suffix, if the job is a or b and has not done so before.
func replaceOnce(suffix string) string {
	return `test {} = c -o -e {}.seen || { : >{}.seen; echo saved anew >{}.new; mv {}.new {}` + suffix + `; }`
}

// Guarantee: run.
func TestRun_replacedInputStaysInDoubt(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out = "{/}.out"
		script := "cat {}; " + replaceOnce("")
		m.runLogged(t, cfg, script, "abc", "a, b: an input changed while its job ran")
		for range 2 {
			m.runLogged(t, cfg, script, "", "2 reused results are in doubt (a.out: its input changed while its job ran); removing")
		}
		touch(t, "a.out")
		m.runLogged(t, cfg, script, "", "1 reused result is in doubt (b.out: ")
		remove(t, "b.out")
		m.runLogged(t, cfg, script, "b")
		expectFile(t, "b.out", "saved anew\n")
		m.runLogged(t, cfg, script, "")
	})
}

func TestRun_freshOutputEndsDoubt(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		cfg, script := Config{Update: true, Out: "{}.out"}, "cat {}; "+replaceOnce("")
		m.runLogged(t, cfg, script, "abc", "changed while its job ran")
		cfg.Fresh = true
		m.runLogged(t, cfg, script, "abc")
	})
}

func TestRun_editingEveryInputRaisesNoDoubt(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out = "{/}.out"
		const script = `cat {}; { printf x; cat {}; } >{}.new; mv {}.new {}`
		m.runLogged(t, cfg, script, "abc")
		m.runLogged(t, cfg, script, "")
		cfg.Inputs = input.Files{"a"}
		if !cfg.Update {
			remove(t, "a.out") // it is restored
		}
		m.runLogged(t, cfg, script, "")
		expectFile(t, "a", "xa\n")
	})
}

func TestRun_doubtAboutStdoutNamesTheRestart(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "key", func(t *testing.T) {
		script := "cat {}; " + replaceOnce("")
		m.runLogged(t, Config{Key: "k"}, script, "abc", "changed while its job ran")
		m.runLogged(t, Config{Key: "k"}, script, "", "in doubt (the output of a: its input changed while its job ran); another --key starts over")
	})
}

func TestRun_leftoverPartStaysInDoubt(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		cfg := Config{Update: true, Return: []string{"{}.part*"}, Inputs: input.Files{"a"}}
		const script = `split -l 1 {} {}.part`
		writeFile(t, "a", "1\n2\n")
		m.runLogged(t, cfg, script, "a")
		writeFile(t, "a", "3\n")
		m.runLogged(t, cfg, script, "a", "did not write a.partab again")
		m.runLogged(t, cfg, script, "", "in doubt (a.partab: ")
		remove(t, "a.partab")
		m.runLogged(t, cfg, script, "")
	})
}

// Guarantee: run.
func TestRun_retryThatKeepsHalfFileWarns(t *testing.T) {
	for name, cfg := range map[string]Config{"return": {Return: []string{"{}.res"}}, "out": {Out: "{}.res"}} {
		m := newTestbed(t)
		m.test(t, name, func(t *testing.T) {
			cfg.Update, cfg.Retries, cfg.Inputs = true, 1, input.Files{"a"}
			const script = `test -e {}.res || { echo half >{}.res; exit 1; }`
			m.runLogged(t, cfg, script, "a", "did not write a.res")
			m.runLogged(t, cfg, script, "", "in doubt (a.res: its job did not write it)")
			cfg.Fresh = true
			m.runLogged(t, cfg, script, "a", "in doubt (a.res: ")
		})
	}
}

func TestRun_neededFileIsWatchedAgainAfterItsRun(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out, cfg.Needs = "{/}.out", []string{"db"}
		const script = `cat {}; echo {} | tee -a db`
		writeFile(t, "db", "")
		m.runLogged(t, cfg, script, "abc")
		m.runLogged(t, cfg, script, "")
		writeFile(t, "db", "edited\n")
		m.runLogged(t, cfg, script, "abc")
		m.runLogged(t, cfg, script, "")
	})
}

func TestRun_neededFileReplacedDuringAllJobsStaysInDoubt(t *testing.T) {
	m := newTestbed(t)
	for name, cfg := range map[string]Config{"key": {Key: "k"}, "update": {Update: true}} {
		m.test(t, name, func(t *testing.T) {
			cfg.Out, cfg.Needs, cfg.Jobs = "{}.out", []string{"ref"}, 3
			// Job a replaces ref once all jobs have read it.
			const script = `await() { until test -e "$1"; do sleep 0.01; done; }
				cat ref; : >{}.read
				if test {} = a; then await b.read; await c.read; mv next ref; : >replaced; fi
				await replaced`
			writeFile(t, "ref", "old\n")
			writeFile(t, "next", "replaced\n")
			m.runLogged(t, cfg, script, "abc", "a, b, c: an input changed while its job ran")
			m.runLogged(t, cfg, script, "", "3 reused results are in doubt")
		})
	}
}

func TestRun_commandsThatWriteOneNeededFileKeepTheirResults(t *testing.T) {
	tier.Slow(t)
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		runBoth := func(wantRan string) {
			t.Helper()
			for _, name := range []string{"load", "index"} {
				cfg.Out, cfg.Needs = "{/}."+name, []string{"db"}
				m.runLogged(t, cfg, "echo "+name+" {} | tee -a db", wantRan)
			}
		}
		writeFile(t, "db", "")
		runBoth("abc")
		runBoth("")
		writeFile(t, "db", "edited\n")
		runBoth("abc")
		runBoth("")
	})
}

func TestRun_editOfNeededFileOutlastsPartialRun(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out, cfg.Needs = "{/}.out", []string{"db"}
		const script = `cat {}; echo {} | tee -a db`
		writeFile(t, "db", "")
		m.runLogged(t, cfg, script, "abc")
		writeFile(t, "db", "edited\n")
		partial := cfg
		partial.Inputs = input.Files{"a"}
		m.runLogged(t, partial, script, "a")
		m.runLogged(t, cfg, script, "bc")
		m.runLogged(t, cfg, script, "")
	})
}

func TestRun_outputCellDoesNotHideReplacedInput(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		const script = `cat {2} | tee {3}; test ! -e {2}.new || mv {2}.new {2}`
		expectWarnings := func(want ...string) {
			t.Helper()
			rows := &input.Table{List: input.List{Paths: []string{"rows.csv"}}, Comma: ','}
			cfg := Config{Update: true, Out: "{1}.log", Columns: new(template.Columns), Inputs: rows}
			if sum := m.run(t, 0, cfg, "sh", "-c", script); !slices.EqualFunc(sum.Doubts, want, strings.Contains) {
				t.Fatalf("got the warnings %q, want %q", sum.Doubts, want)
			}
		}
		writeFile(t, "rows.csv", "1,a,a.res\n2,b,b.res\n3,c,c.res\n")
		writeFile(t, "a.new", "saved anew\n")
		expectWarnings("an input changed while its job ran")
		writeFile(t, "b", "edited\n") // its job overwrites b.res
		expectWarnings("1 reused result is in doubt (1.log: ")
		expectFile(t, "b.res", "edited\n")
	})
}

func TestRun_changedDirectoryRaisesADoubt(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out, cfg.Inputs = "{/}.out", input.Files{"d", "e"}
		for _, dir := range []string{"d", "e"} {
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		const script = `echo {}; test {} = e || (cd {} && echo built >main.o)`
		m.runLogged(t, cfg, script, "de", "changed while its job ran")
		m.runLogged(t, cfg, script, "", "1 reused result is in doubt")
	})
}

func TestRun_acceptedResultMayBeMovedAway(t *testing.T) {
	for name, cfg := range map[string]Config{"return": {Return: []string{"{}.res"}}, "out": {Out: "{}.res"}} {
		m := newTestbed(t)
		m.test(t, name, func(t *testing.T) {
			cfg.Key = "k"
			script := "cat {}; " + replaceOnce("")
			if cfg.Out == "" {
				script = "cat {} >{}.res; " + replaceOnce("")
			}
			m.runLogged(t, cfg, script, "abc", "changed while its job ran")
			touch(t, "a.res")
			m.runLogged(t, cfg, script, "", "1 reused result is in doubt (b.res: ")
			remove(t, "a.res")
			remove(t, "b.res")
			m.runLogged(t, cfg, script, "b")
			m.runLogged(t, cfg, script, "")
		})
	}
}

func TestRun_commandFileIsWatchedAgainAfterItsRun(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		if cfg.Update {
			cfg.Out = "{}.out"
		}
		const script = `echo {} | tee -a db`
		writeFile(t, "db", "")
		m.runLogged(t, cfg, script, "abc")
		m.runLogged(t, cfg, script, "")
		writeFile(t, "db", "edited\n")
		if cfg.Update || cfg.Key != "" {
			m.runLogged(t, cfg, script, "", "db changed")
		} else {
			cfg.Inputs = abc
			m.expectRefusal(t, cfg, "db changed", sh(logsJob+script)...)
		}
	})
}

// Guarantee: run.
func TestRun_unrecordedFileBelongsToLongestMatch(t *testing.T) {
	const script = `cat {} >{}.bam`
	cfg := Config{Update: true, Return: []string{"{}*.bam"}}
	m := newTestbed(t)
	writeFiles := func(t *testing.T) {
		for _, name := range []string{"s1", "s10", "s10.bam"} {
			writeFile(t, name, name)
		}
	}
	m.test(t, "list", func(t *testing.T) {
		writeFiles(t)
		cfg.Inputs = input.Files{"s1", "s10"}
		m.runLogged(t, cfg, script, "s1")
		m.runLogged(t, cfg, script, "")
	})
	m.test(t, "stream", func(t *testing.T) {
		writeFiles(t)
		cfg.Inputs = lines("s1", "s10")
		m.runLogged(t, cfg, script, "", "s10.bam matches the --return of several jobs")
	})
}

func TestRun_needsWithoutMatchWarns(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "key", func(t *testing.T) {
		writeFile(t, "b.fq", "")
		m.runLogged(t, Config{Key: "k", Needs: []string{"{}.fq", "{}.fastq"}}, "cat {}", "abc", "--needs {}.fastq matches no file for any job")
		m.runLogged(t, Config{Key: "k", Needs: []string{"{}.fq", "{}"}}, "cat {}", "")
		m.runLogged(t, Config{Key: "braces", Needs: []string{"{}.{fq,fa}"}}, "cat {}", "abc", "--needs expands no braces")
		m.runLogged(t, Config{Key: "k", Needs: []string{"{}"}, Inputs: lines("word")}, "true", "word")
	})
}

func TestRun_watchesFileThatSecondShellNamesThroughVariable(t *testing.T) {
	t.Setenv("R", "data")
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out, cfg.Inputs = "{/}.out", input.Files{"a"}
		const script = `env sh -c "cat $R/{}_a.fq; echo log >$R/{}.log"`
		writeFile(t, "data/a_a.fq", "old")
		m.runLogged(t, cfg, script, "a")
		writeFile(t, "data/a.log", "edited")
		m.runLogged(t, cfg, script, "")
		writeFile(t, "data/a_a.fq", "edited")
		m.runLogged(t, cfg, script, "a")
		expectFile(t, "a.out", "edited")
	})
}

// runUnwatched runs a script over a, b and c, and returns the script. The records lack the files data/{}.fq, as those stored
// up to 0.4.0 do: the script names them through $HOME, which is unset at first and whose changes are ignored.
func (m *testbed) runUnwatched(t *testing.T, cfg Config) string {
	t.Helper()
	const script = `: 'cat $HOME/{}.fq'; cat {}`
	for _, name := range abc {
		writeFile(t, "data/"+name+".fq", "old")
	}
	t.Setenv("HOME", "")
	if err := os.Unsetenv("HOME"); err != nil {
		t.Fatal(err)
	}
	m.runLogged(t, cfg, script, "abc")
	t.Setenv("HOME", "data")
	return script
}

// setMtime moves the mtime of files relative to the present.
func setMtime(t *testing.T, offset time.Duration, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.Chtimes(name, time.Time{}, time.Now().Add(offset)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRun_newerFileThatRecordLacksWarnsOnEveryRun(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out = "{/}.out"
		script := m.runUnwatched(t, cfg)
		m.runLogged(t, cfg, script, "")
		setMtime(t, time.Hour, "data/a.fq", "data/b.fq")
		for range 2 {
			m.runLogged(t, cfg, script, "", "2 reused results are in doubt (data/a.fq is newer than ")
		}
		writeFile(t, "a", "edited")
		m.runLogged(t, cfg, script, "a", "1 reused result is in doubt (data/b.fq is newer than ")
		if cfg.Update {
			setMtime(t, 2*time.Hour, "b.out")
			m.runLogged(t, cfg, script, "")
		}
	})
}

func TestRun_restoredResultStaysInDoubtForFileThatRecordLacks(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "key, then update", func(t *testing.T) {
		cfg := Config{Key: "k", Out: "{/}.out"}
		script := m.runUnwatched(t, cfg)
		setMtime(t, time.Hour, "data/a.fq")
		remove(t, "a.out")
		m.runLogged(t, cfg, script, "", "is newer than the result of a, which was made without watching that file); another --key starts over")
		m.runLogged(t, Config{Update: true, Out: cfg.Out}, script, "", "in doubt (a.out: its job ran before a change of a file that was not watched then)")
	})
}
