package tools

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/hash/hashchain"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/tools/bench"
)

func BenchCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:  "bench",
		Usage: "measure this machine",
		Subcommands: []*cli.Command{
			benchHashCommand(ui),
			benchQueueCommand(ui),
			benchProgramsCommand(ui),
			benchSmallCommand(ui),
			benchBareCommand(),
		},
	}
}

func benchHashCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:  "hash",
		Usage: "measure the hash kernels against Go's crypto/sha512, on one core",
		Description: "Measures CPU time of one thread. Each repetition times every kernel in turn, so that\n" +
			"changes of the clock rate affect all alike. RATIO compares with v = sha512.Sum512(v[:])\n" +
			"in the same repetition. A step is one hash of every chain. NS/HASH is the median, then the\n" +
			"minimum and the 10th and 90th percentiles.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "repetitions", Usage: "`N` repetitions of each measurement, about 10 ms each", Value: 200},
			&cli.StringSliceFlag{Name: "kernels", Usage: "measure only these `KERNELS`", DefaultText: "all supported kernels"},
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(ui.Action(benchHash)),
	}
}

func benchHash(c *cli.Context, ui *term.Terminal) error {
	if c.Int("repetitions") == 0 {
		return term.Usagef("--repetitions must be at least 1: 0 given")
	}

	if screen.IsTerminal(ui.Stderr) {
		ui.Say("measuring; keep the machine idle")
	}
	only := c.StringSlice("kernels")
	for _, name := range only {
		if !slices.ContainsFunc(hashchain.Kernels(), func(k hashchain.Kernel) bool { return k.Name == name && k.Available }) {
			return term.Usagef("--kernels: this machine cannot run %q", name)
		}
	}

	results, err := bench.Hash(c.Context, c.Int("repetitions"), only...)
	if err != nil {
		return err
	}

	mc := bench.ThisMachine()
	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, map[string]any{"machine": mc, "results": results})
	}

	rows := make([][]any, len(results))
	for i, m := range results {
		comparison, iterations := "", ""
		if m.OfKernel > 0 {
			comparison = fmt.Sprintf("%.1f%% of its kernel", 100*m.OfKernel)
		}
		if m.OfOne > 0 {
			comparison = fmt.Sprintf("%.2fx one core", m.OfOne)
		}
		if m.Iterations > 0 {
			iterations = fmt.Sprint(m.Iterations)
		}
		rows[i] = []any{m.Name, m.Kernel, m.Chains, iterations, fmt.Sprintf("%.0f", m.Step), fmt.Sprintf("%.1f", m.Nanoseconds),
			fmt.Sprintf("%.1f", m.Least), fmt.Sprintf("%.1f-%.1f", m.P10, m.P90), fmt.Sprintf("%.0f", m.Cycles), display.Number(m.Rate), fmt.Sprintf("%.2fx", m.Ratio), comparison}
	}

	fmt.Fprintf(ui.Stdout, "%s/%s, %d CPUs, %s; workmanager bench hash --repetitions %d\n", mc.OS, mc.Arch, mc.CPUs, mc.Go, results[0].Repetitions)
	fmt.Fprintf(ui.Stdout, "GOAMD64=%s, built from %s\n", cmp.Or(mc.GOAMD64, "none"), cmp.Or(mc.Revision, "an unknown commit"))
	fmt.Fprintf(ui.Stdout, "%s; features: %s\n", cmp.Or(mc.CPU, "CPU unknown"), cmp.Or(strings.Join(mc.Features, " "), "none used by a kernel"))
	for _, k := range hashchain.Kernels() {
		if !k.Available {
			fmt.Fprintf(ui.Stdout, "not measured: %s, %d lanes: not supported by this CPU\n", k.Name, k.Lanes)
		}
	}

	return term.PrintTable(ui.Stdout, []string{"NAME", "KERNEL", "CHAINS", "ITERATIONS", "NS/STEP", "NS/HASH", "MIN", "P10-P90", "CYCLES", "HASH/S", "RATIO", ""}, rows)
}

func benchQueueCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:  "queue",
		Usage: "measure a node on this machine, with real sockets and the real disk",
		Description: "Starts nodes as separate processes in a temporary directory and generates load\n" +
			"on the same cores. Each figure is compared with a baseline (an empty HTTP handler,\n" +
			"SQLite alone or SHA-512 alone) taken before and after each load. Values are medians of\n" +
			"three. Takes about three minutes.",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "lasting", Usage: "`DURATION` of each load", Value: 4 * time.Second},
			&cli.IntFlag{Name: "connections", Usage: "generate load over `N` connections", Value: 64},
			&cli.IntFlag{Name: "jobs", Usage: "`N` jobs per batch", Value: 200_000},
			&cli.IntFlag{Name: "waiting", Usage: "`N` waiting jobs for the memory figures; 0 skips them", Value: 1_000_000},
			&cli.GenericFlag{Name: "generator", Usage: "`NAME`: auto, wrk, go; auto is wrk if it is installed", Value: &term.Choice{Value: "auto", Of: []string{"auto", "wrk", "go"}}},
			&cli.StringSliceFlag{Name: "only", Usage: "measure only `PART`: enqueue, batch, tiny, remote, large, idle, waiting; repeatable"},
			&cli.StringFlag{Name: "dir", Usage: "create the databases in `DIR`, on the disk to be measured", Value: os.TempDir(), DefaultText: "$TMPDIR, or /tmp"},
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(ui.Action(benchQueue)),
	}
}

// benchBareCommand returns the hidden command that "bench queue" starts as its baseline: a server with an empty handler.
func benchBareCommand() *cli.Command {
	return &cli.Command{
		Name:   "bare",
		Hidden: true,
		Flags:  []cli.Flag{&cli.StringFlag{Name: "listen", Required: true}},
		Action: func(c *cli.Context) error { return bench.ServeBare(c.Context, c.String("listen")) },
	}
}

func benchQueue(c *cli.Context, ui *term.Terminal) error {
	figures, err := bench.Queue(c.Context, bench.Config{
		Dir: c.String("dir"), Duration: c.Duration("lasting"), Generator: c.Generic("generator").(*term.Choice).Value,
		Connections: c.Int("connections"), Jobs: c.Int("jobs"), Waiting: c.Int("waiting"), Only: c.StringSlice("only"),
		OnPart: func(name string) { printPartName(ui, name) },
	})
	if err != nil {
		return err
	}
	return printFigures(c, ui.Stdout, figures)
}

func benchProgramsCommand(ui *term.Terminal) *cli.Command {
	description := "Starts runs, nodes and workers as separate processes in a temporary directory, and\n" +
		"compares them with xargs, and with GNU parallel if that is installed. CPU time includes\n" +
		"the programs; memory does not. Simulated slots lease jobs over HTTPS and start no\n" +
		"program. Takes about three minutes. The parts, with their sizes at --scale 1:\n"
	return benchPartsCommand(ui, "programs", "measure program jobs on this machine, beside xargs", description, bench.ProgramParts)
}

func benchSmallCommand(ui *term.Terminal) *cli.Command {
	description := "Measures the queue as an application uses it: distinct JSON inputs of 200 bytes, empty\n" +
		"outputs, and plain HTTP without keys. Each part starts new nodes as separate processes in a\n" +
		"temporary directory. Takes about six minutes. The parts, with their sizes at --scale 1:\n"
	return benchPartsCommand(ui, "small", "measure small jobs on one node and on a pair", description, bench.SmallParts())
}

// benchPartsCommand returns a command that runs the given parts of a benchmark. Its help lists them after the description.
func benchPartsCommand(ui *term.Terminal, name, usage, description string, parts []bench.Part) *cli.Command {
	width := 0
	for _, part := range parts {
		width = max(width, len(part.Name)+1)
	}
	for _, part := range parts {
		description += fmt.Sprintf("\n  %-*s %s", width, part.Name, part.Summary)
	}

	return &cli.Command{
		Name:        name,
		Usage:       usage,
		Description: description,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "only", Usage: "measure only `PART`; repeatable"},
			&cli.Float64Flag{Name: "scale", Usage: "multiply the sizes by `FACTOR`", Value: 1},
			&cli.StringFlag{Name: "binary", Usage: "measure the build of workmanager in `FILE`", DefaultText: "this one"},
			&cli.StringFlag{Name: "dir", Usage: "create the files in `DIR`, on the disk to be measured", Value: os.TempDir(), DefaultText: "$TMPDIR, or /tmp"},
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(func(c *cli.Context) error { return benchParts(c, ui, parts) }),
	}
}

func benchParts(c *cli.Context, ui *term.Terminal, parts []bench.Part) error {
	if scale := c.Float64("scale"); scale <= 0 || scale > bench.MaxScale {
		return term.Usagef("--scale must be above 0 and at most %d: %g given", bench.MaxScale, scale)
	}

	var names []string
	for _, part := range parts {
		names = append(names, part.Name)
	}
	for _, name := range c.StringSlice("only") {
		if !slices.Contains(names, name) {
			return term.Usagef("--only: unknown part %q; choose from %s", name, strings.Join(names, ", "))
		}
	}

	figures, err := bench.Measure(c.Context, parts, bench.ProgramsConfig{
		Dir: c.String("dir"), Binary: c.String("binary"), Scale: c.Float64("scale"), Only: c.StringSlice("only"), OnPart: func(name string) { printPartName(ui, name) },
	})
	if err != nil {
		return err
	}
	return printFigures(c, ui.Stdout, figures)
}

func printPartName(ui *term.Terminal, name string) {
	if screen.IsTerminal(ui.Stderr) {
		ui.Say("measuring %s", name)
	}
}

func printFigures(c *cli.Context, stdout io.Writer, figures []bench.Figure) error {
	out := struct {
		Machine bench.Machine  `json:"machine"`
		Figures []bench.Figure `json:"figures"`
	}{bench.ThisMachine(), figures}
	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(stdout, f, out)
	}

	m := out.Machine
	fmt.Fprintf(stdout, "%s/%s, %d CPUs, %s; node and load on the same cores, synchronous=FULL\n", m.OS, m.Arch, m.CPUs, m.Go)

	rows := make([][]any, len(figures))
	for i, f := range figures {
		ratio := ""
		if f.Ratio > 0 {
			ratio = fmt.Sprintf("%.2f of %s", f.Ratio, f.Baseline)
		}
		rows[i] = []any{f.Name, fmt.Sprintf("%.4g", f.Value), f.Unit, f.Note, ratio}
		if f.Value >= 1000 {
			rows[i][1] = fmt.Sprintf("%.0f", f.Value)
		}
		if f.IsMissing {
			rows[i][1], rows[i][2] = "not measured", ""
		}
	}

	return term.PrintTable(stdout, []string{"NAME", "VALUE", "UNIT", "METHOD", "RATIO"}, rows)
}
