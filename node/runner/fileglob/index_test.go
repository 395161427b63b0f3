package fileglob

import (
	"slices"
	"testing"
)

func TestIndex_findsWhatMatchSelects(t *testing.T) {
	lengths := map[string]int{"o/s1*": 4, "o/s10*": 5, "*": 0, `o/\*[a\]]?x`: 4, "*/s1[0-9].bam": 7, "o": 1}
	var globs []string
	for glob, want := range lengths {
		globs = append(globs, glob)
		if got := LiteralLength(glob); got != want {
			t.Errorf("LiteralLength(%q) = %d, want %d", glob, got, want)
		}
	}
	slices.Sort(globs)
	x := NewIndex(globs)
	for _, name := range []string{"o/s1.bam", "o/s10.bam", "o/*]ax", "p/s10.bam", ".hidden"} {
		want := slices.DeleteFunc(slices.Clone(globs), func(glob string) bool { return !Match(glob, name) })
		if got := slices.Sorted(slices.Values(x.Find(name))); !slices.Equal(got, want) {
			t.Errorf("Find(%q) = %q, want %q", name, got, want)
		}
	}
}
