package output

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"workmanager/node/runner/input"
	"workmanager/node/runner/template"
)

func workDir(t *testing.T) string {
	t.Chdir(t.TempDir())
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	return Resolve("/", dir)
}

func write(t *Target, content string) error {
	err := t.Fill(func(w io.Writer) error {
		_, err := io.WriteString(w, content)
		return err
	})
	if err != nil {
		return err
	}
	return t.Commit(true)
}

func TestAssign_refusesUnsafeTargets(t *testing.T) {
	dir := workDir(t)
	if err := errors.Join(os.Symlink("..", "up"), os.Mkdir("o", 0o700), os.Symlink("..", "o/back"), os.Symlink("../..", "o/up")); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		pattern, names string
		isFile         bool
		want           string // the error for the last name
	}{
		{"{}/", "a", true, "not a file name"},
		{"./{}", "a", true, "the input itself"},
		{"{}.gz", "a a.gz", true, "also an input"},
		{"{}.gz", "a.gz a", true, "also an input"},
		{"{/}.gz", "x/a y/a", true, "for both"},
		{"{}", "list", false, "also an input"},
		{"{}", "../a", false, "outside"},
		{"{}", "up/a", false, "outside"},
		{"../{}", "a", true, ""},
		{"../results/{}.txt", "a sub/a", false, ""},
		{"../results/{}.txt", "../a", false, "outside ../results/"},
		{"../results/x{}", "/../../a", false, "outside ../results/"},
		{"../all", "a", false, ""},
		{filepath.Dir(dir) + "/results/{}", "a", false, ""},
		{"up/{}", "a", false, ""},
		{"o/{}", "../a", false, "outside o/"},
		{"o/{}", "up/a", false, "outside o/"},
		{"o/{}", "back/a", false, ""},
		{"{}.gz", dir + "/new/a", false, ""},
	} {
		targets := NewTargets(tc.pattern, template.Syntax{}, dir, []string{"list"})
		var err error
		for name := range strings.FieldsSeq(tc.names) {
			_, err = targets.Assign(input.Record{Fields: []string{name}, IsFile: tc.isFile})
		}
		if (err != nil) != (tc.want != "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}

func TestCreate_staysInsideTheTypedDirectory(t *testing.T) {
	targets := NewTargets("../results/{}/out", template.Syntax{}, workDir(t), nil)
	a, errA := targets.Assign(input.Record{Fields: []string{"a"}})
	b, errB := targets.Assign(input.Record{Fields: []string{"b"}})
	if err := errors.Join(errA, errB); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(write(a, "a"), os.Symlink("..", "../results/b")); err != nil {
		t.Fatal(err)
	}
	if err := write(b, "b"); err == nil || !strings.Contains(err.Error(), "leads outside") {
		t.Errorf("got %v, want a refusal of the new link", err)
	}
}

// Runs with the same key write the same target at the same time.
func TestCommit_concurrentWritersLeaveAWholeFile(t *testing.T) {
	dir, content := workDir(t), strings.Repeat("x", 100_000)
	want, _ := Digest(strings.NewReader(content))
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			target := &Target{Name: "sub/out", workDir: dir, root: dir}
			for range 5 {
				if err := write(target, content); err != nil || !target.Has(want) {
					t.Errorf("the file is wrong after %v", err)
				}
			}
		})
	}
	writers.Wait()
	if files, err := os.ReadDir("sub"); err != nil || len(files) != 1 {
		t.Errorf("got %v and %v", files, err)
	}
}

func TestSpool_returnsEverythingBeyondItsMemory(t *testing.T) {
	s := Spool{Dir: t.TempDir()}
	defer s.Close()
	var want strings.Builder
	for _, chunk := range []string{"head", strings.Repeat("x", spoolMemory), "tail"} {
		if _, err := io.WriteString(io.MultiWriter(&s, &want), chunk); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := io.ReadAll(s.Reader()); err != nil || string(got) != want.String() {
		t.Errorf("got %d bytes and %v", len(got), err)
	}
}

func TestTargets_syncsEachDeviceOnce(t *testing.T) {
	targets := Targets{assigned: map[string]string{"/dev/out": "", filepath.Join(t.TempDir(), "missing", "out"): ""}}
	for range 3 {
		targets.assigned[filepath.Join(t.TempDir(), "out")] = ""
	}
	var synced []string
	err := targets.syncEachDevice(func(dir string) error {
		synced = append(synced, dir)
		return nil
	})
	if err != nil || len(synced) != 2 || !slices.Contains(synced, "/dev") {
		t.Errorf("synced %q (%v), want /dev and one temporary directory", synced, err)
	}
}

func TestAssign_warnsOfNamesThatDifferOnlyInCase(t *testing.T) {
	targets := NewTargets("res/{}.txt", template.Syntax{}, workDir(t), nil)
	var warnings []string
	targets.WarnOfCase = func(text string) { warnings = append(warnings, text) }
	for _, line := range []string{"SOX2", "SOX3", "Sox2", "Ärger", "ärger"} {
		if _, err := targets.Assign(input.Record{Fields: []string{line}}); err != nil {
			t.Fatal(err)
		}
	}

	if len(warnings) != 2 || !strings.Contains(warnings[0], `"res/SOX2.txt" and "res/Sox2.txt"`) {
		t.Errorf("got %q, want a warning for each of the two pairs", warnings)
	}
}
