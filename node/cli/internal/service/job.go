package service

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/service/hashjobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

func JobCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	formats := func() []cli.Flag { return []cli.Flag{term.NodeFlag(), term.DocumentFlag(term.FormatID)} }
	return &cli.Command{
		Name:  "job",
		Usage: "inspect, wait for, cancel, retry and list jobs",
		Description: "An ID may be shortened to its last 8 digits, as on the dashboard, unless a job has that name.\n" +
			"If several IDs match, a command that only reads takes the newest job.\n\n" +
			"--node @own selects the private node, which has the jobs of your local runs. It is the\n" +
			"default when no node listens at " + term.DefaultNode + ".",
		Subcommands: withPrivateHint(private, append([]*cli.Command{
			{
				Name: "get", Usage: "show the current state of jobs", ArgsUsage: "ID|NAME...|-",
				Flags:        formats(),
				BashComplete: completeIDs(ui, private),
				Action:       clientAction(ui, private, jobGet),
			},
			{
				Name: "wait", Usage: "wait for jobs to finish; exit 3 if any failed, was cancelled or was purged", ArgsUsage: "ID...|-",
				Flags:        append(append([]cli.Flag{timeoutFlag()}, formats()...), term.ProgressFlags()...),
				BashComplete: completeIDs(ui, private),
				Action:       clientAction(ui, private, jobWait),
			},
			{
				Name: "cancel", Usage: "cancel jobs, or erase them with --purge", ArgsUsage: "ID...|-",
				Description: "A finished job keeps its state. --purge erases a job's stored data, including its\n" +
					"result, and cannot be undone.\n" + familyEffects[api.DoCancel] + "\n\n" +
					"With a filter instead of IDs, cancels all matching unfinished jobs, or with --purge\n" +
					"erases all matching jobs:\n\n" +
					"   workmanager job cancel --run episode-12",
				Flags: slices.Concat([]cli.Flag{&cli.BoolFlag{Name: "purge", Usage: "also erase the stored data, checkpoints and result", DisableDefaultText: true}}, actionFlags(),
					[]cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "purge the selected jobs without the confirmation prompt on a terminal", Category: term.GroupFilter, DisableDefaultText: true}}, formats()),
				BashComplete: completeIDs(ui, private),
				Action:       clientAction(ui, private, jobCancel),
			},
			retryCommand(ui, private, formats()),
			rescheduleCommand(ui, private, formats()),
			answerCommand(ui, private, formats()),
			explainCommand(ui, private),
			logsCommand(ui, private),
			{
				Name: "receipt", Usage: "print a signed receipt for a completed hash job", ArgsUsage: "ID",
				Description:  "The responding node signs the receipt. 'workmanager verify --receipt FILE' checks it offline.",
				Flags:        []cli.Flag{term.NodeFlag(), term.OutputFlag(term.FormatJSON, term.FormatJSONL, term.FormatTable)},
				BashComplete: completeIDs(ui, private),
				Action:       clientAction(ui, private, jobReceipt),
			},
			listCommand(ui, private),
		}, blobCommands(ui, private)...)),
	}
}

func jobGet(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl, done := clientOrPrivate(c, private)
	defer done()
	ids, err := readJobs(c, ui, cl, readByIDOrName)
	if err != nil {
		return err
	}
	if len(ids) != 1 || term.Format(c) != term.FormatTable {
		return eachJob(c, ui, ids, func(id jobs.ID) (jobs.View, error) { return cl.Job(c.Context, id, 0) })
	}
	v, details, err := cl.Details(c.Context, ids[0])
	if err != nil {
		return err
	}
	if err := printJob(ui.Stdout, v, details, term.NodeArg(c)); err != nil {
		return err
	}
	return printFamily(c, ui, cl, &v, &details)
}

func jobCancel(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	action := api.DoCancel
	if c.Bool("purge") {
		action = api.DoPurge
	}

	return applyAction(c, ui, private, api.ActionRequest{Do: action}, func(c *cli.Context) error {
		cl, done := clientOrPrivate(c, private)
		defer done()

		ids, err := readJobs(c, ui, cl, changeByID)
		if err != nil {
			return err
		}
		order, err := cancelOrder(c.Context, cl, ids)
		if err != nil {
			return err
		}

		return eachJobInOrder(c, ui, ids, order, func(id jobs.ID) (jobs.View, error) {
			v, err := cl.Cancel(c.Context, id, action == api.DoPurge, jobs.AckDefault)
			isChild := v.Task != nil && v.Task.Parent != (jobs.ID{})
			if isChild && v.Rank == jobs.Cancelled && isTableFormat(c) {
				ui.Say("job %s is a child of job %s, which fails unless its handler catches that", id, v.Task.Parent)
			}
			return v, err
		})
	})
}

// cancelOrder returns the indexes of ids in the order in which cancelling them releases none from its group.
func cancelOrder(ctx context.Context, cl *client.Client, ids []jobs.ID) ([]int, error) {
	order := indexes(len(ids))
	if len(ids) == 1 {
		return order, nil
	}
	views := make([]jobs.View, len(ids))
	for i, id := range ids {
		v, err := cl.Job(ctx, id, 0)
		if err != nil && jobs.CodeOf(err) != jobs.CodeNotFound { // the cancel reports a missing job
			return nil, fmt.Errorf("%w; no job was changed", err)
		}
		views[i] = v
	}
	slices.SortStableFunc(order, func(i, k int) int { return hashjobs.CompareForCancel(views[i], views[k]) })
	return order, nil
}

// indexes returns 0 to n-1.
func indexes(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}

func jobReceipt(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	if c.NArg() != 1 {
		return term.Usagef("job receipt needs one ID, got %d arguments", c.NArg())
	}

	cl, done := clientOrPrivate(c, private)
	defer done()

	id, err := resolveJob(c, ui, cl, c.Args().First(), readByID)
	if err != nil {
		return err
	}
	r, err := cl.Receipt(c.Context, id)
	if err != nil {
		return err
	}

	if term.Format(c) == term.FormatTable { // table format prints the signed lines unchanged
		_, err = fmt.Fprintf(ui.Stdout, "%spublic_key %x\nsignature %x\n", r.Canonical(), r.PublicKey, r.Signature)
		return err
	}
	return term.PrintJSON(ui.Stdout, term.Format(c), r)
}

// eachJob calls call for each ID, prints the returned jobs, and returns the first error. Any error
// other than "not found" ends the loop.
func eachJob(c *cli.Context, ui *term.Terminal, ids []jobs.ID, call func(jobs.ID) (jobs.View, error)) error {
	return eachJobInOrder(c, ui, ids, indexes(len(ids)), call)
}

// eachJobInOrder is eachJob with the calls in the order of the given indexes. It prints the jobs in the order of ids.
func eachJobInOrder(c *cli.Context, ui *term.Terminal, ids []jobs.ID, order []int, call func(jobs.ID) (jobs.View, error)) (err error) {
	returned := map[int]jobs.View{}
	var first error
	for _, i := range order {
		v, err := call(ids[i])
		if err == nil {
			returned[i] = v
			continue
		}

		if first == nil {
			first = err
		} else {
			ui.Say("%v", err)
		}
		if jobs.CodeOf(err) != jobs.CodeNotFound {
			break
		}
	}

	var list jobs.List
	for _, i := range slices.Sorted(maps.Keys(returned)) {
		list.Jobs = append(list.Jobs, returned[i])
	}
	if len(list.Jobs) > 0 || first == nil {
		if len(ids) == 1 && term.Format(c) == term.FormatTable {
			err = printJob(ui.Stdout, list.Jobs[0], api.JobDetails{}, "")
		} else {
			err = printJobs(ui.Stdout, term.Format(c), list)
		}
	}
	return cmp.Or(first, err)
}

// printJob prints one job in full. node is the --node argument for suggested commands.
func printJob(stdout io.Writer, v jobs.View, d api.JobDetails, node string) error {
	if v.Task != nil {
		return printProgramJob(stdout, v, d, node)
	}

	line := func(name string, value any) {
		if s := fmt.Sprint(value); s != "" {
			fmt.Fprintf(stdout, "%-12s%s\n", name, display.Printable(s))
		}
	}

	j := wire.JobOf(v)
	line("id", j.ID)
	line("state", j.State)
	line("iterations", j.Iterations)
	line("done", fmt.Sprintf("%d (%s)", j.Done, formatPercent(j.Done, j.Iterations)))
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
	line("durability", j.Durability+reasonSuffix(j.DurabilityReason))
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

func reasonSuffix(s string) string {
	if s == "" {
		return ""
	}
	return ": " + s
}

func jobWait(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl, done := clientOrPrivate(c, private)
	defer done()

	ids, err := readJobs(c, ui, cl, readByID)
	if err != nil {
		return err
	}

	ctx, cancel := withTimeout(c.Context, c.Duration("timeout"), "the jobs keep running; repeat the command to wait again")
	defer cancel()

	m, stopMeter := ui.StartMeter(c, "jobs", len(ids))
	var list jobs.List
	err = awaitAll(ctx, ui, cl, ids, m, func(_ int, v jobs.View) error {
		list.Jobs = append(list.Jobs, v)
		return nil
	})
	stopMeter()

	if len(list.Jobs) > 0 || err == nil {
		err = cmp.Or(err, printJobs(ui.Stdout, term.Format(c), list))
	}
	if err == nil {
		err = jobFailure(list.Jobs)
	}
	return err
}
