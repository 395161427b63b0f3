package runner_test

import (
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/template"
)

func TestMemoryWarning_onlyIfTheJobsDoNotFit(t *testing.T) {
	for _, tc := range []struct {
		slots       int
		need, total int64
		want        string
	}{
		{4, 15 << 30, 24 << 30, "warning: --jobs 4 overrides --memory, although this machine's 24 GiB have room for only 1 job of 15 GiB"},
		{2, 12 << 30, 24 << 30, ""},
		{0, 48 << 30, 24 << 30, ""},
		{4, 15 << 30, 0, ""},
	} {
		if got := MemoryWarning(tc.slots, tc.need, tc.total); got != tc.want {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}

func TestRun_jobsOverrideMemoryWithAWarning(t *testing.T) {
	if exec.MachineMemory() == 0 {
		t.Skip("unsupported: the size of the memory is unknown")
	}
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: abc, Jobs: 2, Memory: exec.MachineMemory()}, "true")
		m.expect(t, "", "--jobs 2 overrides --memory")
	})
}

func TestRun_warnsOnceOfPaddedArguments(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: lines(" 1", "2 ", "2 ")}, "printf", "<%s>", "{}")
		m.expect(t, "< 1><2 ><2 >", `"2 " has trailing white space`)
		m.run(t, 0, Config{Inputs: lines("2 ")}, "cat")
		m.expect(t, "2 \n", "!white space")
	})
}

// expectWarning checks that a run has one warning about its results, which contains want. If want is "", it has none.
func expectWarning(t *testing.T, sum Summary, want string) {
	t.Helper()
	if len(sum.Doubts) != min(len(want), 1) || !strings.Contains(strings.Join(sum.Doubts, ""), want) {
		t.Errorf("got the warnings %q, want %q", sum.Doubts, want)
	}
}

func TestRun_computedNameWarnsWhenResultsAreReused(t *testing.T) {
	command := append(sh(`cat "$1" "$1.fq" 2>/dev/null; true`), "sh", "{}")
	const warning = `computes the name "$1.fq"`
	m := newTestbed(t)
	for _, tc := range []struct {
		name string
		cfg  Config
		want string
	}{
		{"no reuse", Config{}, ""},
		{"key", Config{Key: "k"}, warning},
		{"update", Config{Update: true, Out: "{}.out"}, warning},
		{"needs", Config{Update: true, Out: "{}.out", Needs: []string{"{}"}}, ""},
	} {
		m.test(t, tc.name, func(t *testing.T) {
			tc.cfg.Inputs = abc
			expectWarning(t, m.run(t, 0, tc.cfg, command...), "")
			expectWarning(t, m.run(t, 0, tc.cfg, command...), tc.want)
		})
	}
}

func TestRun_unresolvedNameWarns(t *testing.T) {
	t.Setenv("DATA", "in")
	m := newTestbed(t)
	for _, tc := range []struct{ name, script, want string }{
		{"operator", `: ${DATA:?}/{}.fq`, "the name ${DATA:?}/{}.fq,"},
		{"directory", `cd $(dirname {}); : {/.}.fq`, "the name $(dirname {}),"},
		{"sequence", `: {}_R{1..2}.fq`, "declare it with --needs PATTERN"},
		{"no placeholder", `: $DATA/{}.fq -Xmx${NO_MEMORY:-4}g out/{a,b}`, ""},
	} {
		m.test(t, tc.name, func(t *testing.T) {
			cfg := Config{Inputs: abc, Key: "k"}
			expectWarning(t, m.run(t, 0, cfg, sh(tc.script)...), "")
			expectWarning(t, m.run(t, 0, cfg, sh(tc.script)...), tc.want)
		})
	}
}

// csvRows returns the configuration of a run over a table without a header.
func csvRows(t *testing.T, text string) Config {
	t.Helper()
	writeFile(t, "rows.csv", text)
	rows := &input.Table{List: input.List{Paths: []string{"rows.csv"}}, Comma: ','}
	return Config{Columns: new(template.Columns), Inputs: rows}
}

func TestRun_emptyCellThatSecondShellDropsWarnsOnEachRun(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		cfg := csvRows(t, "x,,3\ny,,4\n")
		cfg.Update = true
		cfg.Out = "{1}.out"
		for range 2 {
			expectWarning(t, m.run(t, 0, cfg, sh(`eval printf %s, {1} {2} {3}`)...), `{2} is empty in the row "x,,3"`)
		}
		cfg.Fresh = true
		expectWarning(t, m.run(t, 0, cfg, sh(`eval "printf %s, {1} '{2}' {3}"`)...), "")
		expectFile(t, "x.out", "x,,3,")
	})
}

func TestRun_emptyCellThatHidesResultWarnsOnEachRun(t *testing.T) {
	m := newTestbed(t)
	for _, tc := range []struct{ name, out, returned, want string }{
		{name: "hidden file", out: "o/{1}.txt", want: `{1} is empty in the row ",x", so --out o/{1}.txt gives "o/.txt"`},
		{name: "no directory", out: "o/{1}/r.txt", want: `gives "o//r.txt"`},
		{name: "return", returned: "{1}.res", want: `--return {1}.res gives ".res"`},
		{name: "prefix", out: "o/{1}{2}.txt"},
		{name: "suffix", out: "o/{2}{1}.txt"},
		{name: "hidden anyway", out: "o/.{1}.{2}"},
	} {
		m.test(t, tc.name, func(t *testing.T) {
			cfg := csvRows(t, ",x\nb,y\n")
			cfg.Update = true
			cfg.Out = tc.out
			cfg.Return = strings.Fields(tc.returned)
			for range 2 {
				expectWarning(t, m.run(t, 0, cfg, sh("echo {2} | tee {1}.res")...), tc.want)
			}
		})
	}
}

func TestRun_refusesAColumnThatTheTableLacks(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		table := func(command ...string) Config {
			cfg := csvRows(t, "person,city\nAda,London\n")
			cfg.Columns = jobstest.Must(template.ReadColumns(t.Context(), cfg.Inputs.(*input.Table), false, command))
			return cfg
		}

		command := []string{"echo", "{name}", "{city}"}
		_, err := Run(t.Context(), m.configure(table(command...), command...))
		for _, want := range []string{"{name} is not a column", "person, city", "-I {}"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		m.expect(t, "", "!warning")

		cfg := table(command...)
		cfg.Placeholder = "{}"
		m.run(t, 0, cfg, command...)
		m.expect(t, "{name} London\n", "warning: {name} is not a column")

		writeFile(t, "London", "England\n")
		for _, command := range [][]string{{"awk", "{print}", "{city}"}, sh("awk '{print}' {city}")} {
			m.run(t, 0, table(command...), command...)
			m.expect(t, "England\n", "warning: {print} is not a column")
		}
	})
}
