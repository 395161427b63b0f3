package template

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lazyregexp"
	"workmanager/node/run/input"
)

// Columns describes the columns of a table.
type Columns struct {
	FirstRow []string
	// HasHeader means that FirstRow has the names of the columns.
	HasHeader bool
}

// maxTitleRows is how many rows ReadColumns searches for a header below the first row.
const maxTitleRows = 100

// ReadColumns returns the columns of a table, and sets table.HasHeader. The first row is a header if
// hasHeader is set, or if one of words has a placeholder with the text of a cell. It is an error if a
// later row has more of these names, since the first row is then a title or a comment.
func ReadColumns(ctx context.Context, table *input.Table, hasHeader bool, words []string) (*Columns, error) {
	c := &Columns{HasHeader: hasHeader}
	var names, rows int
	err := table.Peek(ctx, func(row input.Row) (wantsMore bool, _ error) {
		rows++
		if rows == 1 {
			names = countNames(row.Cells, words)
			c.FirstRow = row.Cells
			c.HasHeader = hasHeader || names > 0
			// A usable stream must not wait for further rows.
			return table.IsRepeatable() || c.usesOnlyUnknown(words), nil
		}
		if countNames(row.PossibleCells(), words) > names {
			return false, fmt.Errorf("the header must be the first row, but the names of the columns are in line %d: %.200q; remove the lines above it, as 'tail -n +%[1]d' does", row.Line, row.Text)
		}
		return rows <= maxTitleRows, nil
	})
	table.HasHeader = c.HasHeader
	return c, err
}

// countNames returns how many placeholders in words name a cell of header.
func countNames(header, words []string) (n int) {
	named := Syntax{Columns: &Columns{FirstRow: header, HasHeader: true}}
	numbered := Syntax{Columns: &Columns{}}
	for _, word := range words {
		n += countPlaceholders(named.ParsePattern(word)) - countPlaceholders(numbered.ParsePattern(word))
	}
	return n
}

// usesOnlyUnknown reports whether words seem to name a column, and refer to none of c.
func (c *Columns) usesOnlyUnknown(words []string) bool {
	for _, word := range words {
		if slices.ContainsFunc(Syntax{Columns: c}.ParsePattern(word), func(s segment) bool { return s.column > 0 }) {
			return false
		}
	}
	return c.Unknown(words) != ""
}

// Ambiguous returns the first placeholder in words with the name of several columns, or "". c may be nil.
func (c *Columns) Ambiguous(words []string) string {
	if c == nil || !c.HasHeader {
		return ""
	}
	for _, word := range words {
		for _, s := range (Syntax{Columns: c}).ParsePattern(word) {
			isNamed := s.column > 0 && countNames(c.FirstRow, []string{s.text}) > 0
			if isNamed && slices.Contains(c.FirstRow[s.column:], c.FirstRow[s.column-1]) {
				return s.text
			}
		}
	}
	return ""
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
