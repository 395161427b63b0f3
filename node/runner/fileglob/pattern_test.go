package fileglob

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The host selects files with Find, and the near end checks them with Matches, so the two must agree.
func TestFind_agreesWithMatches(t *testing.T) {
	dir := t.TempDir()
	names := []string{"a", "a.mp3", "ab.mp3", ".a", "[a]", `a\b`, "*", "caf\xe9", "res/a.1", "res/.a", "res/deep/a.2", "res/deep/.b"}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o666); err != nil {
			t.Skip("unsupported:", err) // the file system wants UTF-8
		}
	}
	if err := os.Symlink("a", filepath.Join(dir, "alink")); err != nil {
		t.Fatal(err)
	}
	finder := Finder{IsCached: true}
	for _, name := range names {
		if got := finder.Find(dir, Pattern{Glob: Escape(name)}); !slices.Equal(got, []string{name}) {
			t.Errorf("the escaped name %q finds %q", name, got)
		}
	}
	parts := []string{"a", "*", "?", ".*", ".mp3", "[ab]", "res", "res/*", "*/", `\*`, "deep"}
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		var glob strings.Builder
		for range 1 + r.IntN(3) {
			glob.WriteString(parts[r.IntN(len(parts))])
		}
		p := Pattern{Glob: filepath.Clean(glob.String())}
		want := slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool { return !p.Matches(name) })
		if got := slices.Sorted(slices.Values(finder.Find(dir, p))); !slices.Equal(got, want) {
			t.Fatalf("%q finds %q, and matches %q", p.Glob, got, want)
		}
	}
}

func TestMatch_wildcardStaysInItsDirectory(t *testing.T) {
	for glob, name := range map[string]string{"*": "/etc/passwd", "*/a": "/a", ".*": "../a", "../.*": "../../a"} {
		if Match(glob, name) {
			t.Errorf("%q matches %q", glob, name)
		}
	}
}
