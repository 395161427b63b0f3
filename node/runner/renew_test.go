package runner_test

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/template"
)

// passDays ages the state directory: the mtimes of its files, and the times of the records and attempts in them.
func (m *testbed) passDays(t *testing.T, days int) {
	t.Helper()
	d := time.Duration(days) * 24 * time.Hour
	err := filepath.Walk(m.base.State, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		isLog := filepath.Base(filepath.Dir(filepath.Dir(path))) == "results"
		if isLog || info.Name() == "journal" {
			writeFile(t, path, string(ageFrames(jobstest.Must(os.ReadFile(path)), d)))
		}
		return os.Chtimes(path, time.Time{}, info.ModTime().Add(-d))
	})
	if err != nil {
		t.Fatal(err)
	}
}

// ageFrames subtracts d from Record.Time and Attempt.Time in the frames of a journal, and returns data.
func ageFrames(data []byte, d time.Duration) []byte {
	for rest := data; len(rest) > 0; {
		header := rest[:8]
		payload := rest[8:][:binary.LittleEndian.Uint32(header)]
		rest = rest[8+len(payload):]
		var field []byte
		switch payload[0] {
		case 'R':
			field = payload[8+len(journal.Hash{})+len(jobs.ID{}):]
		case 'T':
			_, beganSize := binary.Varint(payload[2:])
			field = payload[2+beganSize:]
		default:
			continue
		}
		at, _ := binary.Varint(field)
		binary.PutVarint(field, at-int64(d))
		binary.LittleEndian.PutUint32(header[4:], crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli)))
	}
	return data
}

// runRows runs a script with --update over the rows of a table, and checks how many jobs ran.
func (m *testbed) runRows(t *testing.T, cfg Config, rows, script string, wantRun int, warning string) {
	t.Helper()
	writeFile(t, "rows.csv", rows)
	cfg.Update, cfg.Columns = true, new(template.Columns)
	cfg.Inputs = &input.Table{List: input.List{Paths: []string{"rows.csv"}}, Comma: ','}
	sum := m.run(t, 0, cfg, sh(script)...)
	expectWarning(t, sum, warning)
	if ran := sum.Done - sum.Before; ran != wantRun {
		t.Fatalf("%d jobs ran, want %d", ran, wantRun)
	}
}

func TestRun_keyKeepsOutputsWhileTheyAreReused(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		cfg := Config{Key: "nightly"}
		m.runLogged(t, cfg, "cat {}", "abc")
		for _, cfg.Out = range []string{"", "", "{}.out", "{}.out", "{}.out", "", ""} { // those with --out adopt the outputs
			m.passDays(t, 5)
			m.runLogged(t, cfg, "cat {}", "")
		}
		expectFile(t, "a.out", "a\n")
	})
}

func TestRun_updateKeepsRecordsWhileTheyAreUsed(t *testing.T) {
	for name, cfg := range map[string]Config{
		"out":    {Out: "{1}.res"},
		"return": {Return: []string{"{1}.r*"}},
		"key":    {Out: "{1}.res", Key: "k"},
	} {
		m := newTestbed(t)
		m.test(t, name, func(t *testing.T) {
			const script = "echo $REF >{1}.res; echo {2} >>{1}.res"
			t.Setenv("REF", "old")
			m.runRows(t, cfg, "x,1\ny,2\n", script, 2, "")
			t.Setenv("REF", "new")
			for range 5 {
				m.passDays(t, 14)
				m.runRows(t, cfg, "x,1\ny,2\n", script, 0, "$REF changed")
			}
			m.runRows(t, cfg, "x,1\ny,3\n", script, 1, "$REF changed")
			expectFile(t, "y.res", "new\n3\n")
		})
	}
}

func TestRun_doubtsAndAcceptancesLastWhileTheyAreUsed(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out = "{/}.out"
		script := "cat {}; " + replaceOnce("")
		m.runLogged(t, cfg, script, "abc", "changed while its job ran")
		touch(t, "a.out")
		m.runLogged(t, cfg, script, "", "1 reused result is in doubt (b.out: ")
		for range 2 {
			m.passDays(t, 16)
			if !cfg.Update {
				remove(t, "a.out") // it is restored, since the user has accepted it
			}
			m.runLogged(t, cfg, script, "", "1 reused result is in doubt (b.out: ")
		}
		writeFile(t, "a", "edited\n")
		m.runLogged(t, cfg, script, "a", "1 reused result is in doubt (b.out: ")
	})
}

func TestRun_baselineLastsWhileItIsUsed(t *testing.T) {
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		cfg.Out, cfg.Needs = "{/}.out", []string{"db"}
		const script = `cat {}; echo {} | tee -a db`
		writeFile(t, "db", "")
		m.runLogged(t, cfg, script, "abc")
		m.passDays(t, 16)
		m.runLogged(t, cfg, script, "")
		m.passDays(t, 16)
		writeFile(t, "db", "edited\n")
		m.runLogged(t, cfg, script, "abc")
	})
}

func TestRun_touchWarnsOnceOfChangedInput(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		cfg := Config{Update: true, Out: "{}.out"}
		m.runLogged(t, cfg, "cat {}", "abc")
		for _, content := range []string{"edited\n", "edited again\n"} {
			writeFile(t, "a", content)
			touch(t, "a.out")
			touch(t, "b.out")
			explained := cfg
			explained.Inputs = abc
			if err := Explain(t.Context(), m.configure(explained, sh("cat {}")...), io.Discard); err != nil {
				t.Fatal(err)
			}
			m.runLogged(t, cfg, "cat {}", "", "a.out is accepted although a changed")
			m.runLogged(t, cfg, "cat {}", "")
			touch(t, "a.out")
			m.runLogged(t, cfg, "cat {}", "")
		}
		expectFile(t, "a.out", "a\n")
	})
}

func TestRun_touchWarnsOnceOfChangedCell(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		cfg := Config{Out: "{1}.res"}
		m.runRows(t, cfg, "x,1\n", "echo {2}", 1, "")
		for _, rows := range []string{"x,2\n", "x,1\n", "x,3\n"} {
			touch(t, "x.res")
			m.runRows(t, cfg, rows, "echo {2}", 0, "x.res is accepted although its line or a cell changed")
			m.passDays(t, 16)
			m.runRows(t, cfg, rows, "echo {2}", 0, "")
			touch(t, "x.res")
			m.runRows(t, cfg, rows, "echo {2}", 0, "")
		}
	})
}
