package run

import (
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/exec"
	"workmanager/node/internal/exec/gpu"
	"workmanager/node/runner"
)

// This file computes the number of slots from the cores, memory and GPUs that each program needs.

// localSlots returns how many programs run at once on this machine: as many as its cores and memory
// allow, unless --jobs is given.
func localSlots(c *cli.Context) (int, error) {
	cores, n := c.Int("cores"), c.Int("jobs")
	switch {
	case cores < 1 || cores > term.MaxCores:
		return 0, term.Usagef("--cores must be from 1 to %d: %d given", term.MaxCores, cores)
	case c.IsSet("jobs") && n < 1, n > term.MaxCores:
		return 0, term.Usagef("--jobs must be from 1 to %d: %d given", term.MaxCores, n)
	case hasHosts(c) && c.Bool("elsewhere"), c.IsSet("slurm") && !c.IsSet("jobs"):
		return 0, nil
	case c.IsSet("jobs") || c.Bool("elsewhere") || c.Bool("detach"):
		return max(n, 1), nil
	}
	n, err := fitSlots("this machine", cores, c.Generic("memory").(*term.Size).Bytes, hashworker.CPUs(), exec.MachineMemory())
	if err != nil {
		return 0, term.Usagef("%v; see --elsewhere", err)
	}
	return n, nil
}

// fitSlots returns how many programs that need the given cores and bytes fit on a machine.
func fitSlots(machine string, cores int, memoryPerJob int64, cpus int, memory int64) (int, error) {
	switch {
	case cores > cpus:
		return 0, fmt.Errorf("--cores %d: %s has %d", cores, machine, cpus)
	case memoryPerJob <= 0 || memory <= 0:
		return cpus / cores, nil
	case memoryPerJob > memory:
		return 0, fmt.Errorf("--memory %s: %s has %s", &term.Size{Bytes: memoryPerJob}, machine, humanize.IBytes(uint64(memory)))
	}
	return min(cpus/cores, int(memory/memoryPerJob)), nil
}

// assignGPUs divides this machine's GPUs among its slots, and drops the slots that get none.
func assignGPUs(c *cli.Context, ui *term.Terminal, cfg *runner.Config) error {
	perJob := c.Int("gpus")
	switch {
	case perJob < 0:
		return term.Usagef("--gpus cannot be negative: %d given", perJob)
	case perJob > 0 && cfg.Elsewhere:
		return term.Usagef("--gpus applies to this machine and to hosts, not to the workers of a node: leave out --elsewhere and --detach")
	case perJob == 0 || cfg.Jobs == 0 || c.Bool("dry-run") || c.Bool("explain"):
		return nil
	}
	slots, total, err := gpu.Divide(c.Context, gpu.RunHere, perJob)
	cfg.GPUs = slots
	switch {
	case err != nil && !hasHosts(c):
		return term.Usagef("--gpus %d: %v", perJob, err)
	case err != nil:
		printNotice(c, ui, fmt.Sprintf("this machine runs no jobs: --gpus %d: %v", perJob, err))
	case c.IsSet("jobs") && len(cfg.GPUs) < cfg.Jobs:
		printNotice(c, ui, fmt.Sprintf("this machine has GPUs for %s at once, not for --jobs %d", jobs.Plural(len(cfg.GPUs), "job"), cfg.Jobs))
	case !c.IsSet("jobs"):
		if why := gpu.ExplainIdle(total, perJob, cfg.Jobs); why != "" {
			printNotice(c, ui, "this machine "+why)
		}
	}
	cfg.Jobs = min(cfg.Jobs, len(cfg.GPUs))
	return nil
}

// startConditions parses --load and --memfree.
func startConditions(c *cli.Context) (conditions runner.Conditions, err error) {
	conditions.MinFree = c.Generic("memfree").(*term.Size).Bytes
	if !c.IsSet("load") {
		return conditions, nil
	}
	if conditions.MaxLoad, err = runner.ParseLoad(c.String("load"), hashworker.CPUs()); err != nil {
		return conditions, term.Usagef("invalid --load %q: %v", c.String("load"), err)
	}
	return conditions, nil
}
