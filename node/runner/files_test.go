package runner

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/template"
)

// The files before each named separator must stay those that were recorded up to 0.6.0 and 0.7.0; see findPaths.
func TestNamedFiles_listsNewlyWatchedFilesLast(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("R", "data")
	t.Setenv("HOME", "data")
	for _, name := range []string{"s.a", "s.b1", "s.c1", "data/s.fq"} {
		writeFile(t, name, "")
	}
	for script, want := range map[string][]string{
		"cat {}.a {}.b*":                       {"s.a", "", "s.b1"},
		"cat {}.b* # it's\ncat {}.a {}.c*":     {"s.a", "", "s.b1", lexedSeparator, "s.c1"},
		"cat {}.b* # the tool opens {}.a, too": {"", "s.b1", "s.a"},

		`cat $R/{}.fq`:                          {"", "data/s.fq"},
		`timeout 20 sh -c "cat $R/{}.fq"`:       {"", quotedSeparator, "data/s.fq"},
		`timeout 20 sh -c 'cat ${R}/{}.fq'`:     {quotedSeparator, "data/s.fq"},
		`eval "cat ~/{}.fq"`:                    {"", quotedSeparator, "data/s.fq"},
		`sh -c "cat $UNSET_IN_TESTS/{}.fq"`:     nil,
		"eval 'cat $R/{}.fq' # it's\ncat {}.c*": {lexedSeparator, "s.c1", quotedSeparator, "data/s.fq"},
	} {
		s := mustSetUp(t, Config{}, sh(script)...)
		j := &JobSpec{Name: "s"}
		j.Input.Fields = []string{"s"}
		var got []string
		for _, f := range (&stamper{dir: s.dir, front: s.front}).statFiles(j, journal.Stamp{}) {
			got = append(got, f.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", script, got, want)
		}
	}
}

func TestChangesFrom_releaseWithOtherWords(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"new", "edited", "removed"} {
		writeFile(t, name, "old")
	}
	command := sh(`cat edited removed; python3 -c "open(\"new\")"`)
	current := mustSetUp(t, Config{}, command...).version.fingerprints
	released := maps.Clone(current)
	delete(released, lexerEntry)
	delete(released, "new")
	released["misread"] = "1"
	writeFile(t, "new", "new")
	writeFile(t, "edited", "new")
	if err := os.Remove("removed"); err != nil {
		t.Fatal(err)
	}
	s := mustSetUp(t, Config{}, command...)
	for want, was := range map[string]map[string]string{"edited,removed": released, "edited,new,removed": current} {
		if got := strings.Join(s.changesFrom(was), ","); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestResult_isRecognisedInAnySpelling(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	jobstest.Check(t, err)
	jobstest.Check(t, os.Mkdir(root+"/work", 0o700))
	jobstest.Check(t, os.Symlink("work", root+"/link"))
	t.Chdir(root + "/link")
	dir := Dir{root + "/work"}
	files := [][]string{
		{"a.res", "./a.res", root + "/work/a.res", root + "/link/a.res"},
		{"o/a.res", root + "/work/o/a.res", root + "/link/o/a.res"},
		{"../o/a.res", "../o/./a.res", root + "/o/a.res", root + "/o/./a.res"},
	}
	for _, spellings := range files {
		for _, out := range spellings {
			target, err := output.NewTargets(out, template.Syntax{}, dir.Path, nil).Assign(input.Record{Fields: []string{"a"}})
			jobstest.Check(t, err)
			returning := &JobSpec{Returns: []fileglob.Pattern{{Glob: dir.Relative(out)}}}
			for _, name := range slices.Concat(files...) {
				j := &JobSpec{Target: target, Words: []string{"step", "--to=" + name}}
				got := []bool{j.namesTarget(), dir.TouchesResult(j, name), dir.TouchesResult(returning, name)}
				if want := slices.Contains(spellings, name); slices.Contains(got, !want) {
					t.Errorf("result %s, word %s: got %t, want all %t", out, name, got, want)
				}
			}
		}
	}
}
