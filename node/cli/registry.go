package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/run"
	"workmanager/web/api"
	"workmanager/web/client"
)

func (p *program) programCommand() *cli.Command {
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
					&cli.GenericFlag{Name: "with", Value: &fileNames{}, Usage: "also upload `FILE`, under the same relative path; may be repeated"},
					&cli.IntFlag{Name: "cores", Usage: "reserve `N` cores for each job", Value: 1},
					&cli.GenericFlag{Name: "memory", Usage: "reserve `SIZE` of memory for each job, which is also its limit; 'workmanager job ls --sort memory' shows what earlier jobs used", Value: &size{}, DefaultText: "in proportion to --cores"},
					&cli.DurationFlag{Name: "job-timeout", Usage: "stop an attempt after `DURATION`; 0 disables the timeout", DefaultText: "none"},
					&cli.DurationFlag{Name: "expect", Usage: "estimated `DURATION` of a job, used to size the fleet until a job has finished", DefaultText: jobs.DefaultExpect.String()},
					nodeFlag(), documentFlag(),
				},
				Action: p.programAdd,
			},
			{Name: "ls", Usage: "list the registered programs", Flags: []cli.Flag{nodeFlag(), listFlag()}, Action: withoutArgs(p.programList)},
			{
				Name: "rm", Usage: "remove one or all versions of a program; its jobs stay queued until it is registered again", ArgsUsage: "NAME[@VERSION]...",
				Flags: []cli.Flag{nodeFlag(), documentFlag()}, Action: p.programRemove,
			},
		},
	}
}

func (p *program) programAdd(c *cli.Context) error {
	if c.NArg() < 2 {
		return usagef("add needs a name and a program: workmanager program add resize ./resize")
	}
	kind, in := c.Args().First(), api.Registration{Command: c.Args().Tail(), Expect: c.Duration("expect").Seconds()}
	if _, _, err := jobs.SplitProgram("argument", kind); err != nil {
		return usagef("%v", err)
	}
	in.Needs = api.Needs{Cores: c.Int("cores"), Memory: c.Generic("memory").(*size).n, Timeout: c.Duration("job-timeout").Seconds()}
	cl := p.client(c)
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
		if in.Command[0], in.Arch = filepath.Clean(name), exec.Architecture(name); !filepath.IsLocal(name) {
			in.Command[0] = filepath.Base(name)
		}
		if err := upload(name, in.Command[0], true); err != nil {
			return err
		}
	} else {
		p.say("%s is not a local file, so workers must have it on their PATH", name)
	}
	argFiles := slices.DeleteFunc(slices.Clone(in.Command[1:]), func(word string) bool { return statRegular(word) == nil || !filepath.IsLocal(word) })
	for _, name := range append(argFiles, c.Generic("with").(*fileNames).list...) {
		info := statRegular(name)
		if info == nil || !filepath.IsLocal(name) {
			return usagef("--with %s: not a regular file under the current directory", name)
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
		p.say("warning: %s", warning)
	}
	return p.printPrograms(c, added)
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
		return usagef("%s: not a regular file", name)
	}
	problem, err := exec.StartProblem(name)
	if problem != "" {
		return usagef("%s", problem)
	}
	return err
}

func (p *program) programList(c *cli.Context) error {
	cl := p.client(c)
	defer cl.Close()
	all, err := cl.Programs(c.Context)
	if err != nil {
		return err
	}
	return p.printPrograms(c, all)
}

func (p *program) programRemove(c *cli.Context) error {
	kinds := listArgs(c)
	if len(kinds) == 0 {
		return usagef("rm needs program names; 'workmanager program ls' lists them")
	}
	cl := p.client(c)
	defer cl.Close()
	var all api.ProgramList
	for _, kind := range kinds {
		removed, err := cl.RemoveProgram(c.Context, kind)
		if err != nil {
			return withNotFoundHint(err, "'workmanager program ls' lists the programs")
		}
		all.Programs = append(all.Programs, removed.Programs...)
	}
	return p.printPrograms(c, all)
}

func (p *program) printPrograms(c *cli.Context, l api.ProgramList) error {
	switch f := format(c); {
	case f == formatID || f == formatJSONL:
		return printLines(p.stdout, f, l.Programs, func(v api.Program) string { return v.Kind })
	case f != formatTable:
		return p.printJSON(f, l)
	case len(l.Programs) == 0:
		_, err := fmt.Fprintln(p.stdout, "No program is registered.")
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
	return p.printTable([]string{"PROGRAM", "DEFAULT", "NEEDS", "ARCH", "SIZE", "ADDED", "BY"}, rows)
}

// isRegisteredProgram reports whether a run's command names a program stored at the nodes by "program
// add". Such jobs run only on workers, even if a local program has the same name.
func isRegisteredProgram(c *cli.Context, cfg *run.Config) (bool, error) {
	kind := cfg.Kind
	if len(cfg.Command) > 0 {
		if kind = cmp.Or(kind, cfg.Command[0]); kind != cfg.Command[0] {
			return false, nil
		}
	}
	all, err := cfg.Client.Programs(c.Context)
	if jobs.CodeOf(err) == jobs.CodeNoRoute {
		return false, nil
	}
	name, _, _ := strings.Cut(kind, "@")
	return slices.ContainsFunc(all.Programs, func(p api.Program) bool { return p.Name == name }), err
}
