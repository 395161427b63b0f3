package ec2test

import (
	"context"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
)

// Config returns the settings of a fleet for tests: up to 12 instances, of two types in two
// zones.
func Config() ec2.Config {
	c := ec2.DefaultConfig()
	c.Cluster, c.Max, c.LaunchesPerHour = "test", 12, 1_000_000
	c.Types = []string{"c7a.large", "c7i.large"}
	c.Subnets = []ec2.Subnet{{ID: "subnet-a", Zone: "zone-a"}, {ID: "subnet-b", Zone: "zone-b"}}
	c.Prices = map[string]float64{"c7a.large": 0.1026, "c7i.large": 0.0893}
	return c
}

// Environment returns variables that direct the SDK to url, and never to AWS or the
// instance metadata service.
func Environment(url string) map[string]string {
	return map[string]string{
		"AWS_ENDPOINT_URL_EC2": url, "AWS_ENDPOINT_URL_SERVICE_QUOTAS": url,
		"AWS_REGION": "us-east-1", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
		"AWS_SESSION_TOKEN": "", "AWS_CA_BUNDLE": "", "AWS_PROFILE": "", "AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": "/dev/null", "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
	}
}

// Backlog is a fake queue. The field Workers is the number of workers that it has work for. Every running instance of the
// cloud counts as a registered worker.
type Backlog struct {
	Cloud   ec2.Cloud
	Workers int
	Now     time.Time
	// Drain is called to end the workers that are ordered to drain.
	Drain func(ids []string) error
}

// Demand returns 16 endless hash jobs for each of b.Workers: one per SIMD lane.
func (b *Backlog) Demand(ctx context.Context) (ec2.Demand, error) {
	d := ec2.Demand{Open: &jobs.Sizes{}, Queued: int64(16 * b.Workers)}
	for range 16 * b.Workers {
		d.Open.Add(1 << 40)
	}
	all, err := b.Cloud.Instances(ctx)
	for _, i := range all {
		if i.State == ec2.Running {
			leases := int(min(d.Queued, 16))
			d.Queued -= int64(leases)
			d.Workers = append(d.Workers, ec2.Worker{Instance: i.ID, Lanes: 16, Rate: 16e6, Leases: leases, Leased: leases > 0, LeasedAt: b.Now, SeenAt: b.Now})
		}
	}
	return d, err
}

// Instruct ends the workers that are to drain.
func (b *Backlog) Instruct(_ context.Context, o ec2.Instructions) error {
	if len(o.Drain) == 0 {
		return nil
	}
	return b.Drain(o.Drain)
}
