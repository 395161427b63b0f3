package cli

import (
	"fmt"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node"
	"workmanager/node/internal/tools/doctor"
)

func (p *program) doctorCommand() *cli.Command {
	return &cli.Command{
		Name:  "doctor",
		Usage: "check ports, clocks, disk, certificates, keys, replication and AWS permissions, and suggest fixes",
		Description: "Run doctor on a node's machine with the node's settings to also check its key files,\n" +
			"its data directory, its backups and the peer's ports. The command changes nothing\n" +
			"and exits with 1 if a check fails.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "keys", Usage: "check the node's keys in `DIR`", Category: groupKeys},
			&cli.StringFlag{Name: "data-dir", Usage: "check the node's data directory `DIR`", Value: node.Default().DataDir},
			&cli.StringFlag{Name: "backup-dir", Usage: "check the node's backups in `DIR`", Value: doctor.DefaultBackupDir},
			&cli.StringSliceFlag{Name: "join", Usage: "gossip `HOST:PORT` to check, in addition to the addresses that the nodes report", Category: groupPair},
			&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the pair", Category: groupPair},
			&cli.DurationFlag{Name: "timeout", Usage: "wait `DURATION` for each response", Value: 2 * time.Second},
			&cli.GenericFlag{Name: "fleet", Usage: "the node's `KIND` of fleet: none, process, ec2; with ec2 the AWS permissions are checked", Value: &choice{"none", []string{"none", "process", "ec2"}}, Category: groupAWS},
			&cli.StringFlag{Name: "ami", Usage: "`ID` of the image", Category: groupAWS},
			&cli.StringSliceFlag{Name: "subnets", Usage: "`ID` of a subnet, or ID=ZONE", Category: groupAWS},
			&cli.StringSliceFlag{Name: "types", Usage: "instance `TYPE`", Category: groupAWS},
			&cli.StringFlag{Name: "worker-sg", Usage: "`ID` of the workers' security group", Category: groupAWS},
			&cli.BoolFlag{Name: "spot", Usage: "check the permissions for Spot instances", DisableDefaultText: true, Category: groupAWS},
			&cli.IntFlag{Name: "max-workers", Usage: "check that the vCPU quota has room for `N` workers", Value: doctor.DefaultMaxWorkers(), Category: groupAWS},
			nodeFlag(),
			reportFlag(),
		},
		Action: withoutArgs(p.doctor),
	}
}

const groupAWS = "FLEET"

func (p *program) doctor(c *cli.Context) error {
	if c.Duration("timeout") <= 0 {
		return usagef("--timeout must be above 0: %s given", c.Duration("timeout"))
	}
	if n := c.Int("max-workers"); n < 0 {
		return usagef("--max-workers must not be negative: %d given", n)
	}
	cfg := doctor.Config{
		Timeout: c.Duration("timeout"), Cluster: c.String("cluster"), Keys: c.String("keys"), CA: c.String("ca"), CACopy: caCopy(c),
		DataDir: c.String("data-dir"), IsDataDirSet: c.IsSet("data-dir"), BackupDir: c.String("backup-dir"), IsBackupDirSet: c.IsSet("backup-dir"),
		Nodes: c.StringSlice("node"), Token: c.Generic("token").(*secret).text, Join: c.StringSlice("join"),
		Fleet: doctor.Fleet{
			Kind: c.Generic("fleet").(*choice).value, AMI: c.String("ami"), Subnets: c.StringSlice("subnets"),
			Types: c.StringSlice("types"), SecurityGroup: c.String("worker-sg"), Spot: c.Bool("spot"), MaxWorkers: c.Int("max-workers"),
		},
	}
	if unknown := unknownVariables(os.Environ(), c.App.Commands); len(unknown) > 0 {
		cfg.EnvProblem = describeUnknownVariables(unknown)
	}
	if isPrivateNodeSelected(c) {
		cfg.Private = p.client(c)
		defer cfg.Private.Close()
	}
	found := doctor.Run(c.Context, cfg)
	if err := c.Context.Err(); err != nil {
		return err
	}
	return p.printDiagnosis(format(c), found)
}

// diagnosis is the JSON output of doctor.
type diagnosis struct {
	OK       bool             `json:"ok"` // no check failed
	Findings []doctor.Finding `json:"findings"`
}

func (p *program) printDiagnosis(f string, found []doctor.Finding) error {
	out := diagnosis{OK: true, Findings: found}
	failed := 0
	for _, x := range found {
		if x.State == doctor.Fail {
			out.OK = false
			failed++
		}
	}
	switch f {
	case formatJSON:
		if err := p.printJSON(f, out); err != nil {
			return err
		}
	case formatJSONL:
		if err := printLines(p.stdout, f, found, nil); err != nil {
			return err
		}
	default:
		for _, x := range found {
			state := x.State
			if state == doctor.Fail {
				state = "FAIL"
			}
			fmt.Fprintf(p.stdout, "%-4s  %s: %s\n", state, x.Check, x.What)
			if x.Next != "" {
				fmt.Fprintf(p.stdout, "      Next: %s\n", x.Next)
			}
		}
	}
	if failed > 0 {
		return &failure{exit: exitFailed, code: "doctor", err: fmt.Errorf("%s failed", jobs.Plural(failed, "check"))}
	}
	return nil
}
