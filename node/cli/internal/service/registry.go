package service

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/client"
)

func ProgramCommand(ui *term.Terminal, own PrivateNode) *cli.Command {
	return &cli.Command{
		Name:  "program",
		Usage: "manage the registered programs that workers run for all clients",
		Subcommands: []*cli.Command{
			{
				Name: "add", Usage: "register a version of a program (operators only)", ArgsUsage: "NAME[@VERSION] PROGRAM [-- ARG...]",
				Description: "PROGRAM is a local file, which is uploaded, or a command on the workers' PATH. It reads\n" +
					"the job's input from stdin and has no network access. The job's arguments are appended\n" +
					"to ARG. VERSION defaults to the next number. Jobs without a version use the newest.\n\n" +
					"  workmanager program add resize ./resize --with palette.icc --expect 3s\n" +
					"  workmanager run *.jpg --out 'small/{}' -- resize",
				Flags: []cli.Flag{
					&cli.GenericFlag{Name: "with", Value: &term.FileNames{}, Usage: "also upload `FILE`, under the same relative path; may be repeated"},
					&cli.IntFlag{Name: "cores", Usage: "reserve `N` cores for each job", Value: 1},
					&cli.GenericFlag{Name: "memory", Usage: "reserve `SIZE` of memory for each job, which is also its limit; 'workmanager job ls --sort memory' shows what earlier jobs used", Value: &term.Size{}, DefaultText: "in proportion to --cores"},
					&cli.DurationFlag{Name: "job-timeout", Usage: "stop an attempt after `DURATION`; 0 disables the timeout", DefaultText: "none"},
					&cli.DurationFlag{Name: "expect", Usage: "estimated `DURATION` of a job, used to size the fleet until a job has finished", DefaultText: jobs.DefaultExpect.String()},
					term.NodeFlag(), term.DocumentFlag(),
				},
				Action: clientAction(ui, own, programAdd),
			},
			{Name: "ls", Usage: "list the registered programs", Flags: []cli.Flag{term.NodeFlag(), term.ListFlag()}, Action: term.WithoutArgs(clientAction(ui, own, programList))},
			{
				Name: "rm", Usage: "remove one or all versions of a program; its jobs stay queued until it is registered again", ArgsUsage: "NAME[@VERSION]...",
				Flags: []cli.Flag{term.NodeFlag(), term.DocumentFlag()}, Action: clientAction(ui, own, programRemove),
			},
		},
	}
}

func programAdd(c *cli.Context, ui *term.Terminal, own PrivateNode) error {
	if c.NArg() < 2 {
		return term.Usagef("add needs a name and a program: workmanager program add resize ./resize")
	}
	kind, in := c.Args().First(), api.Registration{Command: c.Args().Tail(), Expect: c.Duration("expect").Seconds()}
	if _, _, err := jobs.SplitProgram("argument", kind); err != nil {
		return term.Usagef("%v", err)
	}
	in.Needs = api.Needs{Cores: c.Int("cores"), Memory: c.Generic("memory").(*term.Size).Bytes, Timeout: c.Duration("job-timeout").Seconds()}
	cl := newClient(c, own)
	defer cl.Close()
	var uploaded []string // local paths
	upload := func(name, path string, executable bool) error {
		if slices.ContainsFunc(in.Files, func(f api.JobFile) bool { return f.Path == path }) {
			return nil
		}
		blob, err := cl.Upload(c.Context, client.File(name))
		uploaded = append(uploaded, name)
		in.Files = append(in.Files, api.JobFile{Path: path, SHA512: blob.Sum.String(), Executable: executable})
		return err
	}
	if name := in.Command[0]; statRegular(name) != nil || strings.Contains(name, "/") {
		if err := checkRunnable(name); err != nil {
			return err
		}
		in.Command[0], in.Arch = filepath.Clean(name), exec.Architecture(name)
		if !filepath.IsLocal(name) {
			in.Command[0] = filepath.Base(name)
		}
		if err := upload(name, in.Command[0], true); err != nil {
			return err
		}
	} else {
		ui.Say("%s is not a local file, so workers must have it on their PATH", name)
	}
	argFiles := slices.DeleteFunc(slices.Clone(in.Command[1:]), func(word string) bool { return statRegular(word) == nil || !filepath.IsLocal(word) })
	for _, name := range append(argFiles, c.Generic("with").(*term.FileNames).List...) {
		info := statRegular(name)
		if info == nil || !filepath.IsLocal(name) {
			return term.Usagef("--with %s: not a regular file under the current directory", name)
		}
		if err := upload(name, filepath.Clean(name), info.Mode()&0o111 != 0); err != nil {
			return err
		}
	}
	added, err := cl.AddProgram(c.Context, kind, in)
	if err != nil {
		return err
	}
	for _, warning := range exec.ImageWarnings(c.Args().Get(1), uploaded) {
		ui.Say("warning: %s", warning)
	}
	return printPrograms(c, ui.Stdout, added)
}

func statRegular(name string) os.FileInfo {
	if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
		return info
	}
	return nil
}

// checkRunnable rejects a file that no worker could execute.
func checkRunnable(name string) error {
	if statRegular(name) == nil {
		return term.Usagef("%s: not a regular file", name)
	}
	problem, err := exec.StartProblem(name)
	if problem != "" {
		return term.Usagef("%s", problem)
	}
	return err
}

func programList(c *cli.Context, ui *term.Terminal, own PrivateNode) error {
	cl := newClient(c, own)
	defer cl.Close()
	all, err := cl.Programs(c.Context)
	if err != nil {
		return err
	}
	return printPrograms(c, ui.Stdout, all)
}

func programRemove(c *cli.Context, ui *term.Terminal, own PrivateNode) error {
	kinds := listArgs(c)
	if len(kinds) == 0 {
		return term.Usagef("rm needs program names; 'workmanager program ls' lists them")
	}
	cl := newClient(c, own)
	defer cl.Close()
	var all api.ProgramList
	for _, kind := range kinds {
		removed, err := cl.RemoveProgram(c.Context, kind)
		if err != nil {
			return term.WithNotFoundHint(err, "'workmanager program ls' lists the programs")
		}
		all.Programs = append(all.Programs, removed.Programs...)
	}
	return printPrograms(c, ui.Stdout, all)
}

func printPrograms(c *cli.Context, stdout io.Writer, l api.ProgramList) error {
	switch f := term.Format(c); {
	case f == term.FormatID || f == term.FormatJSONL:
		return term.PrintLines(stdout, f, l.Programs, func(v api.Program) string { return v.Kind })
	case f != term.FormatTable:
		return term.PrintJSON(stdout, f, l)
	case len(l.Programs) == 0:
		_, err := fmt.Fprintln(stdout, "No program is registered.")
		return err
	}
	var rows [][]any
	for _, v := range l.Programs {
		needs, newest := jobs.Plural(v.Cores, "core"), ""
		if v.Memory > 0 {
			needs += ", " + humanize.IBytes(uint64(v.Memory))
		}
		if v.Default {
			newest = "yes"
		}
		rows = append(rows, []any{v.Kind, newest, needs, cmp.Or(v.Arch, "any"), humanize.IBytes(uint64(v.Bytes)), v.AddedAt.Local().Format(time.DateTime), cmp.Or(v.AddedBy, "-")})
	}
	return term.PrintTable(stdout, []string{"PROGRAM", "DEFAULT", "NEEDS", "ARCH", "SIZE", "ADDED", "BY"}, rows)
}
