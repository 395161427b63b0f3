package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"workmanager/node/internal/display"
)

func (p *program) explainCommand() *cli.Command {
	return &cli.Command{
		Name: "explain", Usage: "explain why a job is waiting, or how it ended", ArgsUsage: "ID|NAME",
		Description: "For a queued job, prints its position in the queue, the estimated wait and the reasons\n" +
			"for the delay. 'workmanager fleet explain' shows why there are not more workers.",
		Flags:        []cli.Flag{nodeFlag(), documentFlag()},
		BashComplete: p.completeIDs,
		Action:       p.jobExplain,
	}
}

func (p *program) jobExplain(c *cli.Context) error {
	cl, done := p.clientOrPrivate(c)
	defer done()
	id, err := p.jobArg(c, cl)
	if err != nil {
		return err
	}
	e, err := cl.Explain(c.Context, id)
	if err != nil {
		return err
	}
	if f := format(c); f != formatTable {
		return p.printJSON(f, e)
	}
	fmt.Fprintln(p.stdout, display.Printable(e.Text))
	for _, reason := range e.Reasons {
		fmt.Fprintln(p.stdout, display.Printable(reason))
	}
	return nil
}
