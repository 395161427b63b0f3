package tools

import (
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node"
	"workmanager/node/cli/internal/term"
	"workmanager/node/tools/doctor"
	"workmanager/web/client"
)

// DoctorDeps is what doctor needs from the other commands.
type DoctorDeps struct {
	PrivateClient    func(*cli.Context) *client.Client // for --node @own
	CheckEnvironment func([]*cli.Command) (problem string)
}

func DoctorCommand(ui *term.Terminal, deps DoctorDeps) *cli.Command {
	return &cli.Command{
		Name:  "doctor",
		Usage: "check ports, clocks, disk, certificates, keys, replication and AWS permissions, and suggest fixes",
		Description: "Run doctor on a node's machine with the node's settings to also check its key files,\n" +
			"its data directory, its backups and the peer's ports. Without --node, it checks the\n" +
			"node at WORKMANAGER_LISTEN. The command changes nothing and exits with 1 if a check fails.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "keys", Usage: "check the node's keys in `DIR`", Category: term.GroupKeys},
			&cli.StringFlag{Name: "data-dir", Usage: "check the node's data directory `DIR`", Value: node.Default().DataDir},
			&cli.StringFlag{Name: "backup-dir", Usage: "check the node's backups in `DIR`", Value: doctor.DefaultBackupDir},
			&cli.StringSliceFlag{Name: "join", Usage: "gossip `HOST:PORT` to check, in addition to the addresses that the nodes report", Category: term.GroupPair},
			&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the pair", Category: term.GroupPair},
			&cli.DurationFlag{Name: "timeout", Usage: "wait `DURATION` for each response", Value: 2 * time.Second},
			&cli.GenericFlag{Name: "fleet", Usage: "the node's `KIND` of fleet: none, process, ec2; with ec2 the AWS permissions are checked", Value: &term.Choice{Value: "none", Of: []string{"none", "process", "ec2"}}, Category: groupAWS},
			&cli.StringFlag{Name: "ami", Usage: "`ID` of the image", Category: groupAWS},
			&cli.StringSliceFlag{Name: "subnets", Usage: "`ID` of a subnet, or ID=ZONE", Category: groupAWS},
			&cli.StringSliceFlag{Name: "types", Usage: "instance `TYPE`", Category: groupAWS},
			&cli.StringFlag{Name: "worker-sg", Usage: "`ID` of the workers' security group", Category: groupAWS},
			&cli.StringFlag{Name: "worker-profile", Usage: "`NAME` of the workers' instance profile", Category: groupAWS},
			&cli.BoolFlag{Name: "worker-public-ip", Usage: "check a launch with a public address", DisableDefaultText: true, Category: groupAWS},
			&cli.BoolFlag{Name: "spot", Usage: "check the permissions for Spot instances", DisableDefaultText: true, Category: groupAWS},
			&cli.IntFlag{Name: "max-workers", Usage: "check that the vCPU quota has room for `N` workers", Value: doctor.DefaultMaxWorkers(), Category: groupAWS},
			term.NodeFlag(),
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(func(c *cli.Context) error { return runDoctor(c, ui, deps) }),
	}
}

const groupAWS = "FLEET"

func runDoctor(c *cli.Context, ui *term.Terminal, deps DoctorDeps) error {
	if c.Duration("timeout") <= 0 {
		return term.Usagef("--timeout must be above 0: %s given", c.Duration("timeout"))
	}
	if n := c.Int("max-workers"); n < 0 {
		return term.Usagef("--max-workers must not be negative: %d given", n)
	}

	cfg := doctor.Config{
		Timeout: c.Duration("timeout"), Cluster: c.String("cluster"), Keys: c.String("keys"), CA: c.String("ca"), CACopy: term.CACopy(c),
		DataDir: c.String("data-dir"), IsDataDirSet: c.IsSet("data-dir"), BackupDir: c.String("backup-dir"), IsBackupDirSet: c.IsSet("backup-dir"),
		Nodes: term.Nodes(c), Token: c.Generic("token").(*term.Secret).Text, Join: c.StringSlice("join"),
		Fleet: doctor.Fleet{
			Kind: c.Generic("fleet").(*term.Choice).Value, AMI: c.String("ami"), Subnets: c.StringSlice("subnets"),
			Types: c.StringSlice("types"), SecurityGroup: c.String("worker-sg"), Spot: c.Bool("spot"), MaxWorkers: c.Int("max-workers"),
			Profile: c.String("worker-profile"), PublicIP: c.Bool("worker-public-ip"),
		},
	}

	if !c.IsSet("node") {
		useLocalNode(&cfg)
	}
	cfg.EnvProblem = deps.CheckEnvironment(c.App.Commands)
	if term.IsPrivateNodeSelected(c) {
		cfg.Private = deps.PrivateClient(c)
		defer cfg.Private.Close()
	}

	findings := doctor.Run(c.Context, cfg)
	if err := c.Context.Err(); err != nil {
		return err
	}
	return printDiagnosis(ui.Stdout, term.Format(c), findings)
}

// serviceSettings is the EnvironmentFile of workmanager.service.
const serviceSettings = "/etc/workmanager/node.env"

// useLocalNode points cfg at the node that would run with the settings in the environment.
func useLocalNode(cfg *doctor.Config) {
	addr := os.Getenv(term.EnvPrefix + "LISTEN")
	if addr == "" {
		addr = node.Default().Listen
		cfg.SettingsFile = serviceSettings
	}

	// The certificates of 'workmanager init' list the loopback address, but no wildcard.
	host, port, err := net.SplitHostPort(addr)
	isWildcard := host == "" || net.ParseIP(host).IsUnspecified()
	if err == nil && isWildcard {
		addr = net.JoinHostPort("127.0.0.1", port)
	}

	scheme := "http://"
	if cfg.Keys != "" || os.Getenv(term.EnvPrefix+"TLS_CERT") != "" {
		scheme = "https://"
	}
	cfg.Nodes = []string{scheme + addr}
}

// diagnosis is the JSON output of doctor.
type diagnosis struct {
	OK       bool             `json:"ok"` // no check failed
	Findings []doctor.Finding `json:"findings"`
}

func printDiagnosis(stdout io.Writer, f string, findings []doctor.Finding) error {
	out := diagnosis{OK: true, Findings: findings}
	failed := 0
	for _, x := range findings {
		if x.State == doctor.Fail {
			out.OK = false
			failed++
		}
	}

	switch f {
	case term.FormatJSON:
		if err := term.PrintJSON(stdout, f, out); err != nil {
			return err
		}
	case term.FormatJSONL:
		if err := term.PrintLines(stdout, f, findings, nil); err != nil {
			return err
		}
	default:
		for _, x := range findings {
			state := x.State
			if state == doctor.Fail {
				state = "FAIL"
			}
			fmt.Fprintf(stdout, "%-4s  %s: %s\n", state, x.Check, x.What)
			if x.Next != "" {
				fmt.Fprintf(stdout, "      Next: %s\n", x.Next)
			}
		}
	}

	if failed > 0 {
		return &term.Failure{Exit: term.ExitFailed, Code: "doctor", Err: fmt.Errorf("%s failed", jobs.Plural(failed, "check"))}
	}
	return nil
}
