package run

import (
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node"
	"workmanager/node/cli/internal/term"
	"workmanager/node/runner"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/pool"
)

// maxAllocations bounds --slurm.
const maxAllocations = 1000

func hasHosts(c *cli.Context) bool { return c.IsSet("ssh") || c.IsSet("via") || c.IsSet("slurm") }

// configureHosts validates the flags about hosts and applies them to cfg. onLogin is called when a login that may
// prompt begins or ends.
func configureHosts(c *cli.Context, cfg *runner.Config, onLogin func(bool)) error {
	cfg.Return = c.Generic("return").(*term.FileNames).List
	cfg.HostDir = c.String("work-dir")

	specs, err := hostSpecs(c)
	links := link.Config{Hosts: specs, Version: node.Version(), OnLogin: onLogin, GPUs: c.Int("gpus")}
	if c.IsSet("slurm") {
		links.Slurm = &link.Slurm{Allocations: c.Int("slurm"), Args: c.String("slurm-args"), Cores: cfg.Threads, GPUs: c.Int("gpus"), Memory: cfg.Memory, IsNew: c.Bool("slurm-new")}
	}

	switch {
	case err != nil:
	case len(cfg.Return) > 0 && cfg.Elsewhere: // only the workers of a node run the jobs
		err = errors.New("--return needs --ssh, --via or --slurm: the workers of a node return only stdout")
	case c.IsSet("slurm-args") && links.Slurm == nil:
		err = errors.New("--slurm-args needs --slurm N, the number of allocations")
	case c.Bool("slurm-new") && links.Slurm == nil:
		err = errors.New("--slurm-new needs --slurm N, the number of allocations")
	case c.IsSet("work-dir") && !hasHosts(c):
		err = errors.New("--work-dir needs --ssh, --via or --slurm: on this machine, jobs run in the current directory")
	case c.IsSet("work-dir") && cfg.HostDir == "":
		err = errors.New("--work-dir is empty: without it, jobs run below the host's $TMPDIR")
	case c.IsSet("work-dir") && c.Bool("shared-fs"):
		err = errors.New("--work-dir conflicts with --shared-fs, with which jobs run in the current directory")
	case c.Bool("shared-fs") && !hasHosts(c):
		err = errors.New("--shared-fs needs --ssh, --via or --slurm")
	case !hasHosts(c):
		return nil
	case cfg.Detach:
		err = errors.New("--detach is for the workers of a node: jobs on hosts end with this command, so run it in tmux or with nohup")
	case links.Slurm == nil:
	case links.Slurm.Allocations < 1 || links.Slurm.Allocations > maxAllocations:
		err = fmt.Errorf("--slurm must be from 1 to %d: %d given", maxAllocations, links.Slurm.Allocations)
	case len(specs) > 1 || len(specs) == 1 && specs[0].Count > 0: // Count is the N in N/HOST
		err = errors.New("with --slurm, --ssh or --via names one login node, without a number of slots")
	default:
		err = links.Slurm.Validate()
	}
	if err != nil {
		return term.Usagef("%v", err)
	}

	switch {
	case c.Bool("shared-fs"):
		cfg.Sharing = pool.Shared
	case len(specs) == 0 && cfg.HostDir == "":
		cfg.Sharing = pool.MaybeShared // copy files only to a host that does not see this directory
	}

	cores, memoryPerJob := cfg.Cores, cfg.Memory
	links.Slots = func(count, cpus int, memory int64) (int, error) {
		if count > 0 {
			return count, nil
		}
		return fitSlots("the host", cores, memoryPerJob, cpus, memory)
	}
	cfg.Hosts = hosts.New(links, nil)
	return nil
}

func hostSpecs(c *cli.Context) (specs []link.Spec, _ error) {
	for _, list := range c.Generic("ssh").(*term.FileNames).List {
		names := strings.FieldsFunc(list, func(c rune) bool { return c == ',' || c == '\n' || c == '\r' })
		if len(names) == 0 {
			return nil, errors.New("--ssh is empty: give host names separated by commas")
		}
		for _, name := range names {
			spec, err := link.ParseSSH(name, nil)
			if err != nil {
				return nil, err
			}
			specs = append(specs, spec)
		}
	}

	for _, line := range c.Generic("via").(*term.FileNames).List {
		spec, err := link.ParseVia(line)
		if err != nil {
			return nil, err
		}
		specs = append(specs, spec)
	}

	return specs, nil
}
