package cli

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/web/api"
)

func (p *program) quarantineCommand() *cli.Command {
	reason := func() cli.Flag {
		return &cli.StringFlag{Name: "reason", Usage: "record `TEXT` as the reason"}
	}
	return &cli.Command{
		Name:  "quarantine",
		Usage: "list quarantined workers, quarantine a worker, or lift its quarantine",
		Subcommands: []*cli.Command{
			{Name: "ls", Usage: "list quarantined workers and the reasons", Flags: []cli.Flag{&cli.BoolFlag{Name: "all", Usage: "include lifted quarantines"}, nodeFlag(), listFlag()}, Action: withoutArgs(p.quarantineList)},
			{
				Name: "add", Usage: "quarantine workers at both nodes: revoke their leases and recompute their recent values", ArgsUsage: "WORKER...",
				Flags: []cli.Flag{reason(), nodeFlag(), documentFlag()}, Action: func(c *cli.Context) error { return p.quarantineOrder(c, api.QuarantineAdd) },
			},
			{
				Name: "lift", Usage: "lift the quarantine of workers at both nodes; their first values are verified", ArgsUsage: "WORKER...",
				Flags: []cli.Flag{reason(), nodeFlag(), documentFlag()}, Action: func(c *cli.Context) error { return p.quarantineOrder(c, api.QuarantineLift) },
			},
		},
	}
}

func (p *program) quarantineList(c *cli.Context) error {
	cl := p.client(c)
	defer cl.Close()
	l, err := cl.Quarantines(c.Context)
	if err != nil {
		return err
	}
	return p.printQuarantines(c, l, c.Bool("all"))
}

// printQuarantines prints the quarantined workers. If all is set, lifted quarantines are included.
func (p *program) printQuarantines(c *cli.Context, l api.QuarantineList, all bool) error {
	shown := []api.Quarantine{}
	for _, q := range l.Quarantines {
		if all || q.State == api.StateQuarantined {
			shown = append(shown, q)
		}
	}
	l.Quarantines = shown
	if !l.Replicated {
		p.say("not yet replicated; the peer is updated when the nodes reconnect")
	}
	switch f := format(c); {
	case f == formatID || f == formatJSONL && c.Command.Name == "ls":
		return printLines(p.stdout, f, shown, func(q api.Quarantine) string { return q.Worker })
	case f != formatTable:
		return p.printJSON(f, l)
	}
	if len(shown) == 0 {
		_, err := fmt.Fprintln(p.stdout, "No worker is quarantined.")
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
	return p.printTable([]string{"WORKER", "STATE", "SINCE", "BY", "REASON"}, rows)
}

func (p *program) quarantineOrder(c *cli.Context, do string) error {
	workers := listArgs(c)
	if len(workers) == 0 {
		return usagef("%s needs worker names; 'workmanager status' lists them", do)
	}
	cl := p.client(c)
	defer cl.Close()
	var l api.QuarantineList
	for _, w := range workers {
		var err error
		if l, err = cl.OrderQuarantine(c.Context, do, w, c.String("reason")); err != nil {
			return withNotFoundHint(err, "'workmanager quarantine ls' lists the quarantined workers")
		}
	}
	return p.printQuarantines(c, l, do == api.QuarantineLift)
}
