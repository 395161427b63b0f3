package template

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/input"
)

// Columns describes the columns of a table.
type Columns struct {
	FirstRow []string
	// HasHeader means that FirstRow has the names of the columns.
	HasHeader bool
	// TitleLines is the number of lines above FirstRow that are skipped.
	TitleLines int
}

// ReadColumns returns the columns of a table, and sets the table's fields for its header. words are the texts that may
// have placeholders, such as the words of the command. The first row is a header if hasHeader is set, or if a placeholder
// names one of its cells, as {size} names the cell "size". If a later line is a better header, the lines above it are a
// title or a comment.
func ReadColumns(ctx context.Context, table *input.Table, hasHeader bool, words []string) (*Columns, error) {
	table.CountNames = func(cells []string) int { return countNames(cells, words) }

	c := new(Columns)
	readFirstRow := func() error {
		return table.Peek(ctx, func(row input.Row) bool {
			c.FirstRow = row.Cells
			c.HasHeader = hasHeader || countNames(row.Cells, words) > 0
			table.HasHeader = c.HasHeader
			return false
		})
	}
	rowErr := readFirstRow() // an error is not final yet: the first line may be a title, which need not be a valid row
	// If the first row of a stream is usable, do not wait for further rows.
	if rowErr == nil && !table.IsRepeatable() && !c.usesOnlyUnknown(words) {
		return c, nil
	}
	header, err := findHeader(ctx, table, c.FirstRow, words)
	switch {
	case header.Line == 0 || err != nil:
		return c, cmp.Or(rowErr, err)
	case missingName(header.Cells, words) != "":
		return c, fmt.Errorf("read the table from %s: line %d looks like the header, but has no column %s: %.200q; correct the name, or remove the lines above it, as 'tail -n +%[2]d' does",
			input.Describe(table.Paths[0]), header.Line, missingName(header.Cells, words), header.Text)
	}
	table.HeaderLine = header.Text
	c.TitleLines = header.Line - 1
	return c, readFirstRow()
}

// findHeader returns a line that is a better header than the first row, or the zero Row. It picks the first line that has
// the most column names used in words. On a tie, a line with several cells beats one with a single cell.
func findHeader(ctx context.Context, table *input.Table, firstRow, words []string) (header input.Row, _ error) {
	best, isFirst := firstRow, true
	err := table.PeekLines(ctx, func(row input.Row) bool {
		names, bestNames := countNames(row.Cells, words), countNames(best, words)
		isBetter := names > bestNames
		if names == bestNames && names > 0 {
			isBetter = countNonBlank(best) == 1 && countNonBlank(row.Cells) > 1
		}
		if isBetter && !isFirst {
			header, best = row, row.Cells
		}
		isFirst = false
		isUsableStream := !table.IsRepeatable() && header.Line > 0 && missingName(best, words) == ""
		return row.Line <= input.MaxTitleLines && !isUsableStream
	})
	return header, err
}

// missingName returns the first name in words that header lacks, or "".
func missingName(header, words []string) string {
	return (&Columns{FirstRow: header, HasHeader: true}).Unknown(words)
}

// countNonBlank returns the number of cells that are not blank.
func countNonBlank(cells []string) (n int) {
	for _, cell := range cells {
		if strings.TrimSpace(cell) != "" {
			n++
		}
	}
	return n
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

// usesOnlyUnknown reports whether words contain what looks like a column name, but refer to no column of c.
func (c *Columns) usesOnlyUnknown(words []string) bool {
	return !c.isUsedBy(words) && c.Unknown(words) != ""
}

// isUsedBy reports whether words refer to a column, by its name or its number.
func (c *Columns) isUsedBy(words []string) bool {
	for _, word := range words {
		if slices.ContainsFunc(Syntax{Columns: c}.ParsePattern(word), func(s segment) bool { return s.column > 0 }) {
			return true
		}
	}
	return false
}

// Ambiguous returns the first placeholder in words whose name several columns share, or "". c may be nil.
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

var (
	// repeatable matches text that ends in something that a regular expression can repeat with {N}: "]", ")" or an
	// escape such as \d.
	repeatable = lazyregexp.New(`(\]|\)|\\[A-Za-z])$`)
	repetition = lazyregexp.New(`^\{[0-9]+\}$`)
)

// Repetition returns the first numbered placeholder in words that looks like the {2} of [0-9]{2}. It returns "" if there
// is none, or if words refer to no column by its name. c may be nil.
func (c *Columns) Repetition(words []string) string {
	if c == nil || !c.HasHeader || countNames(c.FirstRow, words) == 0 {
		return ""
	}
	for _, word := range words {
		before := ""
		for _, s := range (Syntax{Columns: c}).ParsePattern(word) {
			if s.column > 0 && repetition.MatchString(s.text) && repeatable.MatchString(before) {
				return s.text
			}
			before = s.text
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

// namedPlaceholder is the pattern of text that looks like the placeholder for a named column.
const namedPlaceholder = `\{\pL[\pL\pN_-]*(?:\.|/|//|/\.)?\}`

// columnLike matches the text of a placeholder for a column, but not a shell variable, or \p{L} or \x{e9} in a regular
// expression.
var columnLike = lazyregexp.New(`(?:^|[^$pPx]|(?:^|[^\\])[pPx])(` + namedPlaceholder + `)`)

// Unknown returns the first text in words that looks like a column placeholder but matches no column, or "".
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
