package service

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// printJobs prints jobs in any format. Only JSON shows list.Cursor and list.More.
func printJobs(stdout io.Writer, format string, list jobs.List) error {
	switch format {
	case term.FormatJSON:
		out := api.JobList{Jobs: make([]api.Job, len(list.Jobs)), Cursor: list.Cursor, More: list.More, Apart: list.Apart}
		for i, v := range list.Jobs {
			out.Jobs[i] = wire.JobOf(v)
		}
		return term.PrintJSON(stdout, format, out)
	case term.FormatJSONL, term.FormatID:
		w := bufio.NewWriter(stdout)
		for _, v := range list.Jobs {
			if format == term.FormatID {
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
		return printProgramJobs(stdout, list.Jobs)
	}

	rows := make([][]any, len(list.Jobs))
	for i, v := range list.Jobs {
		rows[i] = []any{v.ID, v.State(), jobs.Commas(int64(v.Iterations)), formatPercent(v.Done, v.Iterations), v.Home, v.CreatedAt.Local().Format(time.DateTime), jobNote(v)}
	}
	head := []string{"ID", "STATE", "ITERATIONS", "DONE", "NODE", "CREATED", "NOTE"}
	return term.PrintTable(stdout, dropEmptyColumns(stdout, head, rows), rows)
}

// jobNote returns the NOTE column of a job.
func jobNote(v jobs.View) string {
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

// formatPercent formats done/all as a percentage, which is 100% only when done reaches all.
func formatPercent(done, all uint64) string {
	switch {
	case all == 0:
		return "0%"
	case done >= all:
		return "100%"
	}
	return fmt.Sprintf("%d%%", int(math.Min(99, 100*float64(done)/float64(all))))
}
