package input

import (
	"bufio"
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"workmanager/jobs/lazyregexp"
)

// Table is a Source with one record for each row of some files. Blank rows are skipped, and the
// encodings and line endings are as for List.
type Table struct {
	List
	// Separator splits each line into columns, which are trimmed. If Separator is nil, the files are CSV.
	Separator *regexp.Regexp
	// Comma separates the columns of CSV; 0 means that the first rows decide.
	Comma rune
	// HasHeader skips the first row of each file.
	HasHeader bool

	stream io.Reader // replaces the first path after FirstRow has read from a stream
}

// FirstRow returns the first row of the first file, or nil if the file is empty. Call FirstRow before Records.
func (t *Table) FirstRow(ctx context.Context) (first []string, err error) {
	path, stdin := t.Paths[0], t.Stdin
	if !t.IsRepeatable() {
		if path != Stdin {
			if stdin, err = os.Open(path); err != nil { // stays open for Records
				return nil, fmt.Errorf("read the table: %w", err)
			}
		}
		consumed := new(bytes.Buffer)
		t.stream = io.MultiReader(consumed, stdin)
		path, stdin = Stdin, io.TeeReader(stdin, consumed)
	}
	err = t.scanRows(ctx, path, stdin, func(_ string, row []string) error {
		first = row
		return errStopped
	})
	if err != nil && err != errStopped {
		return nil, fmt.Errorf("read the table from %s: %w", Describe(t.Paths[0]), err)
	}
	return first, nil
}

func (t *Table) Records(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		var header []string
		n := 0
		for i, name := range t.Paths {
			path, stdin, isHeader := name, t.Stdin, t.HasHeader
			if i == 0 && t.stream != nil {
				path, stdin = Stdin, t.stream
			}
			err := t.scanRows(ctx, path, stdin, func(text string, row []string) error {
				if isHeader {
					if header != nil && !slices.Equal(header, row) {
						return fmt.Errorf("its header %q differs from that of %s", text, Describe(t.Paths[0]))
					}
					isHeader, header = false, row
					return nil
				}
				n++
				if !yield(Record{N: n, Fields: row, Text: text}, nil) {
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
		}
	}
}

func (t *Table) scanRows(ctx context.Context, path string, stdin io.Reader, emit func(text string, row []string) error) error {
	if t.Separator == nil {
		return Read(ctx, path, stdin, func(in *bufio.Reader) error { return ScanCSV(in, t.Comma, emit) })
	}
	return (&List{Stdin: stdin, NUL: t.NUL}).scan(ctx, path, func(line string) error {
		if strings.TrimSpace(line) == "" {
			return nil
		}
		row := t.Separator.Split(line, -1)
		for i := range row {
			row[i] = strings.TrimSpace(row[i])
		}
		return emit(line, row)
	})
}

// ScanCSV calls emit for each row of CSV as spreadsheets save it, with the row as one line of CSV.
// If comma is 0, the first rows decide between tab, semicolon, comma and vertical bar.
func ScanCSV(in *bufio.Reader, comma rune, emit func(text string, row []string) error) error {
	in, err := decode(in)
	if err != nil {
		return err
	}
	_, _ = in.Peek(1) // a read error recurs at the next read
	head, _ := in.Peek(in.Buffered())
	if bytes.HasPrefix(head, []byte("PK\x03\x04")) || bytes.Contains(head, []byte{0}) {
		return errors.New("the file is not text; export a workbook as CSV first")
	}
	var text io.Reader = in
	if !bytes.Contains(head, []byte("\n")) && bytes.Contains(bytes.TrimRight(head, "\r"), []byte("\r")) {
		head, text = bytes.ReplaceAll(head, []byte("\r"), []byte("\n")), crReader{in}
	}
	if m := separatorHint.FindSubmatch(head); m != nil {
		comma, _ = utf8.DecodeRune(m[1])
		_, _ = in.Discard(len(m[0])) // the bytes are buffered
	} else if comma == 0 {
		comma = guessComma(head)
	}
	var line bytes.Buffer
	r, w := newCSVReader(text, comma), csv.NewWriter(&line)
	w.Comma = comma
	for {
		row, err := r.Read()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("invalid CSV with %q between the columns: %w", comma, err)
		}
		if strings.TrimSpace(strings.Join(row, "")) == "" {
			continue
		}
		line.Reset()
		if err := w.WriteAll([][]string{row}); err != nil {
			return err
		}
		if err := emit(strings.TrimSuffix(line.String(), "\n"), row); err != nil {
			return err
		}
	}
}

// separatorHint matches the first line with which some exports name their separator for Excel.
var separatorHint = lazyregexp.New(`^(?i)"?sep=(.)"?\r?\n`)

func newCSVReader(r io.Reader, comma rune) *csv.Reader {
	reader := csv.NewReader(r)
	reader.Comma, reader.FieldsPerRecord = comma, -1
	reader.TrimLeadingSpace = comma != '\t' && comma != ' '
	reader.LazyQuotes = comma == '\t' // tab-separated files rarely escape a quote
	return reader
}

// guessComma returns the separator that gives the most rows of head the same number of columns.
// A comma loses a tie, because it is also a decimal mark.
func guessComma(head []byte) rune {
	const maxRows = 20
	best, bestRows := ',', 0
	for _, comma := range "\t;,|" {
		r, width, rows := newCSVReader(bytes.NewReader(head), comma), 0, 0
		for n := range maxRows {
			row, err := r.Read()
			if err != nil {
				break
			}
			if n == 0 {
				width = len(row)
			}
			if width > 1 && len(row) == width {
				rows++
			}
		}
		if rows > bestRows {
			best, bestRows = comma, rows
		}
	}
	return best
}

// crReader reads text whose lines end in a carriage return.
type crReader struct{ io.Reader }

func (r crReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	for i, c := range p[:n] {
		if c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}
