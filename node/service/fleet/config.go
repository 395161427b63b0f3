package fleet

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/jobs/registry"
)

// Kinds of a fleet.
const (
	None    = "none"
	Process = "process"
	EC2     = "ec2"
)

// Config describes the workers to start when there is work, and must be the same on both nodes of a
// pair.
type Config struct {
	Kind string // none, process or ec2; "" is none
	// Runs selects what the workers run besides hash jobs. Handlers are not sandboxed, so they must be enabled explicitly.
	Runs registry.FleetRuns

	// In the limits below, 0 selects the default, and the constant Nothing sets a limit of zero.
	MaxWorkers      int // default 10, or the number of CPUs for processes
	MinWorkers      int
	Drain           time.Duration // target time to finish the backlog; default 5 minutes, or 10 s for processes
	LaunchesPerHour int           // default three times MaxWorkers, or 3600 for processes
	BudgetPerDay    float64       // dollars per UTC day; 0 means no limit
	Prices          []string      // hourly on-demand prices, each as TYPE=DOLLARS

	// Settings for EC2. If Image, Subnets or SecurityGroup is empty, the node queries EC2 for a default when the fleet
	// starts. Without Types it uses defaultTypes.
	Spot          bool
	Image         string
	Subnets       []string // ID, or ID=ZONE
	Types         []string
	SecurityGroup string
	DiskGiB       int // size of an instance's root volume; 0 means the size of the image
	// Nodes are the URLs at which instances reach the pair; the default is the advertised addresses.
	// Both nodes need the same URLs, or the launch requests differ.
	Nodes []string

	// Settings for handlers on EC2, each off by default.
	Packages []string // Debian packages that an instance installs at boot
	PublicIP bool     // instances get a public address, to reach the internet without a NAT gateway
	Profile  string   // name of the instances' IAM instance profile

	// Hurry speeds up tests: the durations in the scheduler's policy for instances are divided by it. 0 means 1. Both
	// nodes need the same value.
	Hurry float64
}

// Nothing is the value of MaxWorkers, LaunchesPerHour and BudgetPerDay for a limit of
// zero.
const Nothing = -1

// On reports whether there is a fleet.
func (f Config) On() bool { return f.Kind == Process || f.Kind == EC2 }

var (
	imageID     = lazyregexp.New(`^ami-[0-9a-z-]+$`)
	groupID     = lazyregexp.New(`^sg-[0-9a-z-]+$`)
	subnetID    = lazyregexp.New(`^subnet-[0-9a-z-]+(=[a-z0-9-]+)?$`)
	typeName    = lazyregexp.New(`^[a-z][a-z0-9-]*\.[a-z0-9-]+$`)
	profileName = lazyregexp.New(`^[\w+=,.@-]{1,128}$`)
)

// Check reports every problem of the settings.
func (f Config) Check(cluster string) error {
	var errs []error
	rejectIf := func(isInvalid bool, format string, args ...any) {
		if isInvalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}

	if f.Kind != "" && f.Kind != None && !f.On() {
		return fmt.Errorf("--fleet must be none, process or ec2: %q given", f.Kind)
	}
	if !f.On() {
		return nil
	}

	cfg, err := f.Plan(cluster)
	errs = append(errs, err, f.checkHandlerSettings())
	switch f.Kind {
	case Process:
		rejectIf(f.BudgetPerDay != 0, "--budget-per-day is for --fleet ec2: processes have no price")
		rejectIf(f.DiskGiB != 0, "--worker-disk-gib is for --fleet ec2")
		for _, g := range []struct {
			flag  string
			given bool
		}{{"spot", f.Spot}, {"ami", f.Image != ""}, {"subnets", len(f.Subnets) > 0}, {"types", len(f.Types) > 0}, {"worker-sg", f.SecurityGroup != ""}, {"worker-node", len(f.Nodes) > 0}, {"prices", len(f.Prices) > 0}} {
			rejectIf(g.given, "--%s is for --fleet ec2", g.flag)
		}
	case EC2:
		rejectIf(cluster == "", "--fleet ec2 needs --cluster NAME: the name marks its instances among all of the account; both nodes need the same")
		rejectIf(f.Image != "" && !imageID.MatchString(f.Image), "--ami must be an ID such as ami-0123456789abcdef0: %q given", f.Image)
		rejectIf(f.SecurityGroup != "" && !groupID.MatchString(f.SecurityGroup), "--worker-sg must be an ID such as sg-0123456789abcdef0: %q given", f.SecurityGroup)
		isDiskInRange := f.DiskGiB >= awscloud.MinDiskGiB && f.DiskGiB <= awscloud.MaxDiskGiB
		rejectIf(f.DiskGiB != 0 && !isDiskInRange, "--worker-disk-gib must be from %d to %d: %d given", awscloud.MinDiskGiB, awscloud.MaxDiskGiB, f.DiskGiB)
		for _, s := range f.Subnets {
			rejectIf(!subnetID.MatchString(s), "--subnets must be IDs such as subnet-0123456789abcdef0, or with their zones subnet-…=eu-central-1a: %q given", s)
		}
		for _, t := range f.Types {
			rejectIf(!typeName.MatchString(t), "--types must be instance types such as c7a.large: %q given", t)
		}
		for _, u := range f.Nodes {
			rejectIf(!strings.HasPrefix(u, "https://") && !strings.HasPrefix(u, "http://"), "--worker-node must be the URL of a node, https://HOST:PORT: %q given", u)
		}

		if len(cfg.Types) == 0 {
			cfg.Types = []string{"c7a.large"} // placeholder for Validate; the real types are chosen when the fleet starts
		}
		if len(cfg.Subnets) == 0 {
			cfg.Subnets = []ec2.Subnet{{ID: "subnet-0"}}
		}
		if cluster == "" {
			cfg.Cluster = "x" // placeholder, so that Validate does not report the missing name again
		}
	}

	return errors.Join(append(errs, cfg.Validate())...)
}

// checkHandlerSettings reports every problem of the settings for handlers on EC2.
func (f Config) checkHandlerSettings() error {
	var errs []error
	if f.Kind != EC2 || !f.Runs.Handlers() {
		refuse := func(flag string, isGiven bool) {
			if isGiven {
				errs = append(errs, fmt.Errorf("--%s needs --fleet ec2 with --fleet-runs handlers or both", flag))
			}
		}
		refuse("worker-packages", len(f.Packages) > 0)
		refuse("worker-public-ip", f.PublicIP)
		refuse("worker-profile", f.Profile != "")
	}

	for _, name := range f.Packages {
		if !awscloud.IsPackageName(name) {
			errs = append(errs, fmt.Errorf("--worker-packages must be names of Debian packages, such as python3-pil: %q given", name))
		}
	}
	if f.Profile != "" && !profileName.MatchString(f.Profile) {
		errs = append(errs, fmt.Errorf("--worker-profile must be the name of an instance profile, not its ARN: %q given", f.Profile))
	}
	return errors.Join(errs...)
}

// Plan returns the settings of the scheduler. Types and subnets of instances may still
// be missing.
func (f Config) Plan(cluster string) (ec2.Config, error) {
	cfg := ec2.DefaultConfig()
	cfg.Kind, cfg.Cluster, cfg.Max, cfg.Min = f.Kind, cluster, f.MaxWorkers, f.MinWorkers
	cfg.LaunchesPerHour, cfg.BudgetPerDay, cfg.Spot = f.LaunchesPerHour, f.BudgetPerDay, f.Spot
	cfg.Runs = f.Runs
	switch f.MaxWorkers {
	case 0:
		cfg.Max = ec2.DefaultConfig().Max
	case Nothing:
		cfg.Max = 0
	}

	if f.Kind == Process {
		// A process takes a second to start and costs nothing to keep for a while.
		cfg.Cluster, cfg.Types, cfg.Subnets = "local", []string{Process}, []ec2.Subnet{{ID: "here"}}
		cfg.Lanes, cfg.Rate = hashchain.Lanes(), processRate
		cfg.Drain, cfg.Boot, cfg.MinBoot, cfg.MaxBoot = 10*time.Second, 2*time.Second, 500*time.Millisecond, 30*time.Second
		cfg.Timing = ec2.Timing{Interval: 2 * time.Second, MinAge: 5 * time.Second, Hold: 10 * time.Second, ShortIdle: 5 * time.Second, LongIdle: 30 * time.Second}
		if f.MaxWorkers == 0 {
			cfg.Max = min(hashworker.CPUs(), ec2.MaxWorkers)
		}
		if f.LaunchesPerHour == 0 {
			cfg.LaunchesPerHour = 3600
		}
	}

	if f.Drain != 0 {
		cfg.Drain = f.Drain
	}
	if f.Kind != EC2 {
		return cfg, nil
	}

	cfg.TimeScale, cfg.Boot, cfg.MinBoot, cfg.MaxBoot = f.Hurry, f.scaled(cfg.Boot), f.scaled(cfg.MinBoot), f.scaled(cfg.MaxBoot)
	cfg.Types = f.Types
	for _, s := range f.Subnets {
		id, zone, _ := strings.Cut(s, "=")
		cfg.Subnets = append(cfg.Subnets, ec2.Subnet{ID: id, Zone: zone})
	}

	var err error
	cfg.Prices, err = f.prices()
	return cfg, err
}

// scaled divides a duration by Hurry.
func (f Config) scaled(d time.Duration) time.Duration {
	return ec2.Timing{TimeScale: f.Hurry}.Scaled(d)
}

// processRate is the assumed iterations per second of a worker process before the first report.
const processRate = 4e6

// prices parses Prices, and adds the price of a public address if instances have one.
func (f Config) prices() (map[string]float64, error) {
	out := map[string]float64{}
	for _, text := range f.Prices {
		name, number, _ := strings.Cut(text, "=")
		dollars, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
		if err != nil || !typeName.MatchString(name) || !(dollars > 0 && dollars < 1e6) {
			return nil, fmt.Errorf("--prices must be TYPE=DOLLARS an hour, such as c7a.large=0.1026: %q given", text)
		}
		if f.PublicIP {
			dollars += awscloud.PublicIPPrice
		}
		out[name] = dollars
	}
	return out, nil
}
