package template

import (
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lazyregexp"
)

// Columns describes the columns of a table.
type Columns struct {
	FirstRow []string
	// HasHeader means that FirstRow has the names of the columns.
	HasHeader bool
}

// NewColumns returns the columns of a table. Its first row is a header if hasHeader is set, or if
// one of words has a placeholder with the text of a cell.
func NewColumns(firstRow []string, hasHeader bool, words []string) *Columns {
	c := &Columns{FirstRow: firstRow, HasHeader: true}
	c.HasHeader = hasHeader || slices.ContainsFunc(words, func(word string) bool {
		numbered := Syntax{Columns: &Columns{}}.ParsePattern(word)
		return countPlaceholders(Syntax{Columns: c}.ParsePattern(word)) > countPlaceholders(numbered)
	})
	return c
}

func countPlaceholders(p Pattern) (n int) {
	for _, s := range p {
		if s.value != nil {
			n++
		}
	}
	return n
}

// find returns the column with the given number or name, from 1, or 0 if there is none. A name
// in another letter case matches if no name matches exactly. c may be nil.
func (c *Columns) find(name string) int {
	if c == nil {
		return 0
	}
	if n, err := strconv.ParseUint(name, 10, 16); err == nil {
		return int(n)
	}
	if !c.HasHeader || name == "" {
		return 0
	}
	if i := slices.Index(c.FirstRow, name); i >= 0 {
		return i + 1
	}
	return 1 + slices.IndexFunc(c.FirstRow, func(cell string) bool { return strings.EqualFold(strings.TrimSpace(cell), name) })
}

// columnLike matches the text of a placeholder for a column, but not a shell variable.
var columnLike = lazyregexp.New(`(?:^|[^$])(\{\pL[\pL\pN_-]*(?:\.|/|//|/\.)?\})`)

// Unknown returns the first text in words that looks like the name of a column and is not, or "".
// c may be nil.
func (c *Columns) Unknown(words []string) string {
	if c == nil || len(c.FirstRow) == 0 {
		return ""
	}
	for _, word := range words {
		for _, s := range (Syntax{Columns: c}).ParsePattern(word) {
			if m := columnLike.FindStringSubmatch(s.text); s.value == nil && m != nil {
				return m[1]
			}
		}
	}
	return ""
}
