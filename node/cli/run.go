package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/worker"
	"workmanager/node/run"
)

// runGCPercent lets the heap of a run, a few MB, grow fivefold: with thousands of short
// programs a quarter of the time went into collecting it.
const (
	runGCPercent = 400
	runMemory    = 512 << 20 // from here on it is collected as often as needed
	// runAwayRounds makes a run wait for about ten minutes when its node is away, as a
	// worker does.
	runAwayRounds = 125
	// runDiskThreads may wait for the disk without holding up the next program.
	runDiskThreads = 4
	// preparedRunners start while the own node does.
	preparedRunners = 2
)

// runName is the command whose own arguments end at the first "--".
const runName = "run"

func (p *program) runCommand() *cli.Command {
	return &cli.Command{
		Name: runName, Usage: "run a command over files or lines, on all cores, and go on where it was after a crash", ArgsUsage: "[FILE...] -- COMMAND [ARG...]",
		Description: "Runs the command once for each file or line, which is its standard input, and prints the\n" +
			"outputs in their order. With a placeholder in the command the program gets the name\n" +
			"instead, and an empty input: {} the file, {.} without its extension, {/} without its\n" +
			"folder, {//} its folder, {/.} without both, {#} its number.\n\n" +
			"  workmanager run *.wav --out '{.}.mp3' -- ffmpeg -i - -f mp3 -\n" +
			"  seq 1000 | workmanager run --lines -- ./simulate.py --seed {}\n" +
			"  workmanager run *.log -- sh -c 'grep ERROR | sort | uniq -c'\n\n" +
			"No shell is started unless you name one, as in the last line.\n\n" +
			"Nothing has to run before: without --node the jobs are kept by a node of your own in\n" +
			"~/.local/state/workmanager, which nobody else reaches. If the run is interrupted, by\n" +
			"Ctrl-C, a crash or a power cut, the same command in the same folder goes on: what is done\n" +
			"is not done again. Once all outputs were written it begins anew; another --label begins\n" +
			"anew before that, as after a change of the program.\n\n" +
			"With --node and a token, the workers of that node do the jobs, too ('workmanager worker\n" +
			"--programs'): the program, the files that the command names and those of --with travel\n" +
			"along. Everybody who may see the jobs sees the arguments; a secret goes into a variable,\n" +
			"by --env, which only the workers get.\n\n" +
			"Exit code 3: some jobs have failed. The same command tries only those again.",
		Flags: append(progressFlags(),
			&cli.StringFlag{Name: "out", Usage: "write each output to a `FILE`, named with placeholders, and print the names", DefaultText: "print the outputs"},
			&cli.BoolFlag{Name: "lines", Usage: "a job for each line of standard input, or of the files", DisableDefaultText: true},
			&cli.IntFlag{Name: "jobs", Aliases: []string{"j"}, Usage: "run `N` programs at once", DefaultText: "one per CPU"},
			&cli.IntFlag{Name: "retries", Usage: "try a job that fails `N` times more, after 1, 4, 16 s and so on", Value: jobs.DefaultRetries},
			&cli.DurationFlag{Name: "job-timeout", Usage: "end a program after `DURATION`; 0 is never", DefaultText: "never"},
			&cli.GenericFlag{Name: "max-output", Usage: "`SIZE` of one output", Value: &size{1 << 30}},
			&cli.StringFlag{Name: "label", Usage: "tell this run from another of the same command by `TEXT`"},
			&cli.StringFlag{Name: "key", Usage: "never run a job twice under this `KEY`, also after the run is over: for cron"},
			&cli.StringFlag{Name: "kind", Usage: "`NAME` of the kind of the jobs", DefaultText: "that of the program"},
			&cli.IntFlag{Name: "priority", Usage: "`N` from 0 to 9: higher goes first"},
			&cli.IntFlag{Name: "cores", Usage: "each program needs `N` cores", Value: 1},
			&cli.GenericFlag{Name: "memory", Usage: "each program needs `SIZE` of memory", Value: &size{}, DefaultText: "not known"},
			&cli.GenericFlag{Name: "with", Value: &fileNames{}, Usage: "the jobs need `FILE`: it is sent to workers elsewhere, and if it changes they are done anew; may be given more than once", Category: groupElsewhere},
			&cli.StringSliceFlag{Name: "env", Usage: "send the variable `NAME` to them; may be given more than once", Category: groupElsewhere},
			&cli.BoolFlag{Name: "elsewhere", Usage: "compute nothing here; without a command, --kind says what to do", DisableDefaultText: true, Category: groupElsewhere},
			&cli.BoolFlag{Name: "detach", Usage: "submit the jobs, print their IDs and end; the same command collects the outputs", DisableDefaultText: true, Category: groupElsewhere},
			ownNodeFlag(), reportFlag(),
		),
		Action: p.run,
	}
}

// ownNodeFlag is --node of a command that never guesses an address.
func ownNodeFlag() cli.Flag {
	f := nodeFlag().(*cli.StringSliceFlag)
	f.DefaultText = "one of your own"
	return f
}

// run splits its arguments at the "--" that arrange has put there.
func (p *program) run(c *cli.Context) error {
	files, command := splitRun(c.Args().Slice())
	lines, named, elsewhere := c.Bool("lines"), c.IsSet("node") && strings.Join(c.StringSlice("node"), "") != "", c.Bool("elsewhere") || c.Bool("detach")
	elsewhere = elsewhere || named && len(command) == 0 // the workers of its kind know what to do
	switch n, most := c.Int("retries"), c.Generic("max-output").(*size).n; {
	case len(command) == 0 && !(elsewhere && c.String("kind") != ""):
		return usagef("run needs a command behind --: workmanager run *.txt -- wc -w")
	case len(files) == 0 && !lines:
		return usagef("run needs files before the --, or --lines to read lines from standard input")
	case !named && (elsewhere || len(c.StringSlice("env")) > 0):
		return usagef("--elsewhere, --detach and --env are for the workers of a node: name it by --node")
	case n < 0 || n > jobs.MaxRetries:
		return usagef("--retries must be from 0 to %d: %d given", jobs.MaxRetries, n)
	case most < 1 || most > maxOutput:
		return usagef("--max-output must be from 1 byte to %s: %s given", &size{maxOutput}, &size{most})
	case c.Int("priority") < 0 || c.Int("priority") > jobs.MaxPriority:
		return usagef("--priority must be from 0 to %d: %d given", jobs.MaxPriority, c.Int("priority"))
	case c.IsSet("out") && c.String("out") == "":
		return usagef("--out is empty: without it, the outputs go to standard output")
	case c.IsSet("key") && c.String("key") == "":
		return usagef("--key is empty: without it, the run begins anew each time")
	}
	count, err := places(c)
	if err != nil {
		return err
	}
	state, err := stateDir()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(state, 0o700); err != nil {
		return fmt.Errorf("make a folder for what runs have done: %w", err)
	}
	cfg := run.Config{
		State: state, Command: command, Kind: c.String("kind"), Label: c.String("label"), Key: c.String("key"), Out: c.String("out"), Stdout: p.stdout,
		Jobs: count, Retries: c.Int("retries"), Timeout: c.Duration("job-timeout"), Max: c.Generic("max-output").(*size).n,
		Worker: "run-" + nameOf(hostname()), Known: !lines, Priority: c.Int("priority"), Cores: c.Int("cores"), Memory: c.Generic("memory").(*size).n,
		With: c.Generic("with").(*fileNames).list, Env: c.StringSlice("env"), Elsewhere: elsewhere, Detach: c.Bool("detach"),
	}
	if lines {
		cfg.Lists = files
		cfg.Inputs = func(yield func(run.Input) bool) error { return p.eachLine(c.Context, files, yield) }
	} else {
		cfg.Inputs = func(yield func(run.Input) bool) error {
			for i, name := range files {
				if !yield(run.Input{Name: name, N: i + 1}) {
					return nil
				}
			}
			return nil
		}
	}
	if named {
		cfg.Client, cfg.Owner = p.client(c), strings.Join(slices.Sorted(slices.Values(c.StringSlice("node"))), " ")
		// A node that is open to everybody has no workers that run programs.
		cfg.Shared = elsewhere || cfg.Client.Token != ""
		defer cfg.Client.Close()
		if _, err := cfg.Client.Status(c.Context); err != nil { // a wrong address is told at once
			return err
		}
		if cfg.Shared && !elsewhere {
			if cfg.Elsewhere, err = runsRegistered(c, &cfg); err != nil {
				return err
			}
		}
		cfg.Client.AwayRounds = runAwayRounds
		defer cfg.Client.FindPeer(c.Context)()
	} else {
		for range min(cfg.Jobs, preparedRunners) {
			runner := preparedRunner()
			defer runner.Close()
			cfg.Runners = append(cfg.Runners, runner)
		}
		own := newOwnNode(state)
		defer own.close()
		if err := own.start(c.Context); err != nil {
			return err
		}
		cfg.Client, cfg.Inbox = own.client(), filepath.Join(state, ownInbox)
		defer cfg.Client.Close()
	}

	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + runDiskThreads)
	debug.SetGCPercent(runGCPercent)
	debug.SetMemoryLimit(runMemory)
	screen := p.runScreen(c, &cfg, files)
	cfg.Started, cfg.Stopped, cfg.Ended, cfg.Stays = screen.started, screen.stopped, screen.ended, screen.stays
	cfg.Waits, cfg.Sent = screen.waits, screen.sent
	sum, err := run.Run(c.Context, cfg)
	return screen.end(sum, err)
}

func preparedRunner() *command.Runner {
	runner := new(command.Runner)
	runner.Prepare()
	return runner
}

// splitRun returns what is before and behind the "--" that arrange has put there.
func splitRun(args []string) (files, command []string) {
	if at := slices.Index(args, "--"); at >= 0 {
		return args[:at], args[at+1:]
	}
	return args, nil
}

// places returns how many programs run here at once: as many as the machine has cores and
// memory for, unless --jobs says it.
func places(c *cli.Context) (int, error) {
	cores, need := c.Int("cores"), c.Generic("memory").(*size)
	n := c.Int("jobs")
	switch {
	case cores < 1 || cores > maxCores:
		return 0, usagef("--cores must be from 1 to %d: %d given", maxCores, cores)
	case c.IsSet("jobs") && (n < 1 || n > maxCores):
		return 0, usagef("--jobs must be from 1 to %d: %d given", maxCores, n)
	case c.IsSet("jobs") || c.Bool("elsewhere") || c.Bool("detach"):
		return max(n, 1), nil
	case cores > worker.CPUs():
		return 0, usagef("--cores %d: this machine has %d; see --elsewhere", cores, worker.CPUs())
	}
	n = worker.CPUs() / cores
	if most := machineMemory(); need.n > 0 && most > 0 {
		if need.n > most {
			return 0, usagef("--memory %s: this machine has %s; see --elsewhere", need, humanize.IBytes(uint64(most)))
		}
		n = min(n, int(most/need.n))
	}
	return n, nil
}

func hostname() string {
	host, _ := os.Hostname() // "" if it has none
	return host
}

// eachLine calls yield for each line of the files, or of standard input, that is not empty.
func (p *program) eachLine(ctx context.Context, files []string, yield func(run.Input) bool) error {
	n := 0
	read := func(r io.Reader) (more bool, err error) {
		in := bufio.NewReaderSize(r, 64<<10)
		head, _ := in.Peek(2) // no more: a short first line must not wait for the second
		if string(head) == "\xEF\xBB" {
			head, _ = in.Peek(3) // an error comes again
		}
		if jobs.UTF16(head) != nil { // what '>' writes in PowerShell
			all, err := io.ReadAll(in)
			if err != nil {
				return false, err
			}
			in = bufio.NewReader(strings.NewReader(string(jobs.Text(all))))
		} else if string(head) == "\xEF\xBB\xBF" {
			_, _ = in.Discard(3) // they are there
		}
		for {
			line, err := in.ReadString('\n')
			if line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r"); line != "" {
				n++
				if strings.Contains(line, "\x00") {
					return false, fmt.Errorf("line %d has a zero byte: is that text?", n)
				}
				if !yield(run.Input{Name: line, Line: true, N: n}) {
					return false, nil
				}
			}
			if errors.Is(err, io.EOF) {
				return true, nil
			}
			if err != nil {
				return false, err
			}
		}
	}
	if len(files) == 0 {
		_, err := read(&untilDone{ctx: ctx, r: p.stdin})
		return err
	}
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			return fmt.Errorf("read the lines: %w", err)
		}
		more, err := read(f)
		_ = f.Close() // it was only read
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// untilDone reads until ctx is done, also while nobody writes: a read of a terminal cannot
// be ended, so it is left behind.
type untilDone struct {
	ctx context.Context //nolint:containedctx // of the one reader
	r   io.Reader
}

func (u *untilDone) Read(p []byte) (int, error) {
	type result struct {
		b   []byte
		err error
	}
	got := make(chan result, 1)
	go func() {
		b := make([]byte, len(p))
		n, err := u.r.Read(b)
		got <- result{b[:n], err}
	}()
	select {
	case r := <-got:
		return copy(p, r.b), r.err
	case <-u.ctx.Done():
		return 0, context.Cause(u.ctx)
	}
}
