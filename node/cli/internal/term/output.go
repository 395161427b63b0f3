package term

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
)

// PrintJSON prints v, indented for json and on one line for jsonl.
func PrintJSON(stdout io.Writer, format string, v any) error {
	e := json.NewEncoder(stdout)
	e.SetEscapeHTML(false)
	if format == FormatJSON {
		e.SetIndent("", "  ")
	}
	return e.Encode(v)
}

// PrintLines prints one line per item: the result of id for -o id, and JSON otherwise.
func PrintLines[T any](w io.Writer, format string, items []T, id func(T) string) error {
	b := bufio.NewWriter(w)
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	for _, item := range items {
		if format == FormatID {
			fmt.Fprintln(b, id(item)) // Flush returns the error
		} else if err := e.Encode(item); err != nil {
			return err
		}
	}
	return b.Flush()
}

// PrintTable prints a table with a header. An empty table prints nothing.
func PrintTable(stdout io.Writer, head []string, rows [][]any) error {
	if len(rows) == 0 {
		return nil
	}
	t := table.NewWriter()
	t.SetStyle(table.Style{
		Name:   "plain",
		Box:    table.BoxStyle{PaddingRight: "  "},
		Format: table.FormatOptions{},
	})
	t.SuppressTrailingSpaces()
	h := make(table.Row, len(head))
	for i, s := range head {
		h[i] = s
	}
	t.AppendHeader(h)
	for _, r := range rows {
		t.AppendRow(r)
	}
	_, err := fmt.Fprintln(stdout, escapeFor(stdout, t.Render()))
	return err
}

// escapeFor returns text with its control characters escaped if w is a terminal.
func escapeFor(w io.Writer, text string) string {
	if !screen.IsTerminal(w) {
		return text
	}
	return string(new(display.Escaper).Escape([]byte(text), true))
}

var shellSafeWord = lazyregexp.New(`^[\w@%+:,./-]+$`)

// ShellLine quotes words for a shell, using only printable characters.
func ShellLine(all ...string) string {
	out := make([]string, len(all))
	for i, word := range all {
		switch {
		case shellSafeWord.MatchString(word):
			out[i] = word
		case display.Printable(word) == word:
			out[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		default:
			b := []byte("$'")
			for _, c := range []byte(word) {
				if c < ' ' || c > '~' || c == '\'' || c == '\\' {
					b = fmt.Appendf(b, `\%03o`, c)
				} else {
					b = append(b, c)
				}
			}
			out[i] = string(b) + "'"
		}
	}
	return strings.Join(out, " ")
}
