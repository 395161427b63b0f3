package ec2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lazyregexp"
)

// State is where an instance is in its life.
type State string

// The states, in words of EC2; stopping counts as stopped.
const (
	Pending      State = "pending"
	Running      State = "running"
	Stopped      State = "stopped"
	ShuttingDown State = "shutting-down"
	Terminated   State = "terminated"
)

// Dead reports whether an instance in this state will never run again: no state
// follows but terminated.
func (s State) Dead() bool { return s == ShuttingDown || s == Terminated }

// Offer is a pool of capacity that can run out: a type in a zone, on demand or Spot. The offer follows
// from the slot's number alone, so that two nodes filling the same slot send the same request.
type Offer struct {
	Type   string
	Subnet string
	Zone   string
	Spot   bool
}

func (o Offer) String() string {
	s := o.Type + " in " + o.Zone
	if o.Zone == "" {
		s = o.Type
	}
	if o.Spot {
		s += " (Spot)"
	}
	return s
}

// standard are the families of types that share one quota; most others have their own.
var standard = []string{"a", "c", "d", "h", "i", "im", "is", "m", "r", "t", "z"}

// quota names the account's quota that an offer counts towards, for messages: on demand
// and Spot have their own, and so do groups of families.
func (o Offer) quota() string {
	family, _, _ := strings.Cut(o.Type, ".")
	family = strings.TrimRight(family[:max(0, strings.IndexAny(family+"0", "0123456789"))], "-")
	switch {
	case slices.Contains(standard, family):
		family = "standard"
	case family == "g", family == "gr", family == "vt":
		family = "G and VT"
	}
	if o.Spot {
		return "Spot instances (" + family + ")"
	}
	return "on-demand instances (" + family + ")"
}

// Instance is a machine as its cloud shows it.
type Instance struct {
	ID    string
	State State
	Offer
	Slot, Gen  int // from its tags; -1: none
	Address    string
	LaunchedAt time.Time
	Reason     string // why the instance ended
}

// Worker is the nodes' view of the worker on an instance.
type Worker struct {
	Instance  string
	Lanes     int     // chains at once, over all its cores
	Rate      float64 // iterations a second, over all its lanes
	Leases    int
	Remaining float64 // iterations left of them
	Leased    bool    // ever had a lease
	LeasedAt  time.Time
	SeenAt    time.Time
}

// Demand is the work in the queues of the pair, with the workers.
type Demand struct {
	Open    *jobs.Sizes // by iterations left
	Queued  int64
	Arrived jobs.Work // iterations of all jobs ever enqueued
	Workers []Worker  // that report to either node
	// Quarantined are the instances whose worker gets no jobs, with the reason.
	Quarantined map[string]string

	Programs []jobs.ProgramBacklog
	Handlers jobs.Programs         // the newest version of each handler program
	Offers   map[string]jobs.Needs // resources of the workers that request program jobs, by name
}

// Orders are given to workers with the next answer of a node. They replace the last
// ones.
type Orders struct {
	Drain []string                 // instances that hand back their jobs and end
	Idle  map[string]time.Duration // idle timeouts, 0: none
}

// Backlog is the queue, which reports the demand and passes orders on to workers.
type Backlog interface {
	Demand(ctx context.Context) (Demand, error)
	Order(ctx context.Context, o Orders) error
}

// Request launches one instance. Equal tokens stand for the same instance.
type Request struct {
	Slot
	Token string
}

// Cloud runs the machines. Launch returns a *Refusal if the cloud rejects the launch;
// after any other error its outcome is unknown.
type Cloud interface {
	// Instances returns every instance of the cluster, even if recently ended, or an error; never a
	// partial list.
	Instances(ctx context.Context) ([]Instance, error)
	Launch(ctx context.Context, r Request) (Instance, error)
	// Terminate ends instances, and is idempotent.
	Terminate(ctx context.Context, ids []string) error
}

// Subnet is a subnet to launch into.
type Subnet struct{ ID, Zone string }

// Config limits the fleet. Both nodes need the same.
type Config struct {
	Kind    string // ec2 or process: for display
	Cluster string // in tags and tokens
	Runs    jobs.FleetRuns

	Drain           time.Duration // in which the backlog is to be done; longer is cheaper and slower
	Max, Min        int           // workers
	LaunchesPerHour int           // 0: three times Max; -1: no launches
	BudgetPerDay    float64       // dollars a UTC day; 0: no limit; -1: nothing

	Types   []string
	Shapes  Shapes // used until a worker of the type reports its resources
	Subnets []Subnet
	Spot    bool               // Spot first, on demand where Spot has run out
	Prices  map[string]float64 // dollars an hour on demand, by type

	Lanes int           // of a worker, until one has registered
	Rate  float64       // iterations a second over all its lanes, until then
	Boot  time.Duration // from launch to the first lease, until then
	// MinBoot and MaxBoot bound the measured boot time.
	MinBoot, MaxBoot time.Duration

	Timing
}

// Timing is how fast the fleet follows its work. The zero value suits EC2, which bills
// at least a minute of each instance, and where a boot takes as long.
type Timing struct {
	Interval  time.Duration // between decisions; 0: 10 s
	MinAge    time.Duration // of a worker that ends; 0: a minute
	Hold      time.Duration // how long there are too many workers before one drains; 0: a minute
	ShortIdle time.Duration // idle timeout of surplus workers; 0: 15 s
	LongIdle  time.Duration // of the others; 0: 90 s
	// TimeScale speeds up tests: all other times of the policy, including the safety
	// nets, are divided by it. 0 means 1.
	TimeScale float64
	Lead      time.Duration // how long a node has been first before it leads; 0: 15 s
}

// Scaled divides a time of the policy by the TimeScale.
func (p Timing) Scaled(d time.Duration) time.Duration {
	if p.TimeScale > 1 {
		return time.Duration(float64(d) / p.TimeScale)
	}
	return d
}

func (p Timing) interval() time.Duration  { return cmp.Or(p.Interval, p.Scaled(stepInterval)) }
func (p Timing) minAge() time.Duration    { return cmp.Or(p.MinAge, p.Scaled(minAge)) }
func (p Timing) hold() time.Duration      { return cmp.Or(p.Hold, p.Scaled(holdTime)) }
func (p Timing) shortIdle() time.Duration { return cmp.Or(p.ShortIdle, p.Scaled(shortIdle)) }
func (p Timing) lead() time.Duration      { return cmp.Or(p.Lead, p.Scaled(leadTime)) }
func (p Timing) longIdle() time.Duration  { return cmp.Or(p.LongIdle, p.Scaled(longIdle)) }

// DefaultConfig returns the settings that simulation found best.
func DefaultConfig() Config {
	return Config{
		Kind: "ec2", Drain: 300 * time.Second, Max: 10, Lanes: 16, Rate: 16e6,
		Boot: 65 * time.Second, MinBoot: 30 * time.Second, MaxBoot: 300 * time.Second,
	}
}

// MaxWorkers bounds a fleet, since its ledger is sent in the pair's heartbeats.
const MaxWorkers = 200

// clusterName matches names that fit a token beside two numbers.
var clusterName = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,39}$`)

// Validate reports every problem of the settings at once.
func (c Config) Validate() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(!clusterName.MatchString(c.Cluster), "--cluster must be 1 to 40 lower-case letters, digits and hyphens: %q given", c.Cluster)
	bad(c.Max < 0 || c.Max > MaxWorkers, "--max-workers must be from 0 to %d: %d given", MaxWorkers, c.Max)
	bad(c.Min < 0 || c.Min > c.Max, "--min-workers must be from 0 to --max-workers: %d given", c.Min)
	bad(c.Drain < time.Second || c.Drain > 24*time.Hour, "--drain-seconds must be from 1 to 86400: %g given", c.Drain.Seconds())
	bad(c.LaunchesPerHour < -1, "--max-launches-per-hour must not be negative: %d given", c.LaunchesPerHour)
	bad(!(c.BudgetPerDay >= 0 || c.BudgetPerDay == -1), "--budget-per-day must not be negative: %g given", c.BudgetPerDay)
	bad(len(c.Types) == 0, "--types is missing: name at least one instance type")
	bad(len(c.Subnets) == 0, "--subnets is missing: name at least one subnet")
	bad(c.Lanes < 1 || !(c.Rate > 0), "a worker needs lanes and a rate: %d and %g given", c.Lanes, c.Rate)
	bad(c.MinBoot < 0 || c.Boot < c.MinBoot || c.Boot > c.MaxBoot, "the boot time must be from %s to %s: %s given", c.MinBoot, c.MaxBoot, c.Boot)
	return errors.Join(errs...)
}

// HourLimit returns how many launches are allowed an hour.
func (c Config) HourLimit() int {
	if c.LaunchesPerHour != 0 {
		return max(0, c.LaunchesPerHour)
	}
	return 3 * c.Max
}

// SlotCount returns the number of slots: Max, and with Spot as many again, on demand,
// for when Spot has run out.
func (c Config) SlotCount() int {
	if c.Spot {
		return 2 * c.Max
	}
	return c.Max
}

// Offer returns the offer of slot k: the subnets in turn, then the types.
func (c Config) Offer(k int) Offer {
	spot := c.Spot && k < c.Max
	if c.Spot && !spot {
		k -= c.Max
	}
	n := len(c.Subnets)
	if n == 0 || len(c.Types) == 0 {
		return Offer{Spot: spot}
	}
	s := c.Subnets[k%n]
	return Offer{Subnet: s.ID, Zone: s.Zone, Type: c.Types[k/n%len(c.Types)], Spot: spot}
}

// Request returns the launch of a slot's generation.
func (c Config) Request(slot, gen int) Request {
	return Request{Slot{slot, gen, c.Offer(slot)}, c.Token(slot, gen)}
}

// Token is the idempotency token for launching a slot's generation.
func (c Config) Token(slot, gen int) string { return fmt.Sprintf("wm-%s-%d-%d", c.Cluster, slot, gen) }
