package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
)

const maxKinds = 200 // the node's limit for a list of kinds

// quarantineCost is the price of any quarantine, since a node does not know who computed such a job's progress.
const quarantineCost = "every quarantine restarts the hash jobs whose progress predates a node's restart or a move between the nodes, whichever worker has them"

func QuarantineCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	reason := func() cli.Flag {
		return &cli.StringFlag{Name: "reason", Usage: "record `TEXT` as the reason"}
	}
	return &cli.Command{
		Name:  "quarantine",
		Usage: "list quarantined workers, quarantine a worker, or lift its quarantine",
		Subcommands: []*cli.Command{
			{Name: "ls", Usage: "list quarantined workers and the reasons", Flags: []cli.Flag{&cli.BoolFlag{Name: "all", Usage: "include lifted quarantines"}, term.NodeFlag(), term.ListFlag()}, Action: term.WithoutArgs(clientAction(ui, private, quarantineList))},
			{
				Name: "add", Usage: "quarantine workers at both nodes: revoke their leases and recompute their recent values", ArgsUsage: "WORKER...",
				Description: "Consuming pulls skip those values until they are recomputed, for an hour at most.\nNote that " + quarantineCost + ".",
				Flags:       []cli.Flag{reason(), term.NodeFlag(), term.DocumentFlag()}, Action: func(c *cli.Context) error { return quarantineAction(c, ui, private, api.QuarantineAdd) },
			},
			{
				Name: "lift", Usage: "lift the quarantine of workers at both nodes; their first values are verified", ArgsUsage: "WORKER...",
				Flags: []cli.Flag{reason(), term.NodeFlag(), term.DocumentFlag()}, Action: func(c *cli.Context) error { return quarantineAction(c, ui, private, api.QuarantineLift) },
			},
		},
	}
}

func quarantineList(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl := term.SelectedClient(c, private)
	defer cl.Close()
	l, err := cl.Quarantines(c.Context)
	if err != nil {
		return err
	}
	return printQuarantines(c, ui, l, c.Bool("all"))
}

// printQuarantines prints the quarantined workers. If all is set, lifted quarantines are included.
func printQuarantines(c *cli.Context, ui *term.Terminal, l api.QuarantineList, all bool) error {
	shown := []api.Quarantine{}
	for _, q := range l.Quarantines {
		if all || q.State == api.StateQuarantined {
			shown = append(shown, q)
		}
	}
	l.Quarantines = shown

	if !l.Replicated {
		ui.Say("not yet replicated; the peer is updated when the nodes reconnect")
	}

	switch f := term.Format(c); {
	case f == term.FormatID || f == term.FormatJSONL && c.Command.Name == "ls":
		return term.PrintLines(ui.Stdout, f, shown, func(q api.Quarantine) string { return q.Worker })
	case f != term.FormatTable:
		return term.PrintJSON(ui.Stdout, f, l)
	}
	if len(shown) == 0 {
		_, err := fmt.Fprintln(ui.Stdout, "No worker is quarantined.")
		return err
	}

	rows := make([][]any, len(shown))
	for i, q := range shown {
		name, by := q.Worker, "node "+q.Node
		if q.Inside {
			name += " (built-in)"
		}
		if q.By != "" {
			by = q.By + " at " + by
		}
		rows[i] = []any{name, q.State, q.At.Local().Format(time.DateTime), by, q.Reason}
	}
	return term.PrintTable(ui.Stdout, []string{"WORKER", "STATE", "SINCE", "BY", "REASON"}, rows)
}

func quarantineAction(c *cli.Context, ui *term.Terminal, private PrivateNode, action string) error {
	if len(term.ListArgs(c)) == 0 {
		return term.Usagef("%s needs worker names; 'workmanager status' lists them", action)
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()

	var workers []string
	for _, arg := range c.Args().Slice() {
		names := term.SplitList(arg)
		if !slices.Contains(names, arg) && isKnownWorker(c.Context, cl, arg) { // its name has a separator
			names = []string{arg}
		}
		workers = append(workers, names...)
	}

	var l api.QuarantineList
	for _, w := range workers {
		var err error
		if l, err = cl.OrderQuarantine(c.Context, action, w, c.String("reason")); err != nil {
			return term.WithNotFoundHint(err, "'workmanager quarantine ls' lists the quarantined workers")
		}
	}

	if action == api.QuarantineAdd {
		ui.Say("note: %s; the nodes log the discarded work", quarantineCost)
	}
	return printQuarantines(c, ui, l, action == api.QuarantineLift)
}

// isKnownWorker reports whether the node lists a quarantine or a program worker with this name. It returns false if a
// request fails.
func isKnownWorker(ctx context.Context, cl *client.Client, name string) bool {
	l, err := cl.Quarantines(ctx)
	if err != nil {
		return false
	}
	if slices.ContainsFunc(l.Quarantines, func(q api.Quarantine) bool { return q.Worker == name }) {
		return true
	}
	kinds, err := cl.Kinds(ctx, api.JobFilter{}, maxKinds)
	return err == nil && slices.ContainsFunc(kinds.Kinds, func(k api.Kind) bool { return slices.Contains(k.Workers, name) })
}
