package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/display"
	"workmanager/node/internal/legacy"
	"workmanager/node/private"
	"workmanager/node/run"
	"workmanager/node/run/template"
	"workmanager/web/api"
	"workmanager/web/client"
)

// shortRunID is the length of the IDs that "runs" prints.
const shortRunID = 8

func (p *program) runsCommand() *cli.Command {
	list := &cli.Command{Name: "ls", Usage: "list unfinished runs (the default)", Flags: []cli.Flag{reportFlag()}, Action: withoutArgs(p.listRuns)}
	return &cli.Command{
		Name: "runs", Usage: "list or remove your unfinished runs",
		Description: "A run is unfinished until all its jobs have succeeded. Repeat its command in its\n" +
			"directory to resume it. DISK is the size of its journal and its stored outputs.",
		Flags:  []cli.Flag{reportFlag()},
		Action: withoutArgs(p.listRuns),
		Subcommands: []*cli.Command{list, {
			Name: "rm", Usage: "remove unfinished runs and their stored outputs", ArgsUsage: "ID...",
			Description: "Repeating a removed run's command starts over. Files written by its jobs are kept.",
			Flags:       []cli.Flag{reportFlag()},
			Action:      p.removeRuns,
		}},
	}
}

// unfinishedRun is one row of "runs": an interrupted, failed or active "workmanager run", as recorded in a
// journal (a log of progress) on this machine. Without Node, the jobs are at the private node,
// a local node that "workmanager run" starts for one user.
type unfinishedRun struct {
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

	info legacy.Info
}

func (p *program) unfinishedRuns(c *cli.Context) (dir string, runs []unfinishedRun, err error) {
	if dir, err = private.StateDir(); err != nil {
		return "", nil, err
	}
	infos, err := legacy.List(dir)
	runs = make([]unfinishedRun, len(infos))
	for i, info := range infos {
		runs[i] = unfinishedRun{
			ID: info.ID[:shortRunID], StartedAt: info.Began, Done: info.Done, Failed: info.Failed, CutOff: info.CutOff, DiskBytes: info.Bytes, PID: info.PID, info: info,
		}
		if r, inv := &runs[i], info.Invocation; inv != nil {
			r.Run, r.Dir, r.Node, r.Key = inv.Tag, string(inv.Dir), inv.Node, inv.Key
			for _, word := range inv.Command {
				r.Command = append(r.Command, string(word))
			}
		}
	}
	if err != nil || !slices.ContainsFunc(runs, func(r unfinishedRun) bool { return r.Run == "" }) {
		return dir, runs, err
	}
	// Runs started by a release without journals are described only at the node, which knows
	// the names of their programs (kinds).
	return dir, runs, p.withPrivateNode(c, dir, func(cl *client.Client) error {
		list, err := cl.Runs(c.Context, api.JobFilter{}, maxRunsListed)
		for i := range runs {
			r := &runs[i]
			at := slices.IndexFunc(list.Runs, func(known api.Run) bool { return run.IsTagOf(known.Run, r.info.Name) })
			if r.Run == "" && at >= 0 {
				known := list.Runs[at]
				r.Run, r.Command, r.StartedAt = known.Run, known.Kinds, known.StartedAt
				r.Done, r.Failed, r.DiskBytes = int(known.Totals.Completed), int(known.Totals.Failed), r.DiskBytes+known.OutputBytes
			}
		}
		return err
	})
}

const maxRunsListed = 200

func (p *program) withPrivateNode(c *cli.Context, dir string, f func(*client.Client) error) error {
	cl, err := p.startPrivateNode(c, dir)
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(cl)
}

func (p *program) listRuns(c *cli.Context) error {
	_, runs, err := p.unfinishedRuns(c)
	switch f := format(c); {
	case err != nil:
		return err
	case f == formatJSON:
		return p.printJSON(f, map[string][]unfinishedRun{"runs": runs})
	case f == formatJSONL:
		return printLines(p.stdout, f, runs, nil)
	case len(runs) == 0:
		_, err = fmt.Fprintln(p.stdout, "No unfinished runs.")
		return err
	}
	var rows [][]any
	for _, r := range runs {
		state, dir := "stopped", cmp.Or(r.Dir, "-")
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
	return p.printTable([]string{"ID", "AGE", "STATE", "DONE", "FAILED", "DISK", "DIRECTORY", "COMMAND"}, rows)
}

func (p *program) removeRuns(c *cli.Context) error {
	if c.NArg() == 0 {
		return usagef("rm needs run IDs; 'workmanager runs' lists them")
	}
	dir, runs, err := p.unfinishedRuns(c)
	if err != nil {
		return err
	}
	var removed []unfinishedRun
	for _, id := range c.Args().Slice() {
		matches := slices.DeleteFunc(slices.Clone(runs), func(r unfinishedRun) bool {
			return id == "" || !strings.HasPrefix(r.info.ID, strings.ToLower(id)) && r.Run != id && !strings.HasPrefix(r.Run, id+"~")
		})
		if len(matches) > 1 {
			return usagef("%q matches %d runs; give an ID from 'workmanager runs'", id, len(matches))
		}
		if len(matches) == 0 {
			return &failure{exit: exitNotFound, code: string(jobs.CodeNotFound), err: fmt.Errorf("no unfinished run has the ID %q", id), hint: "'workmanager runs' lists them"}
		}
		if err := p.removeRun(c, dir, matches[0]); err != nil {
			return err
		}
		removed = append(removed, matches[0])
	}
	if f := format(c); f != formatTable {
		return p.printJSON(f, map[string][]unfinishedRun{"runs": removed})
	}
	return nil
}

func (p *program) removeRun(c *cli.Context, dir string, r unfinishedRun) error {
	// On NFS, the run may be active on another machine. Starting the private node first waits until no
	// other machine owns the state directory.
	if r.Node == "" && r.PID == 0 {
		if _, err := p.startPrivateNode(c, dir); err != nil {
			return err
		}
	}
	if err := legacy.Remove(dir, r.info); err != nil {
		return err
	}
	switch {
	case r.Key != "":
		p.say("removed run %s; its jobs stay at the node, since no job runs twice under --key %s", r.ID, template.Quote(r.Key))
	case r.Node != "":
		p.say("removed run %s; to delete its jobs at the node: workmanager job cancel --purge --run %s --node %s", r.ID, template.Quote(r.Run), strings.Fields(r.Node)[0])
	case r.Run != "":
		return p.withPrivateNode(c, dir, func(cl *client.Client) error { return run.DropJobs(c.Context, cl, r.Run, true) })
	}
	return nil
}
