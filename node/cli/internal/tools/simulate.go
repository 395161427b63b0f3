package tools

import (
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/ec2/ec2sim"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node/cli/internal/term"
	"workmanager/node/tools/sim"
)

func SimulateCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:  "simulate",
		Usage: "simulate a pair under crashes, disk loss and network faults, and check its invariants",
		Flags: []cli.Flag{
			&cli.Uint64Flag{Name: "seed", Usage: "start with seed `N`", Value: 1},
			&cli.Uint64Flag{Name: "runs", Usage: "run `N` simulations with consecutive seeds", Value: 1000},
			&cli.IntFlag{Name: "steps", Usage: "run `N` steps per simulation", Value: 1500},
			&cli.GenericFlag{Name: "store", Usage: "keep rows in `STORE`: memory, sqlite", Value: &term.Choice{Value: "memory", Of: []string{"memory", "sqlite"}}},
			&cli.BoolFlag{Name: "kinds", Usage: "include program jobs and blob replication", DisableDefaultText: true},
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(ui.Action(simulate)),
		Subcommands: []*cli.Command{{
			Name:  "fleet",
			Usage: "simulate the autoscaler on seven workloads, and print cost and latency",
			Description: "Each cell shows the cost in dollars, then the mean and 95th percentile of job latency in\n" +
				"seconds. Each line ends with geometric means relative to the lower bounds.",
			Flags: []cli.Flag{
				&cli.DurationFlag{Name: "drain-time", Usage: "finish the backlog in `DURATION`", Value: 300 * time.Second},
				&cli.BoolFlag{Name: "others", Usage: "compare with other scaling rules: the previous autoscaler's, and queue-length thresholds", DisableDefaultText: true},
				term.ReportFlag(),
			},
			Action: term.WithoutArgs(ui.Action(simulateFleet)),
		}},
	}
}

func simulateFleet(c *cli.Context, ui *term.Terminal) error {
	drain := c.Duration("drain-time")
	if drain < time.Second {
		return term.Usagef("--drain-time must be at least 1s: %s given", drain)
	}

	rules := []ec2sim.Rule{ec2sim.Recommended(drain)}
	if c.Bool("others") {
		rules = append(rules, ec2sim.OldRule(2, 10_000), ec2sim.OldRule(1, 10_000), ec2sim.OldRule(2, 160),
			ec2sim.QueueLength(16), ec2sim.QueueLength(160), ec2sim.QueueLength(1600))
	}

	loads := ec2sim.Workloads()
	rows := ec2sim.Table(loads, rules, hashworker.CPUs())
	runs := ec2sim.ProgramWorkloads(ec2sim.Cores)
	programRows := ec2sim.Table(runs, []ec2sim.Rule{ec2sim.Programs(drain)}, hashworker.CPUs())

	if f := term.Format(c); f != term.FormatTable {
		type workload struct {
			Name  string        `json:"name"`
			Jobs  int           `json:"jobs"`
			Work  float64       `json:"lane_seconds"`
			Bound ec2sim.Result `json:"bound"`
		}
		var list []workload
		for _, l := range loads {
			list = append(list, workload{l.Name, len(l.At), l.Work(), l.Bound()})
		}
		return term.PrintJSON(ui.Stdout, f, map[string]any{"workloads": list, "rules": rows, "programs": programRows[0]})
	}

	ec2sim.Print(ui.Stdout, loads, rows)
	fmt.Fprintln(ui.Stdout)
	ec2sim.Print(ui.Stdout, runs, programRows)
	return nil
}

// simulationReport is the JSON output of simulate.
type simulationReport struct {
	sim.Stats
	Seconds    float64        `json:"seconds"`
	Faults     map[string]int `json:"faults"`
	Violations []string       `json:"violations"`
}

func simConfig(c *cli.Context) sim.Config {
	return sim.Config{Seed: c.Uint64("seed"), Steps: c.Int("steps"), SQLite: c.Generic("store").(*term.Choice).Value == "sqlite", Kinds: c.Bool("kinds")}
}

// repeatCommand returns the command line that repeats one simulation.
func repeatCommand(cfg sim.Config) string {
	store := "memory"
	if cfg.SQLite {
		store = "sqlite"
	}
	line := fmt.Sprintf("workmanager simulate --seed %d --runs 1 --steps %d --store %s", cfg.Seed, cfg.Steps, store)
	if cfg.Kinds {
		line += " --kinds"
	}
	return line
}

func simulate(c *cli.Context, ui *term.Terminal) error {
	runs := c.Uint64("runs")
	switch {
	case runs < 1:
		return term.Usagef("--runs must be at least 1: 0 given")
	case c.Int("steps") < 1:
		return term.Usagef("--steps must be at least 1: %d given", c.Int("steps"))
	}

	config := simConfig(c)
	failedRuns, violations, began := 0, []string{}, time.Now()
	total, err := sim.RunSeeds(c.Context, config, runs, func(cfg sim.Config, violation error) {
		failedRuns++
		text := fmt.Sprintf("VIOLATION %v\n  repeat: %s", violation, repeatCommand(cfg))
		if term.Format(c) == term.FormatTable {
			fmt.Fprintln(ui.Stdout, text)
		} else if len(violations) < 100 {
			violations = append(violations, text)
		}
	})
	if err != nil {
		return err
	}

	took := time.Since(began)
	if f := term.Format(c); f != term.FormatTable {
		out := simulationReport{Stats: total, Seconds: took.Seconds(), Faults: map[string]int{}, Violations: violations}
		for i, n := range total.Faults {
			out.Faults[sim.FaultNames[i]] = n
		}
		err := term.PrintJSON(ui.Stdout, f, out)
		if err == nil && failedRuns > 0 {
			err = fmt.Errorf("%d of %d simulations violated an invariant", failedRuns, total.Runs)
		}
		return errors.Join(err, c.Context.Err())
	}

	fmt.Fprintf(ui.Stdout, "%d simulations of %d steps in %s, %.0f per second\n", total.Runs, config.Steps, took.Round(100*time.Millisecond), float64(total.Runs)/took.Seconds())
	fmt.Fprintf(ui.Stdout, "%d jobs enqueued, %d acknowledged as both, %d as local; %d finished, %d dropped by retention, %d re-stamped\n",
		total.Enqueued, total.Both, total.Local, total.Ended, total.Dropped, total.Restamped)
	fmt.Fprintf(ui.Stdout, "%d taken over, %d stolen; %d rows sent in %d responses, %d resets, %d copies by gossip; %d results followed\n",
		total.TakenOver, total.Stolen, total.Rows, total.Pulls, total.Resets, total.Copies, total.Results)
	for i, n := range total.Faults {
		fmt.Fprintf(ui.Stdout, "%8d x %s\n", n, sim.FaultNames[i])
	}

	if failedRuns > 0 {
		return fmt.Errorf("%d of %d simulations violated an invariant", failedRuns, total.Runs)
	}
	fmt.Fprintln(ui.Stdout, "no invariant was violated")
	return c.Context.Err()
}
