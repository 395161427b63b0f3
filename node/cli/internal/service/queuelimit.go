package service

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
)

func limitCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name: "limit", Usage: "show or change how many jobs of a kind run at once, how fast they start, and in what order",
		Description: "A limit applies over all workers and both nodes, and survives restarts. In a partition\n" +
			"each node applies the whole limit, so up to twice as many jobs may run: a concurrency\n" +
			"of 1 is not a lock.\n\n" +
			"With --fair, the labels of the kind's jobs take turns within each priority.\n\n" +
			"A flag that is not given keeps its value, and with only --kind the limit is shown.\n" +
			"Changing a limit requires the operator role.\n\n" +
			"  workmanager queue limit --kind mail --concurrency 4 --rate 100/1m",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "kind", Usage: "the kind `NAME`; required", Category: term.GroupKindLimit},
			&cli.IntFlag{Name: "concurrency", Usage: "run at most `N` jobs at once; 0 removes this limit", DefaultText: "unchanged", Category: term.GroupKindLimit},
			&cli.StringFlag{Name: "rate", Usage: "start at most `COUNT/PERIOD` attempts, such as 100/1m; 0 removes this limit", DefaultText: "unchanged", Category: term.GroupKindLimit},
			&cli.BoolFlag{Name: "fair", Usage: "let labels take turns; --fair=false ends this", DefaultText: "unchanged", Category: term.GroupKindLimit},
			&cli.BoolFlag{Name: "clear", Usage: "remove both limits and --fair", DisableDefaultText: true, Category: term.GroupKindLimit},
			term.NodeFlag(), term.DocumentFlag(),
		},
		Action: term.WithoutArgs(clientAction(ui, private, queueLimit)),
	}
}

func queueLimit(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	kind := c.String("kind")
	switch {
	case kind == "":
		return term.Usagef("--kind NAME is required: the kind of the jobs to limit")
	case c.Bool("clear") && setsLimit(c):
		return term.Usagef("--clear cannot be used with --concurrency, --rate or --fair; to remove one limit, set it to 0")
	case c.IsSet("rate") && strings.TrimSpace(c.String("rate")) == "":
		return term.Usagef("--rate is empty; give a rate such as 100/1m, or 0 to remove it")
	}
	if err := jobs.CheckKind("flag", kind); err != nil {
		return term.Usagef("%w", err)
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()

	limit, err := applyLimitFlags(c, cl, kind)
	if err != nil {
		return err
	}
	if setsLimit(c) && term.IsPrivateNodeSelected(c) {
		ui.Say("warning: the limit does not apply to local runs; use --jobs and --delay")
	}

	if term.Format(c) != term.FormatTable {
		return term.PrintJSON(ui.Stdout, term.Format(c), limit)
	}

	concurrency := "unlimited"
	if limit.Concurrency > 0 {
		concurrency = fmt.Sprint(limit.Concurrency)
	}
	fair := "no"
	if limit.Fair {
		fair = "yes"
	}
	return term.PrintTable(ui.Stdout, []string{"KIND", "CONCURRENCY", "RATE", "FAIR"}, [][]any{{kind, concurrency, cmp.Or(limit.Rate, "unlimited"), fair}})
}

// setsLimit reports whether a flag sets a field of the limit.
func setsLimit(c *cli.Context) bool {
	return c.IsSet("concurrency") || c.IsSet("rate") || c.IsSet("fair")
}

// applyLimitFlags changes the limit of a kind according to the flags, and returns the limit in effect.
func applyLimitFlags(c *cli.Context, cl *client.Client, kind string) (api.KindLimit, error) {
	if c.Bool("clear") {
		return cl.SetLimit(c.Context, kind, api.KindLimit{})
	}

	limit, err := cl.Limit(c.Context, kind)
	if err != nil || !setsLimit(c) {
		return limit, err
	}

	if c.IsSet("concurrency") {
		limit.Concurrency = c.Int("concurrency")
	}
	if c.IsSet("rate") {
		limit.Rate = strings.TrimSpace(c.String("rate"))
	}
	if c.IsSet("fair") {
		limit.Fair = c.Bool("fair")
	}
	if limit.Rate == "0" {
		limit.Rate = ""
	}

	return cl.SetLimit(c.Context, kind, limit)
}
