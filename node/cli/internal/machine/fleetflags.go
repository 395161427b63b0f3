package machine

import (
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/registry"
	"workmanager/node/cli/internal/term"
	"workmanager/node/service/fleet"
)

const groupFleet = "FLEET"

// fleetFlags configure the workers that a node starts on demand.
func fleetFlags() []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "fleet", Usage: "start workers on demand; `TYPE` is process (on this machine), ec2 or none", Value: &term.Choice{Value: fleet.None, Of: []string{fleet.None, fleet.Process, fleet.EC2}}, Category: groupFleet},
		&cli.GenericFlag{Name: "fleet-runs", Usage: "`WHAT` the workers run besides hash jobs: programs (in a sandbox), handlers (without one) or both", Value: new(registry.FleetRuns), Category: groupFleet},
		&cli.IntFlag{Name: "max-workers", Usage: "run at most `N` workers, or twice as many in a partition (see fleet.md); 0 disables launches", DefaultText: "10; one per CPU with --fleet process", Category: groupFleet},
		&cli.IntFlag{Name: "min-workers", Usage: "keep `N` workers running when the queue is empty", Category: groupFleet},
		&cli.Float64Flag{Name: "drain-seconds", Usage: "run enough workers to finish the backlog in `SECONDS`; a higher value is cheaper and slower", DefaultText: "300; 10 with --fleet process", Category: groupFleet},
		&cli.IntFlag{Name: "max-launches-per-hour", Usage: "start at most `N` workers per hour; 0 disables launches", DefaultText: "three times --max-workers; 3600 with --fleet process", Category: groupFleet},
		&cli.Float64Flag{Name: "budget-per-day", Usage: "spend at most `DOLLARS` per UTC day, at list prices; 0 disables launches", DefaultText: "no limit", Category: groupFleet},
		&cli.BoolFlag{Name: "spot", Usage: "prefer Spot instances; fall back to on-demand when there is no Spot capacity", Category: groupFleet, DisableDefaultText: true},
		&cli.StringFlag{Name: "ami", Usage: "launch instances from the image `ID`", DefaultText: "the newest Debian 12", Category: groupFleet},
		&cli.StringSliceFlag{Name: "subnets", Usage: "subnet `ID` or ID=ZONE, in order of preference; may be repeated", DefaultText: "the subnets of the default VPC", Category: groupFleet},
		&cli.StringSliceFlag{Name: "types", Usage: "instance `TYPE`, in order of preference; may be repeated", DefaultText: "c8a.large, m8a, c7a, c8i, c7i and c6i", Category: groupFleet},
		&cli.StringFlag{Name: "worker-sg", Usage: "security group `ID` for instances", DefaultText: "the group tagged with --cluster and the role worker", Category: groupFleet},
		&cli.IntFlag{Name: "worker-disk-gib", Usage: "give each instance a disk of `N` GiB", DefaultText: "the image's size, 8 for Debian", Category: groupFleet},
		&cli.StringSliceFlag{Name: "worker-node", Usage: "`URL` at which instances reach a node; give both URLs to both nodes", DefaultText: "the advertised addresses", Category: groupFleet},
		&cli.StringSliceFlag{Name: "worker-packages", Usage: "for handlers: Debian `PACKAGE` that instances install at boot; may be repeated", Category: groupFleet},
		&cli.BoolFlag{Name: "worker-public-ip", Usage: "for handlers: give instances a public address, and add its cost to the prices", Category: groupFleet, DisableDefaultText: true},
		&cli.StringFlag{Name: "worker-profile", Usage: "for handlers: launch instances with the IAM instance profile `NAME`", Category: groupFleet},
		&cli.StringSliceFlag{Name: "prices", Usage: "hourly on-demand price as `TYPE=DOLLARS`; may be repeated", DefaultText: "unknown", Category: groupFleet},
		&cli.Float64Flag{Name: "fleet-hurry", Usage: "for tests: divide the times of --fleet ec2 by `N`", Hidden: true},
	}
}

func fleetConfig(c *cli.Context) fleet.Config {
	// limit distinguishes an explicit 0, which disables launches, from an unset flag.
	limit := func(name string) float64 {
		if n := c.Float64(name); n != 0 || !c.IsSet(name) {
			return n
		}
		return fleet.Nothing
	}
	return fleet.Config{
		Kind:       c.Generic("fleet").(*term.Choice).Value,
		Runs:       *c.Generic("fleet-runs").(*registry.FleetRuns),
		MaxWorkers: int(limit("max-workers")), MinWorkers: c.Int("min-workers"),
		Drain:           time.Duration(c.Float64("drain-seconds") * float64(time.Second)),
		LaunchesPerHour: int(limit("max-launches-per-hour")), BudgetPerDay: limit("budget-per-day"),
		Prices: c.StringSlice("prices"), Spot: c.Bool("spot"), Image: c.String("ami"), Subnets: c.StringSlice("subnets"),
		Types: c.StringSlice("types"), SecurityGroup: c.String("worker-sg"), Nodes: c.StringSlice("worker-node"),
		Packages: c.StringSlice("worker-packages"), PublicIP: c.Bool("worker-public-ip"), Profile: c.String("worker-profile"),
		DiskGiB: c.Int("worker-disk-gib"),
		Hurry:   c.Float64("fleet-hurry"),
	}
}
