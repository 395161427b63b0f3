package tools

import (
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/tools/demo"
)

func DemoCommand(ui *term.Terminal) *cli.Command {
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
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(ui.Action(runDemo)),
	}
}

func runDemo(c *cli.Context, ui *term.Terminal) error {
	if n := c.Int("jobs"); n < 20 || n > 100_000 {
		return term.Usagef("--jobs must be from 20 to 100000: %d given", n)
	}
	r, err := demo.Run(c.Context, c.Int("jobs"), ui.Stderr)
	if err == nil {
		if err := printDemo(ui, term.Format(c), r); err != nil {
			return err
		}
		err = r.Err()
	}
	if errors.Is(err, demo.ErrFailed) {
		return &term.Failure{Exit: term.ExitFailed, Code: "demo", Err: err}
	}
	return err
}

func printDemo(ui *term.Terminal, format string, r demo.Result) error {
	fmt.Fprintln(ui.Stderr)
	if format != term.FormatTable {
		return term.PrintJSON(ui.Stdout, format, map[string]any{
			"jobs": r.Jobs, "both": r.Jobs - r.Local, "local": r.Local, "client_errors": len(r.ClientErrors), "longest_stall_seconds": r.LongestStall.Seconds(),
			"taken_over": r.TakenOver, "take_over_seconds": r.TakeOver.Seconds(), "back_in_step_seconds": r.Resync.Seconds(), "checked": r.ValuesChecked, "wrong": r.Wrong, "lost": r.Lost,
			"files": r.Files, "outputs_checked": r.OutputsChecked,
		})
	}
	return term.PrintTable(ui.Stdout, []string{"METRIC", "VALUE", ""}, [][]any{
		{"hash jobs", r.Jobs, ""},
		{"on both disks", r.Jobs - r.Local, "when acknowledged"},
		{"on one disk", r.Local, "acknowledged while the peer was down, replicated later"},
		{"client errors", len(r.ClientErrors), ""},
		{"longest stall", display.Duration(r.LongestStall), "slowest client request around the kill"},
		{"taken over", r.TakenOver, "hash jobs of the dead node"},
		{"time to take over", display.Duration(r.TakeOver), "from the kill until those jobs could be leased"},
		{"time to resync", display.Duration(r.Resync), "from the restart until both nodes had the same jobs"},
		{"values checked", r.ValuesChecked, "hash jobs"},
		{"outputs checked", r.OutputsChecked, "program jobs, one for each file"},
		{"wrong", r.Wrong, ""},
		{"lost", r.Lost, ""},
	})
}
