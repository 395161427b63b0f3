package input

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"strings"
)

// This file handles a table's title, the lines above its header. They need not be valid CSV, and would mislead findSeparator.

// MaxTitleLines is how many lines may precede a header.
const MaxTitleLines = 100

// PeekLines is like Peek, but treats each line as one row, even if a quoted cell is left open.
func (t *Table) PeekLines(ctx context.Context, visit func(Row) (wantsMore bool)) error {
	return t.peek(ctx, t.scanLines, visit)
}

// splitLine splits one line of CSV at whichever separator yields the most names, and then the most cells.
func (t *Table) splitLine(line string) (best []string) {
	candidates := separators
	if t.Comma != 0 {
		candidates = string(t.Comma)
	}
	for _, comma := range candidates {
		cells, _, _ := newTableReader(strings.NewReader(line), comma)() // an invalid line has no cells
		if cmp.Or(t.countNames(cells)-t.countNames(best), len(cells)-len(best)) > 0 {
			best = cells
		}
	}
	return best
}

// blankOutTitle returns the text of r with empty lines in place of those above header, which keeps the line
// numbers. If no line equals header, the text is unchanged.
func blankOutTitle(r io.Reader, header string) io.Reader {
	if header == "" {
		return r
	}
	in := bufio.NewReader(r)
	var title strings.Builder
	for n := range MaxTitleLines + 1 {
		line, err := in.ReadString('\n')
		if strings.TrimRight(line, "\r\n") == header {
			return io.MultiReader(strings.NewReader(strings.Repeat("\n", n)+line), in)
		}
		title.WriteString(line)
		if err != nil { // the error recurs at the next read
			break
		}
	}
	return io.MultiReader(strings.NewReader(title.String()), in)
}
