package node

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/go-playground/validator/v10"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
	"workmanager/node/service/fleet"
	"workmanager/node/service/keys"
	"workmanager/web/server/auth"
)

// Config holds the settings of a node. The zero value is not usable; start from Default. A field's
// struct tag names the flag that sets it.
type Config struct {
	// Name is the node's stable name: lower-case letters, digits and hyphens.
	Name string `flag:"name" validate:"required,max=63,hostname_rfc1123"`
	// Listen is the address of the API, host:port; port 0 takes a free port. unix:PATH is a Unix socket, which is
	// allowed only if the node has no peer, no fleet and no keys.
	Listen string `flag:"listen" validate:"required"`
	// Gossip is the host:port of this node's gossip, for the peer to join; "" disables gossip, and the
	// node has no peer. With GossipOptional, a failure to open the address is not fatal.
	Gossip         string `flag:"gossip"`
	GossipOptional bool
	// GossipMuted is for tests: gossip stops once the peer is found.
	GossipMuted bool
	// Join lists gossip addresses of the peer; one working address is enough. Everything else about the peer is
	// learned from gossip.
	Join []string `flag:"join"`
	// Cluster names the pair; nodes of another cluster are rejected. The name must be the same on both
	// nodes and must not change: the IDs of jobs with an idempotency key are derived from the name.
	Cluster string `flag:"cluster" validate:"max=200"`
	// CompareInterval is how often the two nodes compare their rows, and check their blobs.
	CompareInterval time.Duration `flag:"compare-interval" validate:"min=1s"`
	// Advertise is the address at which the peer reaches this node's API, host:port; "" means the
	// listening port, at the IP address seen by the peer.
	Advertise string `flag:"advertise"`
	// Keys authenticate callers and encrypt connections; without keys, every caller may do everything.
	// So a node reachable from other machines needs keys and tokens, unless Insecure is set.
	Keys     keys.Files
	Insecure bool
	// AllowHosts are further host names of this node: without keys the node rejects requests for any
	// other name. See auth.Hosts.
	AllowHosts []string `flag:"allow-host"`
	// TrustedProxies are the networks (CIDR) or addresses of the proxies whose X-Forwarded-For names
	// the caller.
	TrustedProxies []string `flag:"trusted-proxies"`
	// Clients selects which jobs a client sees: ClientsOwn or ClientsAll. A client is identified by its token's name.
	// Both nodes should use the same value.
	Clients string `flag:"clients" validate:"oneof=own all"`
	// DataDir holds the database; the directory is locked against other processes.
	DataDir string `flag:"data-dir" validate:"required"`
	// IsPrivate marks the node that lists one user's local runs. Set it only for a node on a socket that is private to the user.
	IsPrivate bool
	// Binaries is a folder with this program for other architectures, which instances
	// download from the node: workmanager-linux-amd64, workmanager-linux-arm64.
	Binaries string `flag:"binaries"`
	// Workers is the number of cores that compute hash jobs in this process; -1 means all cores, or none if the node
	// has a fleet. With -1 and a fleet on EC2, the node still computes tiny jobs on submission.
	Workers int `flag:"workers" validate:"min=-1,max=4096"`
	// Retention is how long a job is kept after its end.
	Retention time.Duration `flag:"retention" validate:"min=1s"`
	// MinRetention, if not zero, lets the oldest ended jobs be deleted early when the database outgrows its share of the
	// disk, but none that ended less than MinRetention ago. In a pair, both nodes need it.
	MinRetention time.Duration `flag:"min-retention" validate:"omitempty,min=1s"`
	// KeepOutputs is how long the output of a program job is kept, and the input of a failed program
	// job.
	KeepOutputs time.Duration `flag:"keep-outputs" validate:"min=1s"`
	// KeepInputs keeps a completed program job's input of up to 4 KiB as long as its output.
	KeepInputs bool `flag:"keep-inputs"`
	// CacheEntries is how many results are cached in memory, about 250 bytes each, to
	// answer repeated work at once; 0 turns the cache off.
	CacheEntries int `flag:"cache" validate:"min=0,max=100000000"`
	// CheckpointInterval is the least time between two durable checkpoints of one job: the most work
	// lost in a node crash.
	CheckpointInterval time.Duration `flag:"checkpoint-interval" validate:"min=100ms"`
	// AuditRate is the share of the workers' computation to recompute as a check; 0 is off. Conflicting
	// values are always recomputed.
	AuditRate float64 `flag:"audit-rate" validate:"min=0,max=1"`
	// Fleet configures the workers started on demand.
	Fleet fleet.Config
	// DebugListen is the address for profiles of the process, host:port on loopback; "" disables
	// profiling.
	DebugListen string `flag:"debug-listen"`
	// Limits bound what clients can ask for.
	Limits jobs.Limits
}

// Values of Config.Clients: a client sees its own jobs, or all jobs.
const (
	ClientsOwn = "own"
	ClientsAll = "all"
)

// Default returns the settings of a node on a laptop.
func Default() Config {
	return Config{
		Name:               "a",
		Listen:             "127.0.0.1:5000",
		Clients:            ClientsOwn,
		DataDir:            "./data",
		Workers:            -1,
		CompareInterval:    10 * time.Minute,
		Retention:          30 * 24 * time.Hour,
		KeepOutputs:        store.DefaultKeep,
		CacheEntries:       65_536,
		CheckpointInterval: 10 * time.Second,
		AuditRate:          0.001,
		Limits:             jobs.DefaultLimits(),
	}
}

// Cores returns how many cores compute in this process.
func (c Config) Cores() int {
	if c.Workers < 0 && c.Fleet.On() {
		return 0
	}
	if c.Workers < 0 {
		return hashworker.CPUs()
	}
	return c.Workers
}

// Validate reports all invalid settings at once, by flag name.
func (c Config) Validate() error {
	v := validator.New(validator.WithRequiredStructEnabled())
	v.RegisterTagNameFunc(func(f reflect.StructField) string { return f.Tag.Get("flag") })

	var errs []error
	if err := v.Struct(c); err != nil {
		invalid, ok := errors.AsType[validator.ValidationErrors](err)
		if !ok {
			return fmt.Errorf("check settings: %w", err)
		}
		for _, f := range invalid {
			errs = append(errs, fmt.Errorf("--%s %s: %q given", f.Field(), describeRule(f.Tag(), f.Param()), fmt.Sprint(f.Value())))
		}
	}

	if c.MinRetention > 0 && c.MinRetention > c.Retention {
		errs = append(errs, fmt.Errorf("--min-retention must be at most --retention, which is %v: %v given", c.Retention, c.MinRetention))
	}

	if strings.HasPrefix(c.Listen, unixPrefix) {
		errs = append(errs, c.checkLocal())
	} else {
		errs = append(errs, checkAddr("listen", c.Listen, 0))
	}
	if c.Gossip != "" {
		errs = append(errs, checkAddr("gossip", c.Gossip, 0))
	}
	if c.Advertise != "" {
		errs = append(errs, checkAddr("advertise", c.Advertise, 1))
	}
	for _, a := range c.Join {
		errs = append(errs, checkAddr("join", a, 1))
		if a == c.Gossip {
			errs = append(errs, fmt.Errorf("--join %s is this node's own --gossip: give the peer's", a))
		}
	}
	if len(c.Join) > 0 && c.Gossip == "" {
		errs = append(errs, errors.New("--join needs --gossip: this node's HOST:PORT, which the peer connects to"))
	}

	for _, name := range c.AllowHosts {
		if name != "" && !auth.ValidHost(name) {
			errs = append(errs, fmt.Errorf("--allow-host must be a host name or an IP address without scheme and port, such as queue.example.com, or *.example.com for all names below it: %q given", name))
		}
	}
	if _, err := auth.ParseProxies(c.TrustedProxies); err != nil {
		errs = append(errs, err)
	}

	errs = append(errs, c.checkExposure(), c.checkDebug(), c.Fleet.Check(c.Cluster), c.checkFleetRuns())

	def := jobs.DefaultLimits()
	for _, l := range []struct {
		flag string
		got  int64
		min  int64
	}{
		{"max-data-bytes", c.Limits.DataBytes, 1}, {"max-input-bytes", c.Limits.InputBytes, 1}, {"max-content-bytes", c.Limits.ContentBytes, 0}, {"max-top", int64(c.Limits.Top), 1},
		{"max-batch-jobs", int64(c.Limits.BatchJobs), 1}, {"max-open-jobs", c.Limits.OpenJobs, 1},
		{"max-client-jobs", c.Limits.ClientJobs, -1},
		{"max-store-bytes", c.Limits.StoreBytes, 0}, {"max-line-bytes", int64(c.Limits.BatchLineBytes), 1024},
		{"max-waiters", int64(c.Limits.Waiters), 4}, {"max-connections", int64(c.Limits.Conns), 0},
		{"rate", c.Limits.Rate, 0}, {"rate-bytes", c.Limits.RateBytes, 0}, {"max-tries", int64(c.Limits.Tries), 0},
	} {
		if l.got < l.min {
			errs = append(errs, fmt.Errorf("--%s must be at least %d: %d given", l.flag, l.min, l.got))
		}
	}
	if c.Limits.ListJobs < 1 || c.Limits.ResultsJobs < 1 {
		errs = append(errs, fmt.Errorf("page size limits must be at least 1; the defaults are %d and %d", def.ListJobs, def.ResultsJobs))
	}

	return errors.Join(errs...)
}

// hosts returns the host names accepted by a node without keys: the names in the settings and, if the API is
// reachable from other machines, the machine's name.
func (c Config) hosts() *auth.Hosts {
	names := append([]string{c.Listen, c.Advertise}, c.AllowHosts...)
	listen := Config{Listen: c.Listen}
	network := len(listen.exposedAddrs()) > 0
	if name, err := os.Hostname(); err == nil && network {
		names = append(names, name)
	}
	return auth.NewHosts(network, names...)
}

// exposedAddrs returns the addresses reachable from other machines, each with the flag's name.
func (c Config) exposedAddrs() []string {
	var out []string
	for _, a := range []struct{ flag, addr string }{{"listen", c.Listen}, {"gossip", c.Gossip}} {
		host, _, err := net.SplitHostPort(a.addr)
		if err != nil || a.addr == "" || strings.HasPrefix(a.addr, unixPrefix) { // Validate reports an invalid address
			continue
		}
		if ip := net.ParseIP(host); !strings.EqualFold(host, "localhost") && (ip == nil || !ip.IsLoopback()) {
			out = append(out, "--"+a.flag+" "+a.addr)
		}
	}
	return out
}

// checkExposure rejects addresses reachable from other machines without authentication.
func (c Config) checkExposure() error {
	open := c.exposedAddrs()
	if len(open) == 0 || c.Insecure || c.Keys.Dir != "" {
		return nil
	}
	return fmt.Errorf("%s can be reached from other machines, and without TLS and tokens anyone could submit, read and cancel jobs or impersonate the peer: "+
		"run 'workmanager init --out DIR --node %s=HOST --node OTHER=HOST' and give --keys DIR/%s; listen on 127.0.0.1; or accept the risk with --insecure", strings.Join(open, " and "), c.Name, c.Name)
}

// checkFleetRuns rejects handlers if there is no fleet to run them, or no tokens to identify whose jobs they may run.
func (c Config) checkFleetRuns() error {
	runs := c.Fleet.Runs
	switch {
	case runs > registry.RunsBoth:
		return fmt.Errorf("--fleet-runs must be programs, handlers or both: %d given", runs)
	case !runs.Handlers():
		return nil
	case !c.Fleet.On():
		return fmt.Errorf("--fleet-runs %s needs a fleet: add --fleet process or --fleet ec2", runs)
	case c.Keys.Dir == "":
		return fmt.Errorf("--fleet-runs %s needs --keys: handlers are not sandboxed, and without tokens anyone could register one; run 'workmanager init'", runs)
	}
	return nil
}

// checkLocal rejects settings that cannot be combined with a Unix socket.
func (c Config) checkLocal() error {
	if c.Gossip != "" || c.Fleet.On() || c.Keys.Given() {
		return fmt.Errorf("--listen %s is a Unix socket, which cannot be combined with --gossip, a fleet or keys", c.Listen)
	}
	return nil
}

// checkAddr validates an address whose port must be at least lowest.
func checkAddr(flag, addr string, lowest uint64) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("--%s must be HOST:PORT: %q given", flag, addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n < lowest {
		from := "0 (any free port)"
		if lowest > 0 {
			from = "1"
		}
		return fmt.Errorf("--%s must have a port from %s to 65535: %q given", flag, from, addr)
	}
	return nil
}

// advertisedAddr returns the address at which the peer reaches the API listening at addr. For a wildcard, such as
// 0.0.0.0, the result has no host, and the peer uses the IP address that it sees in gossip.
func (c Config) advertisedAddr(addr string) string {
	host, _, err := net.SplitHostPort(cmp.Or(c.Advertise, c.Listen))
	_, port, err2 := net.SplitHostPort(cmp.Or(c.Advertise, addr))
	if err != nil || err2 != nil {
		return cmp.Or(c.Advertise, addr)
	}

	if net.ParseIP(host).IsUnspecified() {
		host = ""
	}
	return net.JoinHostPort(host, port)
}

// describeRule describes a validation rule.
func describeRule(tag, param string) string {
	switch tag {
	case "required":
		return "must not be empty"
	case "min":
		return "must be at least " + param
	case "max":
		return "must be at most " + param
	case "oneof":
		return "must be one of " + strings.ReplaceAll(param, " ", ", ")
	case "hostname_rfc1123":
		return "must be letters, digits and hyphens"
	}
	return strings.TrimSpace("must satisfy " + tag + " " + param)
}
