package service

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
)

func rescheduleCommand(ui *term.Terminal, private PrivateNode, formats []cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "reschedule", Usage: "run delayed jobs now, or at another time", ArgsUsage: "ID|NAME...|-",
		Description: "For jobs that are scheduled, snoozed or waiting for a retry. Without --delay and --run-at,\n" +
			"they are due now. This uses no retry, and a job still waits for its group, limit and pause.\n" +
			"A job that waits for an answer, children or the end of a sleep is skipped: see 'job answer'.\n\n" +
			"   workmanager job reschedule --state retrying --kind mail\n\n" +
			"A filter needs --state retrying, snoozed or scheduled.",
		Flags: slices.Concat([]cli.Flag{
			&cli.GenericFlag{Name: "delay", Usage: "start `DURATION` from now, in seconds or with a unit; at most 366d, or 24h for a retry or a snooze", Value: &delayValue{}, DefaultText: "now", Category: term.GroupProgramJob},
			&cli.StringFlag{Name: "run-at", Usage: "start at `TIME`, such as 2030-01-31T09:00:00Z", Category: term.GroupProgramJob},
		}, actionFlags(), formats),
		BashComplete: completeIDs(ui, private),
		Action:       func(c *cli.Context) error { return jobReschedule(c, ui, private) },
	}
}

func jobReschedule(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	runAt, err := runAtOf(c)
	if err != nil {
		return err
	}
	req := api.ActionRequest{Do: api.DoReschedule}
	if delay := c.Duration("delay"); delay != 0 {
		req.Delay = delay.String()
	}
	if !runAt.IsZero() {
		req.RunAt = runAt.Format(time.RFC3339Nano)
	}
	byID := func(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
		return rescheduleByID(c, ui, private, runAt)
	}
	return applyAction(c, ui, private, req, clientAction(ui, private, byID))
}

func rescheduleByID(c *cli.Context, ui *term.Terminal, private PrivateNode, runAt time.Time) error {
	cl, done := clientOrPrivate(c, private)
	defer done()
	ids, err := readJobs(c, ui, cl, changeByIDOrName)
	if err != nil {
		return err
	}
	o := client.RescheduleOptions{Delay: c.Duration("delay"), RunAt: runAt}
	return eachJob(c, ui, ids, func(id jobs.ID) (jobs.View, error) { return cl.Reschedule(c.Context, id, o) })
}
