package runner_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
)

func TestRun_returnsMayBeOutside(t *testing.T) {
	tier.Slow(t)
	withReuse(t, func(t *testing.T, m *testbed, cfg Config) {
		absolute := t.TempDir()
		for i, c := range []struct{ dir, pattern, file string }{
			{"../o" + filepath.Base(absolute), "{/}", "{/}"},
			{absolute + "/exact", "{/}", "{/}"},
			{absolute + "/wildcard", "{/}.*", "{/}.txt"},
			{absolute + "/directory", "{/}", "{/}/x"},
		} {
			cfg.Return = []string{c.dir + "/" + c.pattern}
			script := fmt.Sprintf("cp {} %s/%s # %d", c.dir, c.file, i)
			if strings.HasSuffix(c.file, "/x") {
				script = "mkdir -p " + c.dir + "/{/}; " + script
			}
			result := c.dir + "/" + strings.ReplaceAll(c.file, "{/}", "b")
			m.runLogged(t, cfg, script, "abc")
			m.runLogged(t, cfg, script, "")
			writeFile(t, "b", script)
			m.runLogged(t, cfg, script, "b")
			expectFile(t, result, script)
			if cfg.Key == "" {
				remove(t, result)
				m.runLogged(t, cfg, script, "b")
			}
		}
	})
}

func TestDryRun_limitsWhereReturnsLead(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		here, outside := jobstest.Must(os.Getwd()), t.TempDir()
		writeFile(t, outside+"/in/a.txt", "")
		for link, target := range map[string]string{"here": here, "parent": filepath.Dir(here), "in/away": t.TempDir()} {
			if err := os.Symlink(target, filepath.Join(outside, link)); err != nil {
				t.Fatal(err)
			}
		}
		const containsDir, leavesDir = "contains the current directory", "is not below "
		file := input.Files{outside + "/in/a.txt"}
		for _, c := range []struct {
			pattern string
			inputs  input.Source
			refusal string
		}{
			{".", abc, containsDir},
			{"..", abc, containsDir},
			{"/", abc, containsDir},
			{"/*", abc, containsDir},
			{"../*", abc, containsDir},
			{outside + "/here", abc, containsDir},
			{outside + "/parent/*", abc, containsDir},
			{outside + "/here/{}.out", abc, ""},
			{"../*.txt", lines("x"), ""},
			{"{.}.*", file, ""},
			{"../" + filepath.Base(outside) + "/in/{/.}.*", file, "matches that input by another path"},
			{"../o/{}", lines("x", "y/z", "*"), ""},
			{"../o*/{}", lines("x"), ""},
			{"o/{}", lines("../x"), ""},
			{"{}", lines("../x"), leavesDir + "the current directory"},
			{"{}", lines(outside), leavesDir + "the current directory"},
			{"../o/{}", lines("../x"), leavesDir + "../o/"},
			{"../o/{}", lines("."), leavesDir + "../o/"},
			{outside + "/in/{}", lines("away/x"), leavesDir + outside},
		} {
			err := DryRun(t.Context(), m.configure(Config{Inputs: c.inputs, Return: []string{c.pattern}}, "echo", "{}"), io.Discard)
			if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("--return %s for %v: got %v, want %q", c.pattern, c.inputs, err, c.refusal)
			}
		}
	})
}

func TestUpdate_afterCrashRenamesOnlyOwnFilesOutside(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		outside, crashed := t.TempDir(), t.TempDir()
		cfg := Config{Inputs: abc[:1], Update: true, Return: []string{outside + "/{}.*", outside + "/shared"}}
		// A copy of the state during the attempt is what a crash would leave.
		m.run(t, 0, cfg, "sh", "-c", fmt.Sprintf("cp -R %s/. %s; cd %s; mkdir shared; echo old | tee {}.txt >shared/{}", m.base.State, crashed, outside))
		m.base.State = crashed
		writeFile(t, outside+"/shared/foreign", "foreign")

		m.run(t, 0, cfg, "sh", "-c", "cd "+outside+"; echo new | tee {}.txt >shared/{}")
		m.expect(t, "", "left the file in place")
		expectFile(t, outside+"/a.txt.~1~", "old\n")
		expectFile(t, outside+"/shared/a", "new\n")
		expectFile(t, outside+"/shared/foreign", "foreign")
	})
}
