package input

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"workmanager/jobs/lib/lazyregexp"
)

// This file finds the separator of CSV. It never chooses between two that fit.

const (
	// separators lists those that a header's names can select, and evenSeparators those that even rows can select.
	separators     = ",;\t|"
	evenSeparators = ",;\t"
	// sampleRows is the number of rows that a separator must split evenly.
	sampleRows = 20
)

// separatorHint matches the first line with which some exports name their separator for Excel.
var separatorHint = lazyregexp.New(`^(?i)"?sep=(.)"?\r?\n`)

var errSeveralFit = errors.New("several separators fit")

// findSeparator returns the separator of a file. In a stream it uses the rows that have arrived, and waits for more only
// if those do not decide.
func (t *Table) findSeparator(in *csvFile) (rune, error) {
	if m := separatorHint.FindSubmatch(in.head()); m != nil {
		in.blankOutLine(len(m[0]))
		comma, _ := utf8.DecodeRune(m[1])
		return comma, nil
	}
	if t.Comma != 0 {
		return t.Comma, nil
	}

	for {
		head := in.head()
		comma, err := t.chooseSeparator(head, in.isCutOff())
		needsRows := errors.Is(err, errSeveralFit) || !bytes.HasSuffix(head, []byte("\n"))
		if !needsRows || bytes.Count(head, []byte("\n")) > sampleRows || !in.readMore() {
			return comma, err
		}
	}
}

// chooseSeparator returns the separator for the start of a file. isCutOff means that head may end within a row.
func (t *Table) chooseSeparator(head []byte, isCutOff bool) (rune, error) {
	head, _ = io.ReadAll(blankOutTitle(bytes.NewReader(head), t.HeaderLine)) // reading from memory does not fail
	if i := bytes.LastIndexByte(head, '\n'); isCutOff && i > 0 {
		head = head[:i]
	}

	var named, even []rune // named has those that give the most names
	var rivals []rune      // those other than the comma that split the first row
	mostNames := 1
	for _, comma := range separators {
		first, isEven := readSample(head, comma, isCutOff)
		if isEven && strings.ContainsRune(evenSeparators, comma) {
			even = append(even, comma)
		}
		if len(first) > 1 && comma != ',' {
			rivals = append(rivals, comma)
		}

		switch names := t.countNames(first); {
		case names > mostNames:
			named, mostNames = []rune{comma}, names
		case names == mostNames:
			named = append(named, comma)
		}
	}

	const hint = "choose one with --colsep, as in --csv --colsep '%s'"
	switch {
	case len(named) == 1:
		return named[0], nil
	case len(even) == 1:
		return even[0], nil
	case len(even) > 1:
		return 0, fmt.Errorf("%w, %q and %q; "+hint, errSeveralFit, even[0], even[1], spellSeparator(even[1]))
	case len(rivals) > 0 && len(named) == 0:
		return 0, fmt.Errorf("the separator is unclear: no comma, semicolon or tab splits the rows evenly, and the first has %q; "+hint,
			rivals[0], spellSeparator(rivals[0]))
	}
	return ',', nil
}

// spellSeparator returns a separator as the value of --colsep.
func spellSeparator(comma rune) string { return strings.ReplaceAll(string(comma), "\t", `\t`) }

func (t *Table) countNames(cells []string) int {
	if t.CountNames == nil {
		return 0
	}
	return t.CountNames(cells)
}

// readSample returns the first row of head, and reports whether the first rows all have the same number of cells,
// more than one.
func readSample(head []byte, comma rune, isCutOff bool) (first []string, isEven bool) {
	read := newTableReader(bytes.NewReader(head), comma)
	for rows := 0; rows < sampleRows; {
		cells, _, err := read()
		switch {
		case err != nil:
			isAtEnd := err == io.EOF || isCutOff
			return first, isAtEnd && len(first) > 1
		case isBlank(cells):
			continue
		case first == nil:
			first = cells
		case len(cells) != len(first):
			return first, false
		}
		rows++
	}
	return first, len(first) > 1
}

// csvFile is the text of a CSV file, whose start can be inspected before it is read.
type csvFile struct {
	in        *bufio.Reader
	hasCRs    bool   // the lines end in a carriage return
	blankLine string // replaces a line that was skipped
}

func openCSV(in *bufio.Reader) (*csvFile, error) {
	in, err := decode(in)
	if err != nil {
		return nil, err
	}

	f := &csvFile{in: in}
	_, _ = in.Peek(1) // a read error recurs at the next read
	head := f.head()
	if bytes.HasPrefix(head, []byte("PK\x03\x04")) || bytes.Contains(head, []byte{0}) {
		return nil, errors.New("the file is not text; export a workbook as CSV first")
	}
	f.hasCRs = !bytes.Contains(head, []byte("\n")) && bytes.Contains(bytes.TrimRight(head, "\r"), []byte("\r"))
	return f, nil
}

// head returns the text that is buffered.
func (f *csvFile) head() []byte {
	head, _ := f.in.Peek(f.in.Buffered())
	if f.hasCRs {
		return bytes.ReplaceAll(head, []byte("\r"), []byte("\n"))
	}
	return head
}

func (f *csvFile) isCutOff() bool { return f.in.Buffered() == f.in.Size() }

// readMore waits until head is longer, and reports false if it cannot grow.
func (f *csvFile) readMore() bool {
	_, err := f.in.Peek(f.in.Buffered() + 1) // a read error recurs at the next read
	return err == nil
}

// blankOutLine replaces the first line, of the given length, with an empty one. That keeps the line numbers.
func (f *csvFile) blankOutLine(length int) {
	_, _ = f.in.Discard(length) // the bytes are buffered
	f.blankLine = "\n"
}

// text returns a reader of the file, with lines that end in a newline.
func (f *csvFile) text() io.Reader {
	var rest io.Reader = f.in
	if f.hasCRs {
		rest = crReader{rest}
	}
	return io.MultiReader(strings.NewReader(f.blankLine), rest)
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
