package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/runner/template"
	"workmanager/web/api"
	"workmanager/web/client"
)

func PullCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name:  "pull",
		Usage: "print the newest results, or consume the oldest",
		Description: "Without --consume, prints the newest N results, newest first, and changes nothing.\n" +
			"With --consume, prints the oldest N unconsumed results and marks them as consumed.\n" +
			"To read every result in order, with a resumable cursor, use 'workmanager results'.\n\n" +
			"If --consume fails, the error gives a --key. Repeat the command with it to print the\n" +
			"results that were already consumed. Fewer than N results do not mean that none is left.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "top", Usage: "print at most `N` results (required)", DefaultText: "none"},
			&cli.BoolFlag{Name: "consume", Usage: "take the oldest results off the list", DisableDefaultText: true},
			&cli.StringFlag{Name: "key", Usage: "idempotency `KEY` for --consume: the same key returns the same results", DefaultText: "random"},
			term.NodeFlag(),
			term.LinesFlag(term.FormatID),
		},
		Action: term.WithoutArgs(clientAction(ui, private, pull)),
	}
}

func pull(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	top := c.Int("top")
	switch {
	case !c.IsSet("top"):
		return term.Usagef("--top N is required: the number of results, at least 1")
	case top < 1:
		return term.Usagef("--top must be at least 1: %d given", top)
	}
	key := c.String("key")
	if key != "" && !c.Bool("consume") {
		return term.Usagef("--key needs --consume")
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()

	out := pulledOutput{ui: ui, format: term.Format(c)}
	if !c.Bool("consume") {
		results, err := cl.Pull(c.Context, top)
		if err == nil {
			err = out.add(results)
		}
		if err != nil {
			return err
		}
		return out.end()
	}

	if key == "" {
		id, err := jobs.NewID(time.Now(), rand.Reader)
		if err != nil {
			return err
		}
		key = id.String()
	}

	defer term.CatchSIGPIPE()()
	got, err := consume(c.Context, cl, top, key, &out)
	if err == nil {
		err = out.end()
	}

	// An invalid request consumes nothing. Any other refusal may follow an attempt whose response was lost.
	if err == nil || got == 0 && jobs.CodeOf(err) == jobs.CodeInvalid {
		return err
	}
	return withKeyHint(c.Context, err, key)
}

// withKeyHint adds to the hint of err how to repeat a consuming pull.
func withKeyHint(ctx context.Context, err error, key string) error {
	f := term.Classify(ctx, err)
	f.Err = errors.New(f.Err.Error()) // a wrapped client.Trouble would replace the hint
	if f.Hint != "" {
		f.Hint += "; "
	}
	f.Hint += fmt.Sprintf("results may have been consumed: repeat the command with --key %s to print them all", template.Quote(key))
	return f
}

// PullPage is the maximum number of results that are consumed but not yet printed.
const PullPage = 1000

// consume consumes and prints results page by page, each page under its own key, and returns
// the number consumed.
func consume(ctx context.Context, cl *client.Client, top int, key string, out *pulledOutput) (got int, err error) {
	for i := 1; got < top; i++ {
		want := min(top-got, PullPage)
		page, err := cl.Consume(ctx, want, fmt.Sprintf("%s.%d", key, i))
		if err != nil {
			return got, err
		}
		got += len(page)
		if err := out.add(page); err != nil {
			return got, fmt.Errorf("print results: %w", err)
		}
		if len(page) < want {
			break
		}
	}
	return got, nil
}

// pulledResult is the JSON output for one pulled result.
type pulledResult struct {
	ID    string `json:"id"`
	Value string `json:"value"`
}

// pulledOutput prints pulled results. Line formats are streamed; a table or JSON document is
// printed by end.
type pulledOutput struct {
	ui     *term.Terminal
	format string
	list   []pulledResult
}

func (o *pulledOutput) add(results []jobs.Result) error {
	page := make([]pulledResult, len(results))
	for i, r := range results {
		page[i] = pulledResult{r.ID.String(), r.Value.String()}
	}
	if o.format == term.FormatJSON || o.format == term.FormatTable {
		o.list = append(o.list, page...)
		return nil
	}
	return term.PrintLines(o.ui.Stdout, o.format, page, func(r pulledResult) string { return r.ID })
}

func (o *pulledOutput) end() error {
	switch o.format {
	case term.FormatJSON:
		return term.PrintJSON(o.ui.Stdout, o.format, map[string]any{"results": append([]pulledResult{}, o.list...)})
	case term.FormatTable:
		rows := make([][]any, len(o.list))
		for i, r := range o.list {
			rows[i] = []any{r.ID, r.Value}
		}
		return term.PrintTable(o.ui.Stdout, []string{"ID", "VALUE"}, rows)
	}
	return nil
}

// resultJSON converts a result to the API's form.
func resultJSON(r jobs.Result) api.Result {
	return api.Result{ID: r.ID.String(), Value: r.Value.String(), Iterations: r.Iterations, CompletedAt: r.DoneAt}
}
