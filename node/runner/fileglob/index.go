package fileglob

import (
	"slices"
	"strings"
)

// literalRuns returns the texts between the wildcards of a pattern.
func literalRuns(glob string) (runs []string) {
	var run strings.Builder
	isInClass := false
	for i := 0; i < len(glob); i++ {
		isEscaped := glob[i] == '\\' && i+1 < len(glob)
		if isEscaped {
			i++
		}
		switch c := glob[i]; {
		case isInClass:
			isInClass = isEscaped || c != ']'
		case isEscaped || strings.IndexByte(globSyntax, c) < 0:
			run.WriteByte(c)
		default:
			isInClass = c == '['
			runs = append(runs, run.String())
			run.Reset()
		}
	}
	return append(runs, run.String())
}

// LiteralLength returns the number of bytes that a pattern matches without a wildcard.
func LiteralLength(glob string) int { return len(strings.Join(literalRuns(glob), "")) }

// Index finds the patterns that match a name, without trying them all.
type Index struct {
	byRun   map[string][]string // patterns, each keyed by the one of its literalRuns that is rarest among all patterns
	lengths []int               // the distinct lengths of the keys of byRun
}

// NewIndex returns the index of some patterns.
func NewIndex(globs []string) *Index {
	globs = slices.Compact(slices.Sorted(slices.Values(globs)))
	counts := map[string]int{}
	for _, glob := range globs {
		for _, run := range literalRuns(glob) {
			counts[run]++
		}
	}
	x := &Index{byRun: map[string][]string{}}
	for _, glob := range globs {
		run := slices.MinFunc(literalRuns(glob), func(a, b string) int { return counts[a] - counts[b] })
		x.byRun[run] = append(x.byRun[run], glob)
		if !slices.Contains(x.lengths, len(run)) {
			x.lengths = append(x.lengths, len(run))
		}
	}
	return x
}

// Find returns the patterns that select a name.
func (x *Index) Find(name string) (globs []string) {
	for _, length := range x.lengths {
		for start := 0; start+length <= len(name); start++ {
			for _, glob := range x.byRun[name[start:start+length]] {
				if Match(glob, name) && !slices.Contains(globs, glob) {
					globs = append(globs, glob)
				}
			}
		}
	}
	return globs
}
