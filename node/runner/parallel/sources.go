package parallel

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"workmanager/node/runner/input"
)

// source is an input source of GNU parallel: a list of values, which are the words after ::: or the content of a file.
type source struct {
	path     string // "" if the values are on the command line
	values   []string
	isLinked bool // pair the values with the previous source's
}

// errStop ends the reading of a source without an error.
var errStop = errors.New("no more values are needed")

// reader turns the sources into rows. A row has one value from each source. A value that is split into columns, as with
// --colsep, adds all its columns to the row.
type reader struct {
	*Options
	stdin io.Reader
	names []string // column names from --header; complete before the first row
}

// rows yields all rows. One source is streamed; several are read into memory and combined.
func (r *reader) rows(ctx context.Context) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		if len(r.sources) == 1 && !r.shuffle {
			err := r.scan(ctx, r.sources[0], func(row []string) error {
				if !yield(row, nil) {
					return errStop
				}
				return nil
			})
			if err != nil {
				yield(nil, err)
			}
			return
		}

		tables, err := r.load(ctx)
		if err != nil {
			yield(nil, err)
			return
		}

		for row := range product(tables) {
			if !yield(row, nil) {
				return
			}
		}
	}
}

// load returns the rows of each source, with linked sources joined.
func (r *reader) load(ctx context.Context) (tables [][][]string, _ error) {
	for _, s := range r.sources {
		var rows [][]string
		if err := r.scan(ctx, s, func(row []string) error { rows = append(rows, row); return nil }); err != nil {
			return nil, err
		}

		isLinked := s.isLinked || r.link // :::+ links one source, --link all
		if last := len(tables) - 1; last >= 0 && isLinked {
			tables[last] = join(tables[last], rows, !s.isLinked)
		} else {
			tables = append(tables, rows)
		}
	}

	if !slices.ContainsFunc(tables, func(rows [][]string) bool { return len(rows) > 0 }) {
		return nil, nil
	}

	for i, rows := range tables {
		if len(rows) == 0 && r.skipEmpty {
			return nil, nil
		}
		if len(rows) == 0 { // an empty source counts as one empty value, so the other sources still yield rows
			tables[i] = [][]string{{""}}
		}
		if r.shuffle {
			rand.Shuffle(len(rows), func(a, b int) { rows[a], rows[b] = rows[b], rows[a] })
		}
	}

	return tables, nil
}

// join pairs the rows of two tables. With wrap the shorter table repeats; otherwise it limits the number of rows.
func join(left, right [][]string, wrap bool) (rows [][]string) {
	n := min(len(left), len(right))
	if wrap {
		n = max(len(left), len(right))
	}
	at := func(rows [][]string, i int) []string {
		if len(rows) == 0 {
			return []string{""}
		}
		return rows[i%len(rows)]
	}
	for i := range n {
		rows = append(rows, slices.Concat(at(left, i), at(right, i)))
	}
	return rows
}

// product yields each combination of one row of every table. The last table varies fastest.
func product(tables [][][]string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		var extend func(row []string, rest [][][]string) bool
		extend = func(row []string, rest [][][]string) bool {
			if len(rest) == 0 {
				return yield(row)
			}
			return !slices.ContainsFunc(rest[0], func(next []string) bool { return !extend(slices.Concat(row, next), rest[1:]) })
		}
		if len(tables) > 0 {
			extend(nil, tables)
		}
	}
}

// scan calls emit for each row of one source, and adds the source's header to r.names.
func (r *reader) scan(ctx context.Context, s source, emit func([]string) error) error {
	skip, _ := strconv.Atoi(r.header) // --header is a number of lines to skip, or ":" for a line of column names
	skip += r.skipLines
	needsHeader := r.header == ":"

	accept := func(text string, row []string) error {
		switch {
		case skip > 0:
			skip--
		case needsHeader:
			needsHeader = false
			for _, name := range row {
				r.names = append(r.names, strings.Trim(name, "\r\uFEFF"))
			}
		case r.eof != nil && text == *r.eof:
			return errStop
		case r.skipEmpty && strings.TrimSpace(text) == "":
		case strings.Contains(text, "\x00"):
			return errors.New("a value contains a NUL byte; use -0 for a list from find -print0")
		default:
			return emit(row)
		}
		return nil
	}

	consume := func(in *bufio.Reader) error {
		if r.csv {
			return input.ScanCSV(in, r.csvSeparator(), accept)
		}
		return r.scanValues(in, func(value string) error { return accept(value, r.split(value)) })
	}

	var err error
	name := input.Describe(s.path)
	if s.path != "" {
		err = input.Read(ctx, s.path, r.stdin, consume)
	} else if len(s.values) > 0 {
		name = "the command line"
		err = consume(bufio.NewReader(strings.NewReader(strings.Join(s.values, r.delimiter) + r.delimiter)))
	}
	if err == nil || err == errStop {
		return nil
	}
	return fmt.Errorf("read the values from %s: %w", name, err)
}

// csvSeparator returns the separator of CSV.
func (r *reader) csvSeparator() rune {
	if r.colsep == nil {
		return ','
	}
	literal, _ := r.colsep.LiteralPrefix()
	return append([]rune(literal+r.colsep.String()), ',')[0]
}

// scanValues calls emit for each value. With -L, a line that ends in a blank continues on the next.
func (r *reader) scanValues(in *bufio.Reader, emit func(string) error) error {
	var value []byte
	for {
		part, err := in.ReadSlice(r.delimiter[len(r.delimiter)-1])
		value = append(value, part...)

		switch end := len(value) - len(r.delimiter); {
		case err == io.EOF && len(value) > 0:
			return emit(string(value))
		case err == io.EOF:
			return nil
		case err != nil && err != bufio.ErrBufferFull:
			return err
		case len(value) > maxValue:
			return fmt.Errorf("a value is longer than %d MiB, which no command line holds; use --pipe to pass data on stdin", maxValue>>20)
		case end < 0 || string(value[end:]) != r.delimiter:
		case r.maxLines > 0 && end > 0 && value[end-1] == ' ':
			value = value[:end]
		default:
			if err := emit(string(value[:end])); err != nil {
				return err
			}
			value = value[:0]
		}
	}
}

// maxValue bounds the memory for a source without delimiters.
const maxValue = 16 << 20

// split returns the columns of a value.
func (r *reader) split(value string) []string {
	row, trim := []string{value}, r.trim
	if r.colsep != nil {
		row = r.colsep.Split(value, -1)
	} else if r.header == ":" {
		row = strings.Split(value, "\t")
	}

	if trim == "" && r.colsep != nil {
		trim = "lr"
	}

	const blanks = " \t\r\n\f\v"
	for i := range row {
		if strings.Contains(trim, "l") {
			row[i] = strings.TrimLeft(row[i], blanks)
		}
		if strings.Contains(trim, "r") {
			row[i] = strings.TrimRight(row[i], blanks)
		}
	}

	return row
}
