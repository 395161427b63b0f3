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
	"workmanager/jobs/registry"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/client"
)

func ProgramCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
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
					"  workmanager run *.jpg --out 'small/{}' -- resize\n\n" +
					"With --serves, PROGRAM starts handler processes instead. The fleet keeps them running,\n" +
					"without a sandbox, and gives them the jobs of one client. The nodes need --fleet-runs.\n\n" +
					"  workmanager program add app --serves thumbnail,publish --as web --with app -- ./app/start.sh\n\n" +
					"With --wait, the exit code is 0 once the version is ready and no worker takes jobs with an\n" +
					"older one. An empty fleet launches one worker for this. If the version does not start, or\n" +
					"the fleet may not launch, the new registration is removed and the exit code is 1.\n" +
					"A timeout (exit code 7) or Ctrl-C removes nothing.",
				Flags: []cli.Flag{
					&cli.GenericFlag{Name: "with", Value: &term.FileNames{}, Usage: "also upload the file or directory `PATH`, under the same relative path; follows symbolic links, and skips " + strings.Join(skippedNames, ", ") + "; may be repeated"},
					&cli.IntFlag{Name: "cores", Usage: "reserve `N` cores for each job", Value: 1},
					&cli.GenericFlag{Name: "memory", Usage: "reserve `SIZE` of memory for each job, which is also its limit; 'workmanager job ls --sort memory' shows what earlier jobs used", Value: &term.Size{}, DefaultText: "in proportion to --cores"},
					&cli.DurationFlag{Name: "job-timeout", Usage: "stop an attempt after `DURATION`; 0 disables the timeout", DefaultText: "none"},
					&cli.DurationFlag{Name: "expect", Usage: "estimated `DURATION` of a job, used to size the fleet until a job has finished", DefaultText: registry.DefaultExpect.String()},
					&cli.StringSliceFlag{Name: "serves", Usage: "register a handler program for jobs of `KIND`; repeat it, or separate kinds with commas"},
					&cli.StringFlag{Name: "as", Usage: "give the handlers only the jobs of the client `NAME`, and let them act as that client"},
					&cli.IntFlag{Name: "slots", Usage: "handle up to `N` jobs at once on each worker", DefaultText: "one per core"},
					&cli.IntFlag{Name: "per-process", Usage: "send up to `N` jobs at once to each handler process", DefaultText: "1"},
					&cli.GenericFlag{Name: "max-rss", Usage: "replace a handler process between jobs once it uses more than `SIZE` of memory", Value: &term.Size{}, DefaultText: "no limit"},
					&cli.BoolFlag{Name: "wait", Category: term.GroupHandlers, Usage: "wait until the fleet runs this version, and remove it if it does not start", DisableDefaultText: true},
					&cli.DurationFlag{Name: "timeout", Category: term.GroupHandlers, Usage: "with --wait, give up after `DURATION`; 0 disables the timeout", Value: rolloutTimeout},
					term.NodeFlag(), term.DocumentFlag(),
				},
				Action: clientAction(ui, private, programAdd),
			},
			{Name: "ls", Usage: "list the registered programs", Flags: []cli.Flag{term.NodeFlag(), term.ListFlag()}, Action: term.WithoutArgs(clientAction(ui, private, programList))},
			{
				Name: "rm", Usage: "remove one or all versions of a program; its jobs stay queued until it is registered again", ArgsUsage: "NAME[@VERSION]...",
				Flags: []cli.Flag{term.NodeFlag(), term.DocumentFlag()}, Action: clientAction(ui, private, programRemove),
			},
		},
	}
}

func programAdd(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	if c.NArg() < 2 {
		return term.Usagef("add needs a name and a program: workmanager program add resize ./resize")
	}

	kind, in := c.Args().First(), api.Registration{Command: c.Args().Tail(), Expect: c.Duration("expect").Seconds()}
	if _, _, err := registry.SplitProgram("argument", kind); err != nil {
		return term.Usagef("%v", err)
	}
	in.Needs = api.Needs{Cores: c.Int("cores"), Memory: c.Generic("memory").(*term.Size).Bytes, Timeout: c.Duration("job-timeout").Seconds()}

	files, err := collectProgramFiles(c, ui, &in)
	if err != nil {
		return err
	}
	if err := setHandlers(c, &in); err != nil {
		return err
	}

	cl := term.SelectedClient(c, private)
	defer cl.Close()

	var wait *rollout
	if c.Bool("wait") {
		if wait, err = prepareRollout(c.Context, ui, cl); err != nil {
			return err
		}
	}

	var uploaded []string // local paths
	for _, f := range files {
		blob, err := cl.Upload(c.Context, client.File(f.name))
		if err != nil {
			return err
		}
		uploaded = append(uploaded, f.name)
		in.Files = append(in.Files, api.JobFile{Path: f.Path, SHA512: blob.Sum.String(), Executable: f.Executable})
	}

	added, err := cl.AddProgram(c.Context, kind, in)
	if err != nil {
		return err
	}
	for _, warning := range exec.ImageWarnings(c.Args().Get(1), uploaded) {
		ui.Say("warning: %s", warning)
	}

	if wait != nil {
		if err := wait.run(c.Context, added, c.Duration("timeout")); err != nil {
			return err
		}
	}
	return printPrograms(c, ui.Stdout, added)
}

// collectProgramFiles returns the files to upload. If the program is one of them, it sets the program's
// path and architecture in the registration.
func collectProgramFiles(c *cli.Context, ui *term.Terminal, in *api.Registration) ([]programFile, error) {
	var files programFiles
	name := in.Command[0]
	if info := statRegular(name); info != nil || strings.Contains(name, "/") {
		if err := checkRunnable(name, info); err != nil {
			return nil, err
		}
		in.Command[0], in.Arch = filepath.Clean(name), exec.Architecture(name)
		if !filepath.IsLocal(name) {
			in.Command[0] = filepath.Base(name)
		}
		if err := files.add(name, in.Command[0], info.Size(), true); err != nil {
			return nil, err
		}
	} else {
		ui.Say("%s is not a local file, so workers must have it on their PATH", name)
	}

	argFiles := slices.DeleteFunc(slices.Clone(in.Command[1:]), func(word string) bool { return statRegular(word) == nil || !filepath.IsLocal(word) })
	for _, name := range append(argFiles, c.Generic("with").(*term.FileNames).List...) {
		if err := files.addTree(name); err != nil {
			return nil, err
		}
	}

	if names := files.likelySecrets(); len(names) > 0 {
		ui.Say("warning: these files may hold secrets, and every worker, node and backup gets a copy: %s", strings.Join(names, ", "))
	}
	return files.list, nil
}

// setHandlers adds the flags of a handler program to a registration.
func setHandlers(c *cli.Context, in *api.Registration) error {
	kinds, err := term.ServedKinds(c)
	if err != nil {
		return err
	}

	if c.IsSet("timeout") && !c.Bool("wait") {
		return term.Usagef("--timeout needs --wait; --job-timeout limits a job")
	}
	if len(kinds) == 0 {
		for _, flag := range []string{"as", "slots", "per-process", "max-rss", "wait"} {
			if c.IsSet(flag) {
				return term.Usagef("--%s applies only to a handler program: name its kinds with --serves", flag)
			}
		}
		return nil
	}

	if c.String("as") == "" {
		return term.Usagef("--serves needs --as NAME, the client whose jobs the handlers get; 'workmanager token ls' lists the names")
	}
	if c.IsSet("cores") || c.IsSet("memory") {
		return term.Usagef("--cores and --memory do not apply with --serves: size a handler program with --slots and --max-rss")
	}
	if err := term.CheckHandlerLimits(c, "slots"); err != nil {
		return err
	}

	in.Cores, in.Arch = 0, ""
	in.Handlers = api.Handlers{
		Serves: kinds, As: c.String("as"), Slots: c.Int("slots"), PerProcess: c.Int("per-process"), MaxRSS: c.Generic("max-rss").(*term.Size).Bytes,
	}
	return nil
}

func statRegular(name string) os.FileInfo {
	if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
		return info
	}
	return nil
}

// checkRunnable rejects a file that no worker could execute. info is from statRegular.
func checkRunnable(name string, info os.FileInfo) error {
	if info == nil {
		return term.Usagef("%s: not a regular file", name)
	}
	problem, err := exec.StartProblem(name)
	if problem != "" {
		return term.Usagef("%s", problem)
	}
	return err
}

func programList(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl := term.SelectedClient(c, private)
	defer cl.Close()
	all, err := cl.Programs(c.Context)
	if err != nil {
		return err
	}
	for _, p := range all.Programs {
		if p.Problem != "" {
			ui.Say("warning: %s does not run: %s", p.Kind, p.Problem)
		}
	}
	return printPrograms(c, ui.Stdout, all)
}

func programRemove(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	kinds := term.ListArgs(c)
	if len(kinds) == 0 {
		return term.Usagef("rm needs program names; 'workmanager program ls' lists them")
	}
	cl := term.SelectedClient(c, private)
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

	header := []string{"PROGRAM", "DEFAULT", "NEEDS", "ARCH", "SIZE", "ADDED", "BY"}
	hasHandlers := slices.ContainsFunc(l.Programs, func(v api.Program) bool { return len(v.Serves) > 0 })
	if hasHandlers {
		header = append(header, "AS", "SERVES")
	}

	var rows [][]any
	for _, v := range l.Programs {
		needs, newest := jobs.Plural(v.Cores, "core"), ""
		if v.Memory > 0 {
			needs += ", " + humanize.IBytes(uint64(v.Memory))
		}
		if len(v.Serves) > 0 {
			needs = describeSlots(&v.Handlers)
		}
		if v.Default {
			newest = "yes"
		}

		row := []any{v.Kind, newest, needs, cmp.Or(v.Arch, "any"), humanize.IBytes(uint64(v.Bytes)), v.AddedAt.Local().Format(time.DateTime), cmp.Or(v.AddedBy, "-")}
		if hasHandlers {
			row = append(row, cmp.Or(v.As, "-"), cmp.Or(strings.Join(v.Serves, ","), "-"))
		}
		rows = append(rows, row)
	}

	return term.PrintTable(stdout, header, rows)
}

func describeSlots(h *api.Handlers) string {
	if h.Slots == 0 {
		return "1 slot per core"
	}
	return jobs.Plural(h.Slots, "slot")
}
