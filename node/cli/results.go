package cli

import (
	"bufio"
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// resultsPage is the number of results per request, and followWait the duration of a long poll.
const (
	resultsPage = 1000
	followWait  = 30 * time.Second
)

func (p *program) resultsCommand() *cli.Command {
	return &cli.Command{
		Name:  "results",
		Usage: "print all results, oldest first; on a pipe, one JSON object per line",
		Description: "The last line of each page also has a \"cursor\". Pass it to --after to resume from there,\n" +
			"at either node and after a restart. Every result is printed at least once. --follow\n" +
			"waits for new results until interrupted, even while no node is reachable.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "after", Usage: "start after `CURSOR`", DefaultText: "the oldest stored result"},
			&cli.BoolFlag{Name: "follow", Usage: "wait for new results", DisableDefaultText: true},
			&cli.IntFlag{Name: "limit", Usage: "stop after `N` results", DefaultText: "all"},
			nodeFlag(),
			linesFlag(formatID),
		},
		Action: withoutArgs(p.results),
	}
}

// resultLine is one line of JSON output.
type resultLine struct {
	api.Result
	Cursor string `json:"cursor,omitempty"`
}

func (p *program) results(c *cli.Context) error {
	f, follow, left := format(c), c.Bool("follow"), c.Int("limit")
	bounded := c.IsSet("limit")
	switch {
	case bounded && left == 0:
		return usagef("--limit must be at least 1: 0 given")
	case follow && f == formatJSON:
		return usagef("-o json cannot be used with --follow; use -o jsonl")
	}
	cl := p.client(c)
	defer cl.Close()
	q := jobs.ResultsQuery{After: c.String("after")}
	all := api.ResultList{Results: []api.Result{}}
	hasHeader := false
	var isRetrying bool
	for hasResponded := false; ; hasResponded = true {
		if follow && hasResponded {
			q.Wait = followWait
		}
		q.Limit = resultsPage
		if bounded {
			q.Limit = min(left, resultsPage)
		}
		page, err := p.fetchResults(c.Context, cl, q, follow && hasResponded, &isRetrying)
		if err != nil {
			return err
		}
		if page.Restarted {
			p.say("unknown cursor; restarting at the oldest result, so results may be repeated or missing")
			all.Restarted = true
		}
		if f == formatJSON {
			for _, r := range page.Results {
				all.Results = append(all.Results, resultJSON(r))
			}
		} else if err := p.printResults(f, page, &hasHeader); err != nil {
			return err
		}
		q.After = page.Cursor
		all.Cursor, all.More = page.Cursor, page.More
		left -= len(page.Results)
		if bounded && left <= 0 || !follow && !page.More {
			break
		}
	}
	if f == formatJSON {
		return p.printJSON(f, all)
	}
	return nil
}

// fetchResults fetches a page of results. If shouldRetry is set, transient errors are retried until ctx is done.
func (p *program) fetchResults(ctx context.Context, cl *client.Client, q jobs.ResultsQuery, shouldRetry bool, isRetrying *bool) (jobs.Results, error) {
	for {
		page, err := cl.Results(ctx, q)
		switch {
		case err == nil:
			if *isRetrying {
				p.say("reconnected to a node")
				*isRetrying = false
			}
			return page, nil
		case ctx.Err() != nil || !shouldRetry || !isTransient(err):
			return page, err
		case !*isRetrying:
			p.say("request failed, retrying: %v", err)
			*isRetrying = true
		}
	}
}

func (p *program) printResults(f string, page jobs.Results, hasHeader *bool) error {
	if f == formatTable {
		w := bufio.NewWriter(p.stdout)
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
	return printLines(p.stdout, f, lines, func(l resultLine) string { return l.ID })
}
