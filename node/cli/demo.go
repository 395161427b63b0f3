package cli

import (
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"workmanager/node/internal/display"
	"workmanager/node/internal/tools/demo"
)

func (p *program) demoCommand() *cli.Command {
	return &cli.Command{
		Name:  "demo",
		Usage: "start two nodes, destroy one during a run, and check every output",
		Description: "Starts two nodes with keys and four workers on this machine, in a temporary directory, runs\n" +
			"a program over 200 files and submits a batch of hash jobs. Midway, one node and\n" +
			"two workers are killed and the node's disk is deleted, while clients keep submitting.\n" +
			"Then every output and value is checked. The demo takes about 15 seconds, exits with 0 if\n" +
			"nothing is lost or wrong, and removes its files.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "jobs", Usage: "submit `N` hash jobs", Value: 240},
			reportFlag(),
		},
		Action: withoutArgs(p.demo),
	}
}

func (p *program) demo(c *cli.Context) error {
	if n := c.Int("jobs"); n < 20 || n > 100_000 {
		return usagef("--jobs must be from 20 to 100000: %d given", n)
	}
	r, err := demo.Run(c.Context, c.Int("jobs"), p.stderr)
	if err == nil {
		if err := p.printDemo(format(c), r); err != nil {
			return err
		}
		err = r.Err()
	}
	if errors.Is(err, demo.ErrFailed) {
		return &failure{exit: exitFailed, code: "demo", err: err}
	}
	return err
}

func (p *program) printDemo(format string, r demo.Result) error {
	fmt.Fprintln(p.stderr)
	if format != formatTable {
		return p.printJSON(format, map[string]any{
			"jobs": r.Jobs, "both": r.Jobs - r.Local, "local": r.Local, "client_errors": len(r.ClientErrors), "longest_stall_seconds": r.LongestStall.Seconds(),
			"taken_over": r.TakenOver, "take_over_seconds": r.TakeOver.Seconds(), "back_in_step_seconds": r.Resync.Seconds(), "checked": r.ValuesChecked, "wrong": r.Wrong, "lost": r.Lost,
			"files": r.Files, "outputs_checked": r.OutputsChecked,
		})
	}
	return p.printTable([]string{"METRIC", "VALUE", ""}, [][]any{
		{"jobs", r.Jobs, ""},
		{"on both disks", r.Jobs - r.Local, "when acknowledged"},
		{"on one disk", r.Local, "acknowledged while the peer was down, replicated later"},
		{"client errors", len(r.ClientErrors), ""},
		{"longest stall", display.Duration(r.LongestStall), "slowest client request around the kill"},
		{"taken over", r.TakenOver, "jobs of the dead node"},
		{"time to take over", display.Duration(r.TakeOver), "from the kill until those jobs could be leased"},
		{"time to resync", display.Duration(r.Resync), "from the restart until both nodes had the same jobs"},
		{"values checked", r.ValuesChecked, "hash jobs"},
		{"outputs checked", r.OutputsChecked, "program jobs"},
		{"wrong", r.Wrong, ""},
		{"lost", r.Lost, ""},
	})
}
