package fleet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs/lib/textfile"
)

const (
	// programPath and healthPath are routes of package server for instances.
	programPath, healthPath = "/worker/binary/", "/healthz"
	// instanceIdle is how long the worker on an idle instance waits for a command from a node's fleet scheduler before
	// it exits. instanceCutoff is how long the worker tries to reach a node before it exits.
	instanceIdle, instanceCutoff = 90 * time.Second, 10 * time.Minute
	// configTimeout bounds loading the AWS settings.
	configTimeout = 30 * time.Second
)

// defaultTypes are used without --types, and compute the most hashes per dollar.
var defaultTypes = []string{"c8a.large", "m8a.large", "c7a.large", "c8i.large", "c7i.large", "c6i.large"}

// ec2Cloud launches workers as EC2 instances, which download this binary from a node at boot.
type ec2Cloud struct {
	*Deps
	cfg Config
	aws atomic.Pointer[awscloud.Cloud] // nil until Begin
}

// Begin connects to EC2, which suffices to list, admit and terminate instances. It leaves the rest to prepare.
func (c *ec2Cloud) Begin(ctx context.Context) (ec2.Config, ec2.Deps, error) {
	cfg, err := c.cfg.Plan(c.Cluster)
	if err != nil {
		return ec2.Config{}, ec2.Deps{}, err
	}
	if len(cfg.Types) == 0 {
		cfg.Types = defaultTypes
	}
	cfg.Shapes = shapesOf(cfg.Types) // the resources of each instance type
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	aws, err := awscloud.New(ctx, awscloud.Config{Cluster: cfg.Cluster, Profile: c.cfg.Profile, PublicIP: c.cfg.PublicIP})
	if err != nil {
		return ec2.Config{}, ec2.Deps{}, err
	}
	c.aws.Store(aws)
	l := &launcher{ec2Cloud: c, types: cfg.Types, want: awscloud.Place{Image: c.cfg.Image, Subnets: cfg.Subnets, SecurityGroup: c.cfg.SecurityGroup}}
	if len(cfg.Subnets) == 0 {
		cfg.Subnets = []ec2.Subnet{{}} // placeholder until prepare has found the default subnets
	}
	return cfg, ec2.Deps{Cloud: aws, Prepare: l.prepare, SpotPrices: l.spotPrices}, nil
}

// launcher looks up what only a launch needs. It is not safe for concurrent use.
type launcher struct {
	*ec2Cloud
	types   []string
	want    awscloud.Place // the settings as given
	subnets []ec2.Subnet   // as last found
}

// prepare discovers the missing settings and renders the user data. EC2's idempotency tokens are
// bound to these parameters, so both nodes must use the same. See ec2.Deps.Prepare.
func (l *launcher) prepare(ctx context.Context) (ec2.Cloud, []ec2.Subnet, error) {
	aws := l.aws.Load()
	place, err := aws.Find(ctx, l.want, awscloud.ArchOf(l.types[0]))
	l.subnets = place.Subnets
	if err != nil {
		return nil, l.subnets, err
	}
	if place, err = place.WithDisk(l.cfg.DiskGiB); err != nil {
		return nil, l.subnets, err
	}
	if aws, err = l.withUserData(aws.At(place)); err != nil {
		return nil, l.subnets, err
	}
	l.Log.Info("fleet starts", "cluster", l.Cluster, "image", place.Image, "subnets", place.Subnets, "types", l.types, "group", place.SecurityGroup)
	return aws, l.subnets, nil
}

// withUserData returns a copy of aws whose instances download this binary.
func (l *launcher) withUserData(aws *awscloud.Cloud) (*awscloud.Cloud, error) {
	sums, err := l.Programs.hashes() // SHA-256 of this binary's builds, by architecture
	if err != nil {
		return nil, err
	}
	if err := awscloud.CheckTypes(l.types, sums); err != nil {
		return nil, err
	}
	boot, err := l.userData(sums)
	if err != nil {
		return nil, err
	}
	if l.cfg.Runs.Handlers() {
		boot.Region = aws.Region()
	}
	script, err := boot.Render()
	if err != nil {
		return nil, err
	}
	return aws.WithUserData(script, sums), nil
}

func (l *launcher) spotPrices(ctx context.Context) (map[ec2.Offer]float64, error) {
	return l.aws.Load().SpotPrices(ctx, l.types, l.subnets)
}

// userData describes the boot script of instances, which contains no secret.
func (c *ec2Cloud) userData(sums map[string]string) (*awscloud.UserData, error) {
	nodes, err := c.nodeURLs()
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate for instances: %w", err)
	}
	return &awscloud.UserData{
		Nodes: nodes, CA: string(textfile.Decode(ca)), BinaryPath: programPath, HealthPath: healthPath, SHA256: sums, Packages: c.cfg.Packages,
		Args: []string{"--idle-timeout", c.cfg.scaled(instanceIdle).String(), "--cutoff-timeout", c.cfg.scaled(instanceCutoff).String()},
	}, nil
}

// nodeURLs returns the URLs of both nodes, in the same order on both.
func (c *ec2Cloud) nodeURLs() ([]string, error) {
	if given := c.cfg.Nodes; len(given) > 0 {
		if i := slices.IndexFunc(given, isWildcardURL); i >= 0 {
			return nil, fmt.Errorf("--worker-node %s names no machine: give the address at which instances reach the node", given[i])
		}
		return given, nil
	}
	self := c.Advertise
	if host, _, err := net.SplitHostPort(self); err != nil || host == "" {
		return nil, errors.New("the address at which instances reach this node is unknown: set --advertise or --worker-node")
	}
	nodes := []string{"https://" + self}
	if c.Pair.Paired() {
		peer := c.Pair.Peer().API
		if peer == "" {
			return nil, errors.New("instances need the addresses of both nodes, and the peer has not been seen yet: wait for the peer, or set --worker-node for each node")
		}
		nodes = append(nodes, "https://"+strings.TrimPrefix(peer, "https://"))
	}
	slices.Sort(nodes)
	return nodes, nil
}

// isWildcardURL reports whether the host of a URL is empty, 0.0.0.0 or [::].
func isWildcardURL(s string) bool {
	u, err := url.Parse(s)
	if err != nil {
		return false
	}
	return u.Hostname() == "" || net.ParseIP(u.Hostname()).IsUnspecified()
}

// terminatesOnShutdown reports whether an instance terminates on shutdown.
func (c *ec2Cloud) terminatesOnShutdown(ctx context.Context, id string) (bool, error) {
	aws := c.aws.Load()
	if aws == nil {
		return false, errors.New("the fleet has not started")
	}
	return aws.ShutdownTerminates(ctx, id)
}

// End leaves the instances to the other node. Without any node, instances terminate themselves.
func (c *ec2Cloud) End() error { return nil }
