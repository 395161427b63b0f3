package cli

import (
	"cmp"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

func (p *program) queueCommand() *cli.Command {
	flags := func(more ...cli.Flag) []cli.Flag {
		return append(more, filterFlag("kind", "apply only to the kind `NAME`; hash jobs have the kind "+jobs.ChainKind), nodeFlag(), documentFlag())
	}
	return &cli.Command{
		Name: "queue", Usage: "pause or resume the whole queue or one kind, or limit a kind",
		Subcommands: []*cli.Command{
			{
				Name: "pause", Usage: "stop leasing jobs to workers",
				Description: "Requires the operator role. Leased jobs keep running, and new jobs are still accepted.\nA pause applies to both nodes and survives restarts.",
				Flags:       flags(&cli.StringFlag{Name: "reason", Usage: "record `TEXT` as the reason"}),
				Action:      p.pauseOrResume,
			},
			{Name: "resume", Usage: "resume leasing jobs for all kinds, or for one kind", Flags: flags(), Action: p.pauseOrResume},
			p.limitCommand(),
		},
	}
}

func (p *program) pauseOrResume(c *cli.Context) error {
	f, _, err := parseFilter(c)
	if err = cmp.Or(noArgs(c), err); err != nil {
		return err
	}
	cl := p.client(c) // no fallback to the node of "run": a pause there blocks every run, so needs --node @own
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
	case format(c) != formatTable:
		return p.printJSON(format(c), l)
	case len(l.Pauses) == 0:
		fmt.Fprintln(p.stdout, "Nothing is paused.")
	}
	p.printPauses(l.Pauses)
	return nil
}

func (p *program) printPauses(all []api.Pause) {
	for _, pause := range all {
		fmt.Fprintf(p.stdout, "PAUSED: %s, since %s, by %s\n", cmp.Or(pause.Kind, "the whole queue"), clockTime(pause.At, time.TimeOnly), display.Printable(cmp.Or(pause.By, "an operator")+reason(pause.Reason)))
	}
}
