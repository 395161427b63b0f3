package cli

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"

	"workmanager/jobs"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/wire"
)

// printJSON prints v, indented for json and on one line for jsonl.
func (p *program) printJSON(format string, v any) error {
	e := json.NewEncoder(p.stdout)
	e.SetEscapeHTML(false)
	if format == formatJSON {
		e.SetIndent("", "  ")
	}
	return e.Encode(v)
}

// printLines prints one line per item: the result of id for -o id, and JSON otherwise.
func printLines[T any](w io.Writer, format string, items []T, id func(T) string) error {
	b := bufio.NewWriter(w)
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	for _, item := range items {
		if format == formatID {
			fmt.Fprintln(b, id(item)) // Flush returns the error
		} else if err := e.Encode(item); err != nil {
			return err
		}
	}
	return b.Flush()
}

// printTable prints a table with a header. An empty table prints nothing.
func (p *program) printTable(head []string, rows [][]any) error {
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
	_, err := fmt.Fprintln(p.stdout, escapeFor(p.stdout, t.Render()))
	return err
}

// escapeFor returns text with its control characters escaped if w is a terminal.
func escapeFor(w io.Writer, text string) string {
	if !screen.IsTerminal(w) {
		return text
	}
	return string(new(display.Escaper).Escape([]byte(text), true))
}

// printJobs prints jobs in any format; cursor and more are for JSON only.
func (p *program) printJobs(format string, list jobs.List) error {
	switch format {
	case formatJSON:
		out := api.JobList{Jobs: make([]api.Job, len(list.Jobs)), Cursor: list.Cursor, More: list.More, Apart: list.Apart}
		for i, v := range list.Jobs {
			out.Jobs[i] = wire.JobOf(v)
		}
		return p.printJSON(format, out)
	case formatJSONL, formatID:
		w := bufio.NewWriter(p.stdout)
		for _, v := range list.Jobs {
			if format == formatID {
				fmt.Fprintln(w, v.ID)
				continue
			}
			if err := json.NewEncoder(w).Encode(wire.JobOf(v)); err != nil {
				return err
			}
		}
		return w.Flush() // returns the first write error
	}
	if slices.ContainsFunc(list.Jobs, func(v jobs.View) bool { return v.Kind != "" }) {
		return p.printProgramJobs(list.Jobs)
	}
	rows := make([][]any, len(list.Jobs))
	for i, v := range list.Jobs {
		rows[i] = []any{v.ID, v.State(), jobs.Commas(int64(v.Iterations)), percent(v.Done, v.Iterations), v.Home, v.CreatedAt.Local().Format(time.DateTime), note(v)}
	}
	return p.printTable([]string{"ID", "STATE", "ITERATIONS", "DONE", "NODE", "CREATED", "NOTE"}, rows)
}

// note returns the NOTE column of a job.
func note(v jobs.View) string {
	var notes []string
	switch {
	case v.Purged:
		notes = append(notes, "purged")
	case v.Err != "":
		notes = append(notes, display.Printable(v.Err))
	case v.Leased && v.Rate > 0:
		notes = append(notes, display.Number(v.Rate)+" it/s", "ETA "+display.Duration(v.ETA()))
	}
	if v.Worker != "" {
		notes = append(notes, "on "+v.Worker)
	}
	if v.Pulled {
		notes = append(notes, "pulled")
	}
	return strings.Join(notes, ", ")
}

// percent formats done/all as a percentage, which is 100% only when done reaches all.
func percent(done, all uint64) string {
	switch {
	case all == 0:
		return "0%"
	case done >= all:
		return "100%"
	}
	return fmt.Sprintf("%d%%", int(math.Min(99, 100*float64(done)/float64(all))))
}
