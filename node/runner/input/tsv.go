package input

import (
	"bufio"
	"fmt"
	"io"
	"strings"
)

// tsvReader reads tab-separated values. Spreadsheets quote a cell as in CSV, but most programs write quotes
// as plain text. So a cell counts as quoted only if its closing quote ends the cell: `"big" one` is text.
type tsvReader struct {
	in   *bufio.Reader
	line int // the number of the last line read
}

// read is a rowReader.
func (r *tsvReader) read() (cells []string, line int, err error) {
	rest, err := r.readLine()
	if err != nil {
		return nil, 0, err
	}
	line = r.line
	for hasMore := true; hasMore; {
		var cell string
		if cell, rest, err = r.cutCell(rest); err != nil {
			return nil, 0, err
		}
		cells = append(cells, cell)
		rest, hasMore = strings.CutPrefix(rest, "\t")
	}
	return cells, line, nil
}

func (r *tsvReader) readLine() (string, error) {
	text, err := r.in.ReadString('\n')
	if err == io.EOF && text != "" {
		err = nil
	}
	r.line++
	return strings.TrimSuffix(strings.TrimSuffix(text, "\n"), "\r"), err
}

// cutCell returns the first cell of text, and the rest of the row from the next tab on.
func (r *tsvReader) cutCell(text string) (cell, rest string, err error) {
	if quoted, ok := strings.CutPrefix(text, `"`); ok {
		cell, rest, isClosed := cutQuoted(quoted)
		if !isClosed {
			return r.continueCell(cell)
		}
		if isEndOfCell(rest) {
			return cell, rest, nil
		}
	}
	cell, _, _ = strings.Cut(text, "\t")
	return cell, text[len(cell):], nil
}

// continueCell reads the further lines of a quoted cell that begins with start. If these lines contain a tab,
// they are probably rows between two stray quotes, which is an error.
func (r *tsvReader) continueCell(start string) (cell, rest string, err error) {
	firstLine := r.line
	lines := []string{start}
	for !strings.Contains(lines[len(lines)-1], "\t") {
		text, err := r.readLine()
		if err == io.EOF {
			break
		}
		if err != nil {
			return "", "", err
		}
		part, rest, isClosed := cutQuoted(text)
		lines = append(lines, part)
		if !isClosed {
			continue
		}
		if !isEndOfCell(rest) || strings.Contains(part, "\t") {
			break
		}
		return strings.Join(lines, "\n"), rest, nil
	}
	return "", "", fmt.Errorf(`line %d: the quote that begins a cell is not closed in its row; to read quotes as text, replace --csv with --colsep '\t'`, firstLine)
}

// cutQuoted splits text at the first quote that is not doubled, and unescapes the part before it.
func cutQuoted(text string) (before, after string, found bool) {
	var b strings.Builder
	for {
		before, after, found = strings.Cut(text, `"`)
		b.WriteString(before)
		if !strings.HasPrefix(after, `"`) {
			return b.String(), after, found
		}
		b.WriteByte('"')
		text = after[1:]
	}
}

func isEndOfCell(rest string) bool { return rest == "" || rest[0] == '\t' }
