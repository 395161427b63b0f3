package service

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// ScheduleCommand returns the command "schedule".
func ScheduleCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	ownerFlag := func(usage string) cli.Flag {
		return &cli.StringFlag{Name: "owner", Usage: usage, Category: term.GroupSchedule}
	}
	flags := func(ownerUsage string, more ...cli.Flag) []cli.Flag {
		return append(more, ownerFlag(ownerUsage), term.NodeFlag(), term.DocumentFlag())
	}
	const owner = "the client `NAME` that owns the schedule and its jobs; required with an operator's token"

	return &cli.Command{
		Name: "schedule", Usage: "submit a job at the times of a cron expression",
		Subcommands: []*cli.Command{
			{
				Name: "set", Usage: "create or replace a schedule", ArgsUsage: "NAME [FILE|-]",
				Description: "Each time that the expression matches, a slot, gives one job. FILE, of at most 4 KiB, is\n" +
					"the input of every job. A job waits for the previous job, and a later job replaces it\n" +
					"while it waits. After an outage only the latest missed slot runs.\n\n" +
					"The flags replace the whole schedule. Setting it unchanged has no effect.\n\n" +
					"  workmanager schedule set nightly --cron '30 2 * * *' --zone Europe/Berlin --kind report",
				Flags:  flags(owner, scheduleFlags()...),
				Action: clientAction(ui, private, setSchedule),
			},
			{
				Name: "ls", Usage: "list the schedules with their last outcomes and next times",
				Flags:  flags("list only the schedules of the client `NAME`"),
				Action: term.WithoutArgs(clientAction(ui, private, listSchedules)),
			},
			{
				Name: "run", Usage: "submit a schedule's job now, and print its ID", ArgsUsage: "NAME",
				Description: "The job waits for the schedule's open jobs, unless the schedule has --overlap. It is not a\n" +
					"slot: it changes neither the next times nor the last outcome.",
				Flags:  []cli.Flag{ownerFlag(owner), term.NodeFlag(), term.OutputFlag(term.FormatID, term.FormatTable, term.FormatJSON, term.FormatJSONL)},
				Action: clientAction(ui, private, runSchedule),
			},
			{
				Name: "rm", Usage: "remove a schedule; the jobs that it has submitted stay", ArgsUsage: "NAME",
				Flags:  flags(owner),
				Action: clientAction(ui, private, removeSchedule),
			},
		},
	}
}

func scheduleFlags() []cli.Flag {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "cron", Usage: "the five fields of a crontab line, or a shorthand such as @daily, as one `EXPRESSION`; required", Category: term.GroupSchedule},
		&cli.StringFlag{Name: "zone", Usage: "the IANA time `ZONE` of the expression, such as Europe/Berlin", Value: "UTC", Category: term.GroupSchedule},
		&cli.DurationFlag{Name: "catch-up", Usage: "run a missed slot up to `DURATION` late", Value: cron.DefaultCatchUp, DefaultText: "24h", Category: term.GroupSchedule},
		&cli.BoolFlag{Name: "overlap", Usage: "do not wait for the job of the previous slot", DisableDefaultText: true, Category: term.GroupSchedule},
		&cli.StringFlag{Name: "kind", Usage: "submit jobs of the kind `NAME`; required", Category: term.GroupProgramJob},
		&cli.IntFlag{Name: "priority", Usage: "priority `N` from 0 to 9; higher runs first", Category: term.GroupProgramJob},
	}
	for _, f := range programJobFlags() {
		if slices.Contains([]string{"retries", "max-backoff", "job-timeout", "label", "arg"}, f.Names()[0]) {
			flags = append(flags, f)
		}
	}
	return flags
}

func setSchedule(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	switch {
	case c.NArg() == 0:
		return term.Usagef("schedule set needs the NAME of the schedule")
	case c.NArg() > 2:
		return term.Usagef("schedule set takes a NAME and at most one FILE, but got %d arguments; quote the expression, as in --cron '30 2 * * *'", c.NArg())
	case c.String("cron") == "":
		return term.Usagef("--cron EXPRESSION is required, such as --cron '30 2 * * *'")
	case c.String("kind") == "":
		return term.Usagef("--kind NAME is required: the kind of the jobs to submit")
	case term.IsPrivateNodeSelected(c):
		return term.Usagef("the private node runs only while a command uses it, and would miss slots; start a node with 'workmanager node'")
	}

	timeout, err := jobTimeoutOf(c)
	if err != nil {
		return err
	}

	spec := api.ScheduleSpec{
		Cron: c.String("cron"), Zone: c.String("zone"), CatchUp: c.Duration("catch-up").String(), Overlap: c.Bool("overlap"),
		Kind: c.String("kind"), Args: c.Generic("arg").(*term.FileNames).List, Label: c.String("label"),
		Priority: c.Int("priority"), Timeout: timeout.Seconds(),
	}
	if c.IsSet("retries") {
		spec.Retries = new(c.Int("retries"))
	}
	if c.IsSet("max-backoff") {
		spec.MaxBackoff = c.Duration("max-backoff").String()
	}

	if c.NArg() == 2 {
		spec.Data, err = readScheduleInput(ui.Stdin, c.Args().Get(1))
		if err != nil {
			return err
		}
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()
	s, err := cl.SetSchedule(c.Context, c.String("owner"), c.Args().First(), spec)
	if err != nil {
		return err
	}

	for _, warning := range s.Warnings {
		ui.Say("warning: %s", display.Printable(warning))
	}

	if term.Format(c) != term.FormatTable {
		return term.PrintJSON(ui.Stdout, term.Format(c), s)
	}
	return printSchedules(ui, []api.Schedule{s})
}

// readScheduleInput reads a file, or stdin for "-".
func readScheduleInput(stdin io.Reader, name string) ([]byte, error) {
	r := stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		r = f
	}
	data, err := io.ReadAll(io.LimitReader(r, cron.MaxInputBytes+1))
	if len(data) > cron.MaxInputBytes {
		return nil, term.Usagef("%s: the input of a schedule has at most %s bytes; let the job fetch larger data", name, jobs.Commas(cron.MaxInputBytes))
	}
	return data, err
}

func listSchedules(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl := term.SelectedClient(c, private)
	defer cl.Close()
	list, err := cl.Schedules(c.Context, c.String("owner"))
	switch {
	case err != nil:
		return err
	case term.Format(c) == term.FormatJSON:
		return term.PrintJSON(ui.Stdout, term.FormatJSON, list)
	case term.Format(c) == term.FormatJSONL:
		return term.PrintLines(ui.Stdout, term.FormatJSONL, list.Schedules, nil)
	case len(list.Schedules) == 0:
		ui.Say("no schedules; 'workmanager schedule set' creates one")
		printClientTokenHint(c, ui, cl, "schedules")
	}
	return printSchedules(ui, list.Schedules)
}

// printSchedules prints a table, and a warning for each schedule whose latest slot has no job or has failed.
func printSchedules(ui *term.Terminal, all []api.Schedule) error {
	head := []string{"NAME", "CRON", "ZONE", "KIND", "LAST", "NEXT"}
	hasOwners := slices.ContainsFunc(all, func(s api.Schedule) bool { return s.Owner != "" })
	if hasOwners {
		head = slices.Insert(head, 0, "OWNER")
	}

	var rows [][]any
	for _, s := range all {
		var next []string
		for _, at := range s.Next {
			next = append(next, at.Format("2006-01-02 15:04"))
		}
		row := []any{s.Name, s.Cron, s.Zone, s.Kind, describeLastSlot(&s, time.Now()), strings.Join(next, ", ")}
		if hasOwners {
			row = slices.Insert(row, 0, any(s.Owner))
		}
		rows = append(rows, row)
	}

	err := term.PrintTable(ui.Stdout, head, rows)
	for i := range all {
		warnAboutSlots(ui, &all[i])
	}
	return err
}

// describeLastSlot returns the column LAST, such as "failed 6h02m ago" or "held; previous replaced".
func describeLastSlot(s *api.Schedule, now time.Time) string {
	switch {
	case s.Error != "":
		return "no job"
	case s.Last == nil:
		return "-"
	case s.LastEnded != nil:
		return s.Last.Outcome + "; previous " + s.LastEnded.Outcome
	}
	age := display.Duration(now.Sub(s.Last.At).Truncate(time.Second))
	switch jobs.State(s.Last.Outcome) {
	case jobs.StateCompleted, jobs.StateFailed, jobs.StateCancelled:
		return s.Last.Outcome + " " + age + " ago"
	}
	return s.Last.Outcome + ", submitted " + age + " ago"
}

// warnAboutSlots prints the errors of a schedule's latest slots, with the IDs of their jobs.
func warnAboutSlots(ui *term.Terminal, s *api.Schedule) {
	if s.Error != "" {
		ui.Say("warning: schedule %s: %s", s.Name, display.Printable(s.Error))
	}
	for _, slot := range []*api.ScheduleSlot{s.Last, s.LastEnded} {
		if slot != nil && slot.Error != "" {
			ui.Say("warning: schedule %s: job %s %s: %s", s.Name, slot.Job, slot.Outcome, display.Printable(slot.Error))
		}
	}
}

func runSchedule(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	if c.NArg() != 1 {
		return term.Usagef("schedule run needs the NAME of one schedule")
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()
	v, err := cl.RunSchedule(c.Context, c.String("owner"), c.Args().First())
	if err != nil {
		return term.WithNotFoundHint(err, "'workmanager schedule ls' lists the schedules")
	}

	job := wire.JobOf(v)
	if job.Delayed == api.DelayedHeld {
		ui.Say("the job waits for an earlier job of the schedule: workmanager job explain %s", job.ID)
	}

	if format := term.Format(c); format == term.FormatJSON || format == term.FormatJSONL {
		return term.PrintJSON(ui.Stdout, format, job)
	}
	_, err = fmt.Fprintln(ui.Stdout, job.ID)
	return err
}

func removeSchedule(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	if c.NArg() != 1 {
		return term.Usagef("schedule rm needs the NAME of one schedule")
	}
	cl := term.SelectedClient(c, private)
	defer cl.Close()
	name := c.Args().First()
	if err := cl.RemoveSchedule(c.Context, c.String("owner"), name); err != nil {
		return term.WithNotFoundHint(err, "'workmanager schedule ls' lists the schedules")
	}
	if term.Format(c) != term.FormatTable {
		return term.PrintJSON(ui.Stdout, term.Format(c), map[string]string{"removed": name})
	}
	_, err := fmt.Fprintf(ui.Stdout, "Removed schedule %s.\n", name)
	return err
}
