package run

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/legacy"
	"workmanager/node/runner/own/private"
	"workmanager/node/runner/shared"
	"workmanager/node/runner/template"
	"workmanager/web/client"
)

// shortRunIDLength is the length of the IDs that "runs" prints.
const shortRunIDLength = 8

func RunsCommand(ui *term.Terminal, privateNode *PrivateNode) *cli.Command {
	flags := func(usage string) []cli.Flag {
		return []cli.Flag{&cli.BoolFlag{Name: "finished", Usage: usage}, term.ReportFlag()}
	}
	const listUsage = "list the history: finished runs and their size"
	list := &cli.Command{Name: "ls", Usage: "list unfinished runs (the default)", Flags: flags(listUsage), Action: term.WithoutArgs(ui.Action(listRuns))}

	return &cli.Command{
		Name: "runs", Usage: "list or remove your unfinished runs, or the history",
		Description: "A run is unfinished until all its jobs have succeeded. Repeat its command in its\n" +
			"directory to resume it. DISK is the size of its journal and its stored outputs.\n" +
			"The history keeps the arguments of finished runs for 30 days, and their small\n" +
			"outputs for 7 days.",
		Flags:  flags(listUsage),
		Action: term.WithoutArgs(ui.Action(listRuns)),
		Subcommands: []*cli.Command{list, {
			Name: "rm", Usage: "remove unfinished runs and their stored outputs", ArgsUsage: "ID...",
			Description: "Repeating a removed run's command starts over. Files written by its jobs are kept.\n" +
				"The results of a --key stay, also with --finished, since no job of a key runs twice.",
			Flags:  flags("remove the whole history instead, with its arguments and outputs"),
			Action: func(c *cli.Context) error { return removeRuns(c, ui, privateNode) },
		}},
	}
}

// runRow is one row of "runs". Node is empty for a local run.
type runRow struct {
	ID        string    `json:"id"`
	Run       string    `json:"run,omitempty"` // the name at the node: the label or program, "~" and a hash
	StartedAt time.Time `json:"started_at"`
	Dir       string    `json:"dir,omitempty"`
	Command   []string  `json:"command,omitempty"`
	Node      string    `json:"node,omitempty"`
	Key       string    `json:"key,omitempty"`
	Done      int       `json:"done"`
	Failed    int       `json:"failed"`
	CutOff    int       `json:"cut_off"` // jobs whose programs were interrupted
	DiskBytes int64     `json:"disk_bytes"`
	PID       int       `json:"pid,omitempty"` // while the run is active

	info journal.Info
}

// wantsHistory reports whether --finished was given, either before or after the subcommand.
func wantsHistory(c *cli.Context) bool {
	return slices.ContainsFunc(c.Lineage(), func(c *cli.Context) bool { return c.Bool("finished") })
}

// readRuns returns the state directory, and its unfinished runs or with --finished its history.
func readRuns(c *cli.Context, ui *term.Terminal) (dir string, runs []runRow, err error) {
	if dir, err = private.StateDir(); err != nil {
		return "", nil, err
	}

	notice := func(text string) {
		if term.Format(c) == term.FormatTable {
			ui.Say("%s", display.Printable(text))
		}
	}
	if err := legacy.Import(c.Context, dir, "", notice); err != nil {
		return "", nil, err
	}

	list := journal.List
	if wantsHistory(c) {
		list = journal.ListHistory
	}
	infos, err := list(dir)

	runs = make([]runRow, len(infos))
	for i, info := range infos {
		inv := info.Invocation
		runs[i] = runRow{
			ID: info.ID[:min(len(info.ID), shortRunIDLength)], Run: inv.Tag, StartedAt: info.Began, Dir: string(inv.Dir), Node: inv.Node, Key: inv.Key,
			Done: info.Done, Failed: info.Failed, CutOff: info.CutOff, DiskBytes: info.Bytes, PID: info.PID, info: info,
		}
		for _, word := range inv.Command {
			runs[i].Command = append(runs[i].Command, string(word))
		}
	}
	return dir, runs, err
}

func withPrivateNode(c *cli.Context, privateNode *PrivateNode, dir string, f func(*client.Client) error) error {
	cl, err := privateNode.start(c, dir)
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(cl)
}

func listRuns(c *cli.Context, ui *term.Terminal) error {
	dir, runs, err := readRuns(c, ui)
	switch f := term.Format(c); {
	case err != nil:
		return err
	case f == term.FormatJSON:
		return term.PrintJSON(ui.Stdout, f, map[string][]runRow{"runs": runs})
	case f == term.FormatJSONL:
		return term.PrintLines(ui.Stdout, f, runs, nil)
	case wantsHistory(c):
		return printHistory(ui.Stdout, dir, runs)
	case len(runs) == 0:
		_, err = fmt.Fprintln(ui.Stdout, "No unfinished runs.")
		return err
	}
	return printRuns(ui.Stdout, runs, "stopped")
}

func printHistory(stdout io.Writer, dir string, runs []runRow) error {
	summary := "No finished runs."
	if len(runs) > 0 {
		if err := printRuns(stdout, runs, "finished"); err != nil {
			return err
		}
		summary = fmt.Sprintf("\nThe history has %s.", describeHistory(runs))
	}
	if size := private.DatabaseSize(dir); size > 0 {
		summary += fmt.Sprintf(" The private node, which has a copy and the history of earlier releases, takes %s.", humanize.IBytes(uint64(size)))
	}
	_, err := fmt.Fprintln(stdout, summary)
	return err
}

// describeHistory returns the number and the size of runs.
func describeHistory(runs []runRow) string {
	var size int64
	for _, r := range runs {
		size += r.DiskBytes
	}
	return fmt.Sprintf("%s (%s)", jobs.Plural(len(runs), "run"), humanize.IBytes(uint64(size)))
}

// printRuns prints the table of runs. idleState is the state of those that are not running.
func printRuns(stdout io.Writer, runs []runRow, idleState string) error {
	var rows [][]any
	for _, r := range runs {
		state, dir := idleState, cmp.Or(r.Dir, "-")
		if r.PID != 0 {
			state = fmt.Sprintf("running (pid %d)", r.PID)
		}
		if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(dir+"/", home+"/") {
			dir = "~" + dir[len(home):]
		}
		rows = append(rows, []any{
			r.ID, display.Duration(max(time.Since(r.StartedAt), time.Second).Round(time.Second)), state, jobs.Commas(int64(r.Done)), jobs.Commas(int64(r.Failed)),
			humanize.IBytes(uint64(r.DiskBytes)), display.Printable(dir), display.Printable(cmp.Or(template.Join(r.Command), r.Run, "-")),
		})
	}
	return term.PrintTable(stdout, []string{"ID", "AGE", "STATE", "DONE", "FAILED", "DISK", "DIRECTORY", "COMMAND"}, rows)
}

func removeRuns(c *cli.Context, ui *term.Terminal, privateNode *PrivateNode) error {
	switch {
	case wantsHistory(c) && c.NArg() > 0:
		return term.Usagef("rm --finished removes the whole history, and takes no run IDs")
	case !wantsHistory(c) && c.NArg() == 0:
		return term.Usagef("rm needs run IDs; 'workmanager runs' lists them")
	}

	dir, runs, err := readRuns(c, ui)
	if err != nil {
		return err
	}
	if wantsHistory(c) {
		return removeHistory(c, ui, privateNode, dir, runs)
	}

	var removed []runRow
	for _, id := range c.Args().Slice() {
		matches := slices.DeleteFunc(slices.Clone(runs), func(r runRow) bool {
			isMatch := strings.HasPrefix(r.info.ID, strings.ToLower(id)) || r.Run == id || strings.HasPrefix(r.Run, id+"~")
			return id == "" || !isMatch
		})
		if len(matches) > 1 {
			return term.Usagef("%q matches %d runs; give an ID from 'workmanager runs'", id, len(matches))
		}
		if len(matches) == 0 {
			return &term.Failure{Exit: term.ExitNotFound, Code: string(jobs.CodeNotFound), Err: fmt.Errorf("no unfinished run has the ID %q", id), Hint: "'workmanager runs' lists them"}
		}

		if err := removeRun(c, ui, privateNode, dir, matches[0]); err != nil {
			return err
		}
		removed = append(removed, matches[0])
	}

	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, map[string][]runRow{"runs": removed})
	}
	return nil
}

func removeRun(c *cli.Context, ui *term.Terminal, privateNode *PrivateNode, dir string, r runRow) error {
	how := journal.KeepRecords
	// Keep no history for a run whose jobs are at a node. An empty r.Run marks such a run that was imported from
	// 0.3.0 or earlier.
	if r.Node != "" || r.Run == "" || dropsHistory() {
		how = journal.KeepNothing
	}
	if err := r.info.Remove(how); err != nil {
		return err
	}

	if dropsHistory() {
		if err := journal.EraseAttempts(dir, journal.RetiredFrom(dir, r.info.Segments[0].Scope)); err != nil {
			return err
		}
	}

	switch {
	case r.Key != "":
		ui.Say("removed run %s; its jobs stay at the node, since no job runs twice under --key %s", r.ID, template.Quote(r.Key))
	case r.Node != "":
		ui.Say("removed run %s; to delete its jobs at the node: workmanager job cancel --purge --run %s --node %s", r.ID, template.Quote(r.Run), strings.Fields(r.Node)[0])
	case r.Run != "" && slices.ContainsFunc(r.info.Segments, isImported) && private.HasDatabase(dir): // the database holds outputs stored up to 0.3.0
		return withPrivateNode(c, privateNode, dir, func(cl *client.Client) error { return shared.NewNode(cl).DropJobs(c.Context, r.Run) })
	}
	return nil
}

func isImported(s *journal.Segment) bool { return s.Invocation.IsImported }

// removeHistory deletes the finished runs.
func removeHistory(c *cli.Context, ui *term.Terminal, privateNode *PrivateNode, dir string, runs []runRow) error {
	// List the segments again, because the argument runs omits damaged ones.
	segments, err := journal.ScopeSegments(dir, "")
	if err != nil {
		return err
	}
	for _, s := range segments {
		if err := s.Remove(); err != nil {
			return fmt.Errorf("remove the history: %w", err)
		}
	}

	if err := journal.EraseAttempts(dir, journal.RetiredFrom(dir, "")); err != nil {
		return fmt.Errorf("remove the history: %w", err)
	}
	if err := removeIndexedHistory(c, privateNode, dir); err != nil {
		return fmt.Errorf("remove the history from the private node: %w", err)
	}

	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, map[string][]runRow{"runs": runs})
	}

	removed := describeHistory(runs)
	if private.HasDatabase(dir) {
		removed += ", and all other history in the private node"
	}
	ui.Say("removed the history of %s; unfinished runs stay, and so do the results of a --key until it has been unused for 30 days", removed)
	return nil
}

// removeIndexedHistory erases the jobs of removed segments, and the history stored up to 0.3.0, from the private node.
func removeIndexedHistory(c *cli.Context, privateNode *PrivateNode, dir string) error {
	if !private.HasDatabase(dir) {
		return nil
	}
	node := privateNode.open(c, dir)
	if err := node.CatchUp(c.Context); err != nil {
		return err
	}
	err := withPrivateNode(c, privateNode, dir, func(cl *client.Client) error { return legacy.PurgeHistory(c.Context, dir, cl) })
	if err != nil {
		return err
	}
	// Restart the node, because it shrinks its database at startup.
	node.Suspend()
	return node.Resume(c.Context)
}
