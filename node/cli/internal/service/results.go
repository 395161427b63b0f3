package service

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
)

// resultsPage is the number of results per request, and followWait is the duration of a long poll.
const (
	resultsPage = 1000
	followWait  = 30 * time.Second
)

func ResultsCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name:  "results",
		Usage: "print all results, oldest first; on a pipe, one JSON object per line",
		Description: "The last line of each page also has a \"cursor\". Pass it to --after to resume from there,\n" +
			"at either node and after a restart. Every result is printed at least once. --follow\n" +
			"waits for new results until interrupted, even while no node is reachable.\n\n" +
			"--ended prints whole program jobs as they complete, fail or are cancelled. A job may\n" +
			"appear again, for example as completed after it has failed.\n\n" +
			"  workmanager results --ended --kind mail --follow",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "after", Usage: "start after `CURSOR`", DefaultText: "the oldest stored result"},
			&cli.BoolFlag{Name: "follow", Usage: "wait for new results", DisableDefaultText: true},
			&cli.IntFlag{Name: "limit", Usage: "stop after `N` results", DefaultText: "all"},
			&cli.BoolFlag{Name: "ended", Usage: "print completed, failed and cancelled program jobs, with their names, labels and errors", DisableDefaultText: true},
			filterFlag("kind", "select jobs whose kind is `NAME`"),
			term.NodeFlag(),
			term.LinesFlag(term.FormatID),
		},
		Action: term.WithoutArgs(clientAction(ui, private, listResults)),
	}
}

// resultLine is one line of JSON output.
type resultLine struct {
	api.Result
	Cursor string `json:"cursor,omitempty"`
}

func listResults(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	f, follow, left := term.Format(c), c.Bool("follow"), c.Int("limit")
	bounded := c.IsSet("limit")
	filter, _, err := parseFilter(c, private)
	switch {
	case err != nil:
		return err
	case bounded && left == 0:
		return term.Usagef("--limit must be at least 1: 0 given")
	case follow && f == term.FormatJSON:
		return term.Usagef("-o json cannot be used with --follow; use -o jsonl")
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()
	if follow && !term.IsPrivateNodeSelected(c) && c.Bool("ended") {
		defer cl.FindPeer(c.Context)()
	}

	var source feed = &resultFeed{ui: ui, client: cl, format: f}
	if c.Bool("ended") {
		source = &endedFeed{ui: ui, client: cl, format: f}
	}

	q := jobs.ResultsQuery{After: c.String("after"), Kind: filter.Kind}
	var page pageInfo
	var isRetrying, hasRestarted bool
	for hasResponded := false; ; hasResponded = true {
		if follow && hasResponded {
			q.Wait = followWait
		}
		q.Limit = resultsPage
		if bounded {
			q.Limit = min(left, resultsPage)
		}

		if page, err = fetchPage(c.Context, ui, source, q, follow && hasResponded, &isRetrying); err != nil {
			return err
		}
		if page.restarted {
			ui.Say("unknown cursor; restarting at the oldest result, so results may be repeated or missing")
			hasRestarted = true
		}
		if err := source.printPage(); err != nil {
			return err
		}

		q.After = page.cursor
		left -= page.items
		isAtLimit := bounded && left <= 0
		isAtEnd := !follow && !page.more
		if isAtLimit || isAtEnd {
			break
		}
	}

	if f == term.FormatJSON {
		page.restarted = hasRestarted
		return term.PrintJSON(ui.Stdout, f, source.document(page))
	}
	return nil
}

// feed is a list that "results" reads page by page.
type feed interface {
	fetch(context.Context, jobs.ResultsQuery) (pageInfo, error)
	// printPage prints the page fetched last, or for -o json adds it to the document.
	printPage() error
	// document returns the output of -o json: the items of all pages, with the cursor of the last page.
	document(last pageInfo) any
}

type pageInfo struct {
	items           int
	cursor          string
	more, restarted bool // restarted: the cursor was invalid or too old; see jobs.Results
}

// resultFeed is the feed of completed jobs' values.
type resultFeed struct {
	ui        *term.Terminal
	client    *client.Client
	format    string
	page      jobs.Results
	all       []api.Result // for -o json
	hasHeader bool         // the table's header has been printed
}

func (r *resultFeed) fetch(ctx context.Context, q jobs.ResultsQuery) (pageInfo, error) {
	var err error
	r.page, err = r.client.Results(ctx, q)
	return pageInfo{len(r.page.Results), r.page.Cursor, r.page.More, r.page.Restarted}, err
}

func (r *resultFeed) printPage() error {
	if r.format != term.FormatJSON {
		return printResults(r.ui.Stdout, r.format, r.page, &r.hasHeader)
	}
	for _, result := range r.page.Results {
		r.all = append(r.all, resultJSON(result))
	}
	return nil
}

func (r *resultFeed) document(last pageInfo) any {
	return api.ResultList{Results: append([]api.Result{}, r.all...), Cursor: last.cursor, More: last.more, Restarted: last.restarted}
}

// fetchPage fetches the next page. If shouldRetry is set, transient errors are retried until ctx is done.
// *isRetrying is true during an outage, so that its start and its end are each reported once.
func fetchPage(ctx context.Context, ui *term.Terminal, source feed, q jobs.ResultsQuery, shouldRetry bool, isRetrying *bool) (pageInfo, error) {
	for {
		page, err := source.fetch(ctx, q)
		switch {
		case err == nil:
			if *isRetrying {
				ui.Say("reconnected to a node")
				*isRetrying = false
			}
			return page, nil
		case ctx.Err() != nil || !shouldRetry || !isTransient(err):
			return page, err
		case !*isRetrying:
			ui.Say("request failed, retrying: %v", err)
			*isRetrying = true
		}
	}
}

func printResults(stdout io.Writer, f string, page jobs.Results, hasHeader *bool) error {
	if f == term.FormatTable {
		w := bufio.NewWriter(stdout)
		for _, r := range page.Results {
			if !*hasHeader {
				fmt.Fprintf(w, "%-36s  %-20s  %-16s  %s\n", "ID", "COMPLETED", "ITERATIONS", "VALUE")
				*hasHeader = true
			}
			fmt.Fprintf(w, "%s  %-20s  %-16d  %s\n", r.ID, r.DoneAt.Local().Format(time.DateTime), r.Iterations, r.Value)
		}
		return w.Flush() // returns the first write error
	}

	lines := make([]resultLine, len(page.Results))
	for i, r := range page.Results {
		if lines[i].Result = resultJSON(r); i == len(lines)-1 {
			lines[i].Cursor = page.Cursor
		}
	}
	return term.PrintLines(stdout, f, lines, func(l resultLine) string { return l.ID })
}
