package agent

import (
	"os"
	"path/filepath"
	"testing"
)

// Only the directory of a killed worker is deleted.
func TestMakeWorkDir_deletesOnlyKilledWorkersDirectories(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	dead := filepath.Join(os.TempDir(), workDirPrefix+"1")
	if err := os.MkdirAll(filepath.Join(dead, "files", "of jobs"), 0o700); err != nil {
		t.Fatal(err)
	}
	first, end, err := MakeWorkDir()
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	second, endSecond, err := MakeWorkDir()
	if err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{dead: false, first: true, second: true} {
		if _, err := os.Stat(dir); (err == nil) != want {
			t.Errorf("%s is there: %v, want %v", dir, err == nil, want)
		}
	}
	endSecond()
	if left, _ := filepath.Glob(filepath.Join(os.TempDir(), "*")); len(left) != 1 || left[0] != first {
		t.Errorf("left: %q, want %q alone", left, first)
	}
}
