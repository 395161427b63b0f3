package service

import (
	"bufio"
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

// endedLine is one line of the JSON output of "results --ended".
type endedLine struct {
	api.Job
	Cursor string `json:"cursor,omitempty"`
}

// endedFeed is the feed of "results --ended".
type endedFeed struct {
	ui        *term.Terminal
	client    *client.Client
	format    string
	page      jobs.EndedPage
	all       []api.Job // for -o json
	hasHeader bool      // the table's header has been printed
}

func (e *endedFeed) fetch(ctx context.Context, q jobs.ResultsQuery) (pageInfo, error) {
	var err error
	e.page, err = e.client.EndedFeed(ctx, q)
	return pageInfo{len(e.page.Jobs), e.page.Cursor, e.page.More, e.page.Restarted}, err
}

func (e *endedFeed) printPage() error {
	switch e.format {
	case term.FormatTable:
		return e.printRows()
	case term.FormatJSON:
		for _, v := range e.page.Jobs {
			e.all = append(e.all, wire.JobOf(v))
		}
		return nil
	}
	lines := make([]endedLine, len(e.page.Jobs))
	for i, v := range e.page.Jobs {
		lines[i].Job = wire.JobOf(v)
	}
	if len(lines) > 0 {
		lines[len(lines)-1].Cursor = e.page.Cursor
	}
	return term.PrintLines(e.ui.Stdout, e.format, lines, func(l endedLine) string { return l.ID })
}

func (e *endedFeed) printRows() error {
	const layout = "%-36s  %-19s  %-9s  %-12s  %-20s  %s\n"
	w := bufio.NewWriter(e.ui.Stdout)
	for _, v := range e.page.Jobs {
		if !e.hasHeader {
			fmt.Fprintf(w, layout, "ID", "ENDED", "STATE", "KIND", "NAME", "DETAIL")
			e.hasHeader = true
		}
		fmt.Fprintf(w, layout, v.ID, v.DoneAt.Local().Format(time.DateTime), v.State(), display.Printable(v.Kind), formatCell(wire.JobOf(v).Name), jobDetail(v))
	}
	return w.Flush() // returns the first write error
}

func (e *endedFeed) document(last pageInfo) any {
	return api.EndedPage{Jobs: append([]api.Job{}, e.all...), Cursor: last.cursor, More: last.more, Restarted: last.restarted}
}
