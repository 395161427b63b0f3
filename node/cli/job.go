package cli

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/wire"
)

func (p *program) jobCommand() *cli.Command {
	formats := func() []cli.Flag { return []cli.Flag{nodeFlag(), documentFlag(formatID)} }
	return &cli.Command{
		Name:  "job",
		Usage: "inspect, wait for, cancel, retry and list jobs",
		Description: "--node @own selects the private node, which has the jobs of your local runs. It is the\n" +
			"default when no node listens at " + defaultNode + ".",
		Subcommands: p.withPrivateHint(append([]*cli.Command{
			{
				Name: "get", Usage: "show the current state of jobs", ArgsUsage: "ID|NAME...|-",
				Flags:        formats(),
				BashComplete: p.completeIDs,
				Action:       p.jobGet,
			},
			{
				Name: "wait", Usage: "wait for jobs to finish; exit 3 if any failed, was cancelled or was purged", ArgsUsage: "ID...|-",
				Flags:        append(append([]cli.Flag{timeoutFlag()}, formats()...), progressFlags()...),
				BashComplete: p.completeIDs,
				Action:       p.jobWait,
			},
			{
				Name: "cancel", Usage: "cancel jobs, or erase them with --purge", ArgsUsage: "ID...|-",
				Description: "A finished job keeps its state. --purge erases a job's stored data, including its\n" +
					"result, and cannot be undone.\n\n" +
					"With a filter instead of IDs, cancels all matching unfinished jobs, or with --purge\n" +
					"erases all matching jobs:\n\n" +
					"   workmanager job cancel --run episode-12",
				Flags: slices.Concat([]cli.Flag{&cli.BoolFlag{Name: "purge", Usage: "also erase the stored data, checkpoints and result", DisableDefaultText: true}}, actionFlags(),
					[]cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "purge the selected jobs without the confirmation prompt on a terminal", Category: groupFilter, DisableDefaultText: true}}, formats()),
				BashComplete: p.completeIDs,
				Action:       p.jobCancel,
			},
			p.retryCommand(formats()),
			p.explainCommand(),
			p.logsCommand(),
			{
				Name: "receipt", Usage: "print a signed receipt for a completed hash job", ArgsUsage: "ID",
				Description:  "The responding node signs the receipt. 'workmanager verify --receipt FILE' checks it offline.",
				Flags:        []cli.Flag{nodeFlag(), outputFlag(formatJSON, formatJSONL, formatTable)},
				BashComplete: p.completeIDs,
				Action:       p.jobReceipt,
			},
			p.listCommand(),
		}, p.blobCommands()...)),
	}
}

func (p *program) jobGet(c *cli.Context) error {
	cl, done := p.clientOrPrivate(c)
	defer done()
	ids, err := p.readJobs(c, cl)
	if err != nil {
		return err
	}
	if len(ids) != 1 || format(c) != formatTable {
		return p.eachJob(c, ids, func(id jobs.ID) (jobs.View, error) { return cl.Job(c.Context, id, 0) })
	}
	v, details, err := cl.Details(c.Context, ids[0])
	if err != nil {
		return err
	}
	return p.printJob(v, details, nodeArg(c))
}

func (p *program) jobCancel(c *cli.Context) error {
	do := api.DoCancel
	if c.Bool("purge") {
		do = api.DoPurge
	}
	return p.applyAction(c, do, func(c *cli.Context) error {
		ids, err := p.readIDs(c)
		if err != nil {
			return err
		}
		cl, done := p.clientOrPrivate(c)
		defer done()
		return p.eachJob(c, ids, func(id jobs.ID) (jobs.View, error) {
			return cl.Cancel(c.Context, id, do == api.DoPurge, jobs.AckDefault)
		})
	})
}

func (p *program) jobReceipt(c *cli.Context) error {
	if c.NArg() != 1 {
		return usagef("job receipt needs one ID, got %d arguments", c.NArg())
	}
	id, err := jobs.ParseID(c.Args().First())
	if err != nil {
		return usagef("%w", err)
	}
	cl, done := p.clientOrPrivate(c)
	defer done()
	r, err := cl.Receipt(c.Context, id)
	if err != nil {
		return err
	}
	if format(c) == formatTable { // the signed lines themselves
		_, err = fmt.Fprintf(p.stdout, "%spublic_key %x\nsignature %x\n", r.Canonical(), r.PublicKey, r.Signature)
		return err
	}
	return p.printJSON(format(c), r)
}

// eachJob calls call for each ID, prints the returned jobs, and returns the first error. Any error
// other than "not found" ends the loop.
func (p *program) eachJob(c *cli.Context, ids []jobs.ID, call func(jobs.ID) (jobs.View, error)) (err error) {
	var list jobs.List
	var first error
	for _, id := range ids {
		v, err := call(id)
		if err == nil {
			list.Jobs = append(list.Jobs, v)
			continue
		}
		if first == nil {
			first = err
		} else {
			p.say("%v", err)
		}
		if jobs.CodeOf(err) != jobs.CodeNotFound {
			break
		}
	}
	if len(list.Jobs) > 0 || first == nil {
		if len(ids) == 1 && format(c) == formatTable {
			err = p.printJob(list.Jobs[0], api.JobDetails{}, "")
		} else {
			err = p.printJobs(format(c), list)
		}
	}
	return cmp.Or(first, err)
}

// printJob prints one job in full. node is appended to suggested commands.
func (p *program) printJob(v jobs.View, d api.JobDetails, node string) error {
	if v.Task != nil {
		return p.printProgramJob(v, d, node)
	}
	line := func(name string, value any) {
		if s := fmt.Sprint(value); s != "" {
			fmt.Fprintf(p.stdout, "%-12s%s\n", name, display.Printable(s))
		}
	}
	j := wire.JobOf(v)
	line("id", j.ID)
	line("state", j.State)
	line("iterations", j.Iterations)
	line("done", fmt.Sprintf("%d (%s)", j.Done, percent(j.Done, j.Iterations)))
	if v.Rate > 0 {
		line("rate", display.Number(v.Rate)+" it/s, ETA "+display.Duration(v.ETA()))
	}
	line("owner", j.Owner)
	line("priority", j.Priority)
	if j.ResumedFrom > 0 {
		line("resumed", fmt.Sprintf("from iteration %d, the result of another job with the same data", j.ResumedFrom))
	}
	if j.Checkpoints > 0 {
		line("checkpoints", j.Checkpoints)
	}
	line("value", j.Value)
	line("error", j.Error)
	line("durability", j.Durability+reason(j.DurabilityReason))
	line("attempts", j.Attempts)
	line("worker", j.Worker)
	line("node", j.Node)
	if j.Pulled {
		line("pulled", "yes")
	}
	if j.Purged {
		line("purged", "yes")
	}
	line("created", j.CreatedAt.Local().Format(timeLayout))
	if j.FinishedAt != nil {
		line("finished", fmt.Sprintf("%s, after %s", j.FinishedAt.Local().Format(timeLayout), display.Duration(j.FinishedAt.Sub(j.CreatedAt))))
	}
	return nil
}

const timeLayout = "2006-01-02 15:04:05.000 MST"

func reason(s string) string {
	if s == "" {
		return ""
	}
	return ": " + s
}

func (p *program) jobWait(c *cli.Context) error {
	ids, err := p.readIDs(c)
	if err != nil {
		return err
	}
	ctx, cancel := withTimeout(c.Context, c.Duration("timeout"), "the jobs keep running; repeat the command to wait again")
	defer cancel()
	cl, done := p.clientOrPrivate(c)
	defer done()
	m, stopMeter := p.meter(c, "jobs", len(ids))
	var list jobs.List
	err = p.awaitAll(ctx, cl, ids, m, func(_ int, v jobs.View) error {
		list.Jobs = append(list.Jobs, v)
		return nil
	})
	stopMeter()
	if len(list.Jobs) > 0 || err == nil {
		err = cmp.Or(err, p.printJobs(format(c), list))
	}
	if err == nil {
		err = jobFailure(list.Jobs)
	}
	return err
}
