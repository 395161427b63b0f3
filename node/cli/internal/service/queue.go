package service

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

func QueueCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	flags := func(more ...cli.Flag) []cli.Flag {
		return append(more, filterFlag("kind", "apply only to the kind `NAME`; hash jobs have the kind "+jobs.ChainKind), term.NodeFlag(), term.DocumentFlag())
	}
	return &cli.Command{
		Name: "queue", Usage: "pause or resume the whole queue or one kind, or limit a kind",
		Subcommands: []*cli.Command{
			{
				Name: "pause", Usage: "stop leasing jobs to workers",
				Description: "Requires the operator role. Leased jobs keep running, and new jobs are still accepted.\nA pause applies to both nodes and survives restarts.",
				Flags:       flags(&cli.StringFlag{Name: "reason", Usage: "record `TEXT` as the reason"}),
				Action:      clientAction(ui, private, pauseOrResume),
			},
			{Name: "resume", Usage: "end the pause of the whole queue or of one kind, and list the pauses that remain", Flags: flags(), Action: clientAction(ui, private, pauseOrResume)},
			limitCommand(ui, private),
		},
	}
}

func pauseOrResume(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	f, _, err := parseFilter(c, private)
	if err = cmp.Or(term.NoArgs(c), err); err != nil {
		return err
	}
	// Do not fall back to the private node. A pause there blocks every local run, so the user must ask for it with --node @own.
	cl := term.SelectedClient(c, private)
	defer cl.Close()
	var l api.PauseList
	if c.Command.Name == "pause" {
		l, err = cl.Pause(c.Context, f.Kind, c.String("reason"))
	} else {
		l, err = cl.Resume(c.Context, f.Kind)
	}
	switch {
	case err != nil:
		return err
	case term.Format(c) != term.FormatTable:
		return term.PrintJSON(ui.Stdout, term.Format(c), l)
	case len(l.Pauses) == 0:
		fmt.Fprintln(ui.Stdout, "Nothing is paused.")
	}

	printPauses(ui.Stdout, l.Pauses)
	if c.Command.Name == "resume" && f.Kind == "" && len(l.Pauses) > 0 {
		ui.Say("hint: a kind stays paused until it is resumed by name: workmanager queue resume --kind %s%s", l.Pauses[0].Kind, term.NodeArg(c))
	}
	return nil
}

func printPauses(stdout io.Writer, all []api.Pause) {
	for _, pause := range all {
		fmt.Fprintf(stdout, "PAUSED: %s, since %s, by %s\n", cmp.Or(pause.Kind, "the whole queue"), formatLocalTime(pause.At, time.TimeOnly), display.Printable(cmp.Or(pause.By, "an operator")+reasonSuffix(pause.Reason)))
	}
}
