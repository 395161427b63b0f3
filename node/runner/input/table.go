package input

import (
	"bufio"
	"bytes"
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"iter"
	"os"
	"regexp"
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// Table is a Source with one record for each row of some files. Blank rows are skipped, and the
// encodings and line endings are as for List.
type Table struct {
	List
	// Separator splits each line into columns, which are trimmed. If Separator is nil, the files are CSV.
	Separator *regexp.Regexp
	// Comma separates the columns of CSV; 0 means that the first rows decide.
	Comma rune
	// CountNames, unless nil, returns how many placeholders name one of the cells. It selects the separator of a header.
	CountNames func(cells []string) int
	// HasHeader means that the first row of each file is a header. The header is skipped, also where it is repeated,
	// and a row with more cells than the header is an error.
	HasHeader bool

	// HeaderLine, unless "", is the text of the header line. The lines above it in each file are skipped.
	HeaderLine string
	// Warn, unless nil, receives the warning about a last row that looks like a total.
	Warn func(text string)

	stream io.Reader // if Peek has read from a stream: the bytes that it consumed, then the rest; replaces the first path
}

// Row is a row of a table.
type Row struct {
	Line  int    // the line on which the row starts, from 1
	Text  string // the row as one line
	Cells []string
}

// Peek calls visit for the rows of the first file, until visit returns false. Call Peek before Records, which yields the
// same rows again.
func (t *Table) Peek(ctx context.Context, visit func(Row) (wantsMore bool)) error {
	return t.peek(ctx, t.scanRows, visit)
}

// rowScanner calls emit for the rows of a file.
type rowScanner func(ctx context.Context, path string, stdin io.Reader, emit func(Row) error) error

func (t *Table) peek(ctx context.Context, scan rowScanner, visit func(Row) bool) (err error) {
	path, stdin := t.Paths[0], t.openStdin()
	if !t.IsRepeatable() {
		if t.stream != nil {
			stdin = t.stream
		} else if path != Stdin {
			if stdin, err = os.Open(path); err != nil { // stays open for Records
				return fmt.Errorf("read the table: %w", err)
			}
		}
		consumed := new(bytes.Buffer)
		t.stream = io.MultiReader(consumed, stdin)
		path, stdin = Stdin, io.TeeReader(stdin, consumed)
	}

	err = scan(ctx, path, stdin, func(row Row) error {
		if !visit(row) {
			return errStopped
		}
		return nil
	})
	if err != nil && err != errStopped {
		return fmt.Errorf("read the table from %s: %w", Describe(t.Paths[0]), err)
	}
	return nil
}

func (t *Table) Records(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		var header []string
		n := 0
		for i, name := range t.Paths {
			path, stdin, isHeader := name, t.openStdin(), t.HasHeader
			if i == 0 && t.stream != nil {
				path, stdin = Stdin, t.stream
			}

			var last Row
			err := t.scanRows(ctx, path, stdin, func(row Row) error {
				if isHeader {
					if header != nil && !slices.Equal(header, row.Cells) {
						return fmt.Errorf("its header %q differs from that of %s", row.Text, Describe(t.Paths[0]))
					}
					isHeader, header = false, row.Cells
					return nil
				}

				if isRepeatedHeader(row.Cells, header) {
					return nil
				}
				if err := t.checkWidth(row, header); err != nil {
					return err
				}

				n++
				last = row
				if !yield(Record{N: n, Fields: row.Cells, Text: row.Text}, nil) {
					return errStopped
				}
				return nil
			})
			if err != nil {
				if err != errStopped {
					yield(Record{}, fmt.Errorf("read the table from %s: %w", Describe(name), err))
				}
				return
			}

			if t.Warn != nil && isTotal(last.Cells) {
				t.Warn(fmt.Sprintf("the last row of %s looks like a total, but is a job like the others: %.200q; remove line %d unless you mean it", Describe(name), last.Text, last.Line))
			}
		}
	}
}

// isRepeatedHeader reports whether a row is the header again, as in concatenated files. It reports
// false for a table with a single column, where a value may well equal the column's name.
func isRepeatedHeader(cells, header []string) bool {
	if len(header) < 2 || len(cells) != len(header) {
		return false
	}
	return strings.TrimPrefix(cells[0], utf8BOM) == header[0] && slices.Equal(cells[1:], header[1:])
}

// totalLabel matches what spreadsheets in several languages write at the start of a row of totals.
var totalLabel = lazyregexp.New(`^(?i)((grand |sub-?)?total[se]?|totaal|gesamt(summe|ergebnis)?|summe|итого|合计|合計)\s*:?$`)

// isTotal reports whether the first text of a row is the label of a total.
func isTotal(cells []string) bool {
	for _, cell := range cells {
		if text := strings.TrimSpace(cell); text != "" {
			return totalLabel.MatchString(text)
		}
	}
	return false
}

// checkWidth returns an error if a row has text beyond the last column of header, which may be nil.
func (t *Table) checkWidth(row Row, header []string) error {
	if header == nil || len(row.Cells) <= len(header) || isBlank(row.Cells[len(header):]) {
		return nil
	}
	hint := "put a cell that contains the separator in double quotes"
	if t.Separator != nil {
		// Where blanks separate the columns, as in the output of ps, the last column is often free text.
		if t.Separator.MatchString(" ") || t.Separator.MatchString("  ") {
			return nil
		}
		hint = "for cells in double quotes, use --csv"
	}
	return fmt.Errorf("line %d has %d cells, but the header has %d: %.200q; %s", row.Line, len(row.Cells), len(header), row.Text, hint)
}

func isBlank(cells []string) bool {
	return !slices.ContainsFunc(cells, func(cell string) bool { return strings.TrimSpace(cell) != "" })
}

func (t *Table) scanRows(ctx context.Context, path string, stdin io.Reader, emit func(Row) error) error {
	if t.Separator == nil {
		return Read(ctx, path, stdin, func(in *bufio.Reader) error { return t.scanCSV(in, emit) })
	}

	isTitle := t.HeaderLine != "" // the scan is still above the header
	err := t.scanLines(ctx, path, stdin, func(row Row) error {
		if isTitle && row.Text != t.HeaderLine {
			return nil
		}
		isTitle = false
		return emit(row)
	})
	if err == nil && isTitle {
		return fmt.Errorf("it lacks the header %q", t.HeaderLine)
	}
	return err
}

// scanLines emits each line that is not blank as a row. For CSV, see splitLine.
func (t *Table) scanLines(ctx context.Context, path string, stdin io.Reader, emit func(Row) error) error {
	n := 0
	return t.scan(ctx, path, stdin, func(line string) error {
		n++
		if strings.TrimSpace(line) == "" {
			return nil
		}
		if t.Separator == nil {
			return emit(Row{Line: n, Text: line, Cells: t.splitLine(line)})
		}
		cells := t.Separator.Split(line, -1)
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		return emit(Row{Line: n, Text: line, Cells: cells})
	})
}

// ScanCSV calls emit for each row of CSV as spreadsheets save it, with the row as one line of CSV. Unlike in a
// Table, a quote at the start of a cell always begins a quoted cell.
func ScanCSV(in *bufio.Reader, comma rune, emit func(text string, row []string) error) error {
	f, err := openCSV(in)
	if err != nil {
		return err
	}
	return emitRows(newCSVReader(f.text(), comma), comma, func(row Row) error { return emit(row.Text, row.Cells) })
}

func (t *Table) scanCSV(in *bufio.Reader, emit func(Row) error) error {
	f, err := openCSV(in)
	if err != nil {
		return err
	}
	comma, err := t.findSeparator(f)
	if err != nil {
		return err
	}
	return emitRows(newTableReader(blankOutTitle(f.text(), t.HeaderLine), comma), comma, emit)
}

// rowReader returns the next row and the number of its first line, or io.EOF.
type rowReader func() (cells []string, line int, err error)

// emitRows calls emit for each row that is not blank.
func emitRows(read rowReader, comma rune, emit func(Row) error) error {
	var buf bytes.Buffer
	w := csv.NewWriter(&buf)
	w.Comma = comma
	for {
		cells, line, err := read()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("invalid CSV with %q between the columns: %w", comma, err)
		}
		if isBlank(cells) {
			continue
		}

		buf.Reset()
		if err := w.WriteAll([][]string{cells}); err != nil {
			return err
		}
		if err := emit(Row{Line: line, Text: strings.TrimSuffix(buf.String(), "\n"), Cells: cells}); err != nil {
			return err
		}
	}
}

func newCSVReader(r io.Reader, comma rune) rowReader {
	reader := csv.NewReader(r)
	reader.Comma, reader.FieldsPerRecord = comma, -1
	reader.TrimLeadingSpace = comma != '\t' && comma != ' '
	reader.LazyQuotes = comma == '\t' // tab-separated files rarely escape a quote
	return func() ([]string, int, error) {
		cells, err := reader.Read()
		if err != nil {
			return nil, 0, err
		}
		line, _ := reader.FieldPos(0)
		return cells, line, nil
	}
}

func newTableReader(r io.Reader, comma rune) rowReader {
	if comma == '\t' {
		return (&tsvReader{in: bufio.NewReader(r)}).read
	}
	return newCSVReader(r, comma)
}
