package link

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMakeWorkDir_expandsAndCreatesRoot(t *testing.T) {
	base := t.TempDir()
	t.Chdir(base)
	t.Setenv("HOME", base+"/home")
	t.Setenv("TMPDIR", base)
	t.Setenv("SCRATCH", base+"/$scratch")
	for root, want := range map[string]string{
		"": "", "a/b": "a/b", base + "/c d/": "c d", "~": "home", "~/x": "home/x", "a~": "a~", "$SCRATCH/x": "$scratch/x", "${SCRATCH}2": "$scratch2",
	} {
		dir, remove, err := makeWorkDir(root)
		if err != nil {
			t.Fatalf("%q: %v", root, err)
		}
		remove()
		if filepath.Dir(dir) != filepath.Join(base, want) {
			t.Errorf("%q: got %s, want a directory in %q", root, dir, want)
		}
	}
}

func TestMakeWorkDir_refusesUnusableRoot(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("SCRATCH", "")
	t.Setenv("TMPDIR", "missing")
	for root, want := range map[string]string{
		"": "no such file", "$SCRATCH/x": "$SCRATCH is not set", "~ann/x": "only ~/", "$(pwd)": "only ~/", "${SCRATCH:-x}": "only ~/", "/dev/null/x": "not a directory",
	} {
		_, _, err := makeWorkDir(root)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), strings.TrimSpace("--work-dir "+root)) {
			t.Errorf("%q: %v; want %q", root, err, want)
		}
	}
	if left, _ := os.ReadDir("."); len(left) > 0 {
		t.Errorf("created %v", left)
	}
}
